//! Classifies the stored text of a column's DEFAULT.

use super::ColumnInfo;

/// The kind of a column's DEFAULT, with its stored text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefaultKind<'a> {
    /// The column has no default, or defaults to NULL.
    None,
    Literal(&'a str),
    /// `CURRENT_TIMESTAMP` alone, with the column's precision. MySQL does not count it as an expression.
    CurrentTimestamp,
    Expression(&'a str),
}

impl<'a> DefaultKind<'a> {
    pub fn new(text: Option<&'a str>, is_expression: bool) -> Self {
        match text {
            None => DefaultKind::None,
            Some(text) if !is_expression => DefaultKind::Literal(text),
            Some(text) if (0..=6).any(|digits| text == current_timestamp_default(digits)) => {
                DefaultKind::CurrentTimestamp
            }
            Some(text) => DefaultKind::Expression(text),
        }
    }

    pub fn expression(self) -> Option<&'a str> {
        match self {
            DefaultKind::Expression(text) => Some(text),
            _ => None,
        }
    }
}

/// Returns the stored text of `DEFAULT CURRENT_TIMESTAMP` for a column with this many fractional digits.
pub fn current_timestamp_default(digits: u64) -> &'static str {
    match digits {
        0 => "CURRENT_TIMESTAMP",
        1 => "CURRENT_TIMESTAMP(1)",
        2 => "CURRENT_TIMESTAMP(2)",
        3 => "CURRENT_TIMESTAMP(3)",
        4 => "CURRENT_TIMESTAMP(4)",
        5 => "CURRENT_TIMESTAMP(5)",
        _ => "CURRENT_TIMESTAMP(6)",
    }
}

impl ColumnInfo {
    pub fn default_kind(&self) -> DefaultKind<'_> {
        DefaultKind::new(self.default.as_deref(), self.default_is_expr)
    }
}
