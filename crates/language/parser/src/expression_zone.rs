//! Stores the clause `USING TIME ZONE 'zone'`, which can follow the expression of a generated column, a
//! CHECK constraint or an index.
//!
//! The stored text has the clause in a comment that only Ilmenite executes, so MySQL accepts the text as it is. It is a
//! versioned comment, because clients strip every other kind from a dump.

const OPENING: &str = " /*!999901 USING TIME ZONE '";
const CLOSING: &str = "' */";

/// Splits the stored text of a table's expression into the expression and its zone.
pub fn split_time_zone(text: &str) -> (&str, Option<&str>) {
    // A string literal cannot contain the end of the text, because the text would then end with a quote.
    match text
        .strip_suffix(CLOSING)
        .and_then(|rest| rest.rsplit_once(OPENING))
    {
        Some((expression, zone)) => (expression, Some(zone)),
        None => (text, None),
    }
}

/// Returns the stored text of an expression that is evaluated in `zone`.
pub fn with_time_zone(expression: &str, zone: Option<&str>) -> String {
    match zone {
        Some(zone) => format!("{expression}{OPENING}{zone}{CLOSING}"),
        None => expression.to_owned(),
    }
}
