//! Compares query results between systems.

use std::cmp::Ordering;

use crate::database::Row;

/// The absolute tolerance for numbers. Systems return averages and quotients with different precision: a
/// MySQL quotient has four more decimal digits than its dividend.
const NEAR: f64 = 0.005;
/// The relative tolerance for numbers, because floating-point sums differ in their last digits.
const RELATIVELY_NEAR: f64 = 1e-9;

fn number(value: &str) -> Option<f64> {
    value.parse().ok().filter(|number: &f64| number.is_finite())
}

fn is_same_value(a: &Option<String>, b: &Option<String>) -> bool {
    let (Some(a), Some(b)) = (a, b) else {
        return a == b;
    };
    match (number(a), number(b)) {
        (Some(a), Some(b)) => (a - b).abs() <= NEAR.max(a.abs() * RELATIVELY_NEAR),
        // PostgreSQL pads CHAR values with spaces.
        _ => a.trim_end() == b.trim_end(),
    }
}

fn is_same_row(a: &Row, b: &Row) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same_value(a, b))
}

fn order(a: &Row, b: &Row) -> Ordering {
    let by_value = a.iter().zip(b).map(|(a, b)| {
        let numbers = (a.as_deref().and_then(number), b.as_deref().and_then(number));
        match numbers {
            (Some(a), Some(b)) => a.total_cmp(&b),
            _ => a.cmp(b),
        }
    });
    by_value.fold(Ordering::Equal, Ordering::then)
}

/// Describes the first difference between two results, if any. Row order is ignored, because ORDER BY leaves
/// ties unspecified.
pub(super) fn difference(ours: &[Row], theirs: &[Row]) -> Option<String> {
    if ours.len() != theirs.len() {
        return Some(format!("row counts differ: {} and {}", ours.len(), theirs.len()));
    }
    let sorted = |rows: &[Row]| {
        let mut rows = rows.to_vec();
        rows.sort_by(order);
        rows
    };
    let pairs = sorted(ours).into_iter().zip(sorted(theirs));
    let mut different = pairs.filter(|(a, b)| !is_same_row(a, b));
    different
        .next()
        .map(|(a, b)| format!("{} and {}", shown(&a), shown(&b)))
}

fn shown(row: &Row) -> String {
    let values: Vec<&str> = row
        .iter()
        .map(|value| value.as_deref().unwrap_or("NULL"))
        .collect();
    format!("({})", values.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(text: &str) -> Vec<Row> {
        let value = |text: &str| Some(text.to_owned()).filter(|text| text != "NULL");
        text.lines()
            .map(|line| line.split('|').map(value).collect())
            .collect()
    }

    #[test]
    fn results_are_compared_by_value_with_numeric_tolerance() {
        let difference = |a, b| difference(&rows(a), &rows(b));
        assert_eq!(difference("a|1.5\nb|2", "b|2.0000\na|1.4999"), None);
        assert_eq!(difference("a|NULL", "a|NULL"), None);
        assert_eq!(difference("a\nb", "a"), Some("row counts differ: 2 and 1".into()));
        assert_eq!(difference("a|1", "a|2"), Some("(a, 1) and (a, 2)".into()));
        assert_eq!(difference("a|NULL", "a|0"), Some("(a, NULL) and (a, 0)".into()));
        assert_eq!(difference("123456789012|x", "123456789012.01|x"), None);
        assert!(difference("1996-01-02", "1996-01-03").is_some());
    }
}
