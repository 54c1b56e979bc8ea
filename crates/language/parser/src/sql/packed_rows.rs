//! Stores the literal rows of a long INSERT in one string, because a node of the tree and of the plan for each
//! value would take many times the size of the text.

/// Each value is encoded as the length of its text, a byte for its kind, and the text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackedRows(String);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PackedValue<'t> {
    Null,
    Integer(i64),
    /// A decimal number, as its digits including the point, and its sign.
    Decimal {
        digits: &'t str,
        negative: bool,
    },
    Text(&'t str),
}

/// The maximum length of a packed decimal, including its point, and of its fraction. A longer number may not
/// fit in a DECIMAL.
const MAX_DECIMAL_BYTES: usize = 66;
const MAX_FRACTION_DIGITS: usize = 30;

impl PackedRows {
    pub(crate) fn with_capacity(bytes: usize) -> PackedRows {
        PackedRows(String::with_capacity(bytes))
    }

    pub(crate) fn push_null(&mut self) {
        self.push('N', "");
    }

    pub(crate) fn push_text(&mut self, text: &str) {
        self.push('T', text);
    }

    /// Appends a number, or returns `None` if it is neither a BIGINT nor a DECIMAL with a point.
    pub(crate) fn push_number(&mut self, digits: &str, negative: bool) -> Option<()> {
        let fits = |(_, fraction): (&str, &str)| {
            digits.len() <= MAX_DECIMAL_BYTES && fraction.len() <= MAX_FRACTION_DIGITS
        };
        let is_plain = digits.parse::<i64>().is_ok()
            || digits.split_once('.').is_some_and(fits) && !digits.contains(['e', 'E']);
        is_plain.then(|| self.push(if negative { '-' } else { '+' }, digits))
    }

    fn push(&mut self, kind: char, text: &str) {
        self.push_length(text.len());
        self.0.push(kind);
        self.0.push_str(text);
    }

    /// Avoids `write!`, whose formatter costs more than copying a value.
    fn push_length(&mut self, length: usize) {
        if length >= 10 {
            self.push_length(length / 10);
        }
        self.0.push(char::from(b'0' + (length % 10) as u8));
    }

    /// Returns the kind and the text of each value.
    pub(super) fn entries(&self) -> impl Iterator<Item = (u8, &str)> {
        let mut rest = self.0.as_str();
        std::iter::from_fn(move || {
            let digits = rest.bytes().position(|byte| !byte.is_ascii_digit())?;
            let (len, kind) = (rest[..digits].parse().ok()?, rest.as_bytes()[digits]);
            let text;
            (text, rest) = rest[digits + 1..].split_at(len);
            Some((kind, text))
        })
    }

    /// Returns the values, row by row.
    pub fn values(&self) -> impl Iterator<Item = PackedValue<'_>> {
        self.entries().map(|(kind, text)| {
            let negative = kind == b'-';
            match kind {
                b'N' => PackedValue::Null,
                b'T' => PackedValue::Text(text),
                _ => match text.parse::<i64>() {
                    Ok(number) => PackedValue::Integer(if negative { -number } else { number }),
                    Err(_) => PackedValue::Decimal {
                        digits: text,
                        negative,
                    },
                },
            }
        })
    }
}
