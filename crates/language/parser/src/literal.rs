//! Extracts the values of literal expressions.

use crate::sql;
use ilmenite_types::{Datum, Decimal};

/// Returns the value of a literal, or `None` for any other expression.
pub fn literal_value(expr: &sql::Expr) -> Option<Datum> {
    let value = match expr {
        sql::Expr::Literal(value) => value,
        sql::Expr::Unary {
            op: sql::UnaryOp::Minus,
            operand,
        } => {
            return match literal_value(operand)? {
                Datum::Int(number) => Some(Datum::Int(-number)),
                Datum::Double(number) => Some(Datum::Double(-number)),
                Datum::Decimal(number) => Some(Datum::Decimal(number.negated())),
                _ => None,
            };
        }
        _ => return None,
    };
    match value {
        sql::Literal::Null => Some(Datum::Null),
        sql::Literal::Bool(on) => Some(Datum::Int(i64::from(*on))),
        sql::Literal::String(text) => Some(Datum::text(text.as_str())),
        sql::Literal::Number(digits) => match (digits.parse::<i64>(), digits.parse::<u64>()) {
            (Ok(number), _) => Some(Datum::Int(number)),
            (_, Ok(number)) => Some(Datum::UInt(number)),
            _ if digits.contains(['e', 'E']) => digits.parse().ok().map(Datum::Double),
            _ => Decimal::parse(digits).ok().map(Datum::Decimal),
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LexMode, Statement, parse_single};

    fn value(text: &str) -> Option<Datum> {
        let parsed = parse_single(format!("DO {text}").as_bytes(), LexMode::default()).unwrap();
        match parsed.statement {
            Statement::Do(list) => literal_value(&list[0]),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn only_literals_have_a_literal_value() {
        assert_eq!(value("5"), Some(Datum::Int(5)));
        assert_eq!(value("-5"), Some(Datum::Int(-5)));
        assert_eq!(value("18446744073709551615"), Some(Datum::UInt(u64::MAX)));
        assert_eq!(value("'x'"), Some(Datum::text("x")));
        assert_eq!(value("NULL"), Some(Datum::Null));
        assert_eq!(value("TRUE"), Some(Datum::Int(1)));
        assert_eq!(value("1e2"), Some(Datum::Double(100.0)));
        assert_eq!(value("1 + 1"), None);
        assert_eq!(value("@a"), None);
    }
}
