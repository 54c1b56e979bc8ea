//! Tests of the interpretation of single fields.

use super::*;

/// Returns the rewritten text, `=` for an unchanged field and `!` for a refused one.
fn interpreted(code: TypeCode, notation: &ValueNotation, text: &str) -> String {
    let column = FieldType::new(code);
    match FieldInterpreter::new(&column, notation).interpret(&Datum::text(text)) {
        Interpretation::Unchanged => "=".into(),
        Interpretation::Rewritten(Datum::Null) => "NULL".into(),
        Interpretation::Rewritten(value) => String::from_utf8(value.to_text(&column).unwrap()).unwrap(),
        Interpretation::Refused(_) => "!".into(),
    }
}

/// Checks a list of cases of the form `field -> result | field -> result`.
fn check(code: TypeCode, notation: &ValueNotation, cases: &str) {
    for (text, expected) in cases.split(" | ").map(|case| case.split_once(" -> ").unwrap()) {
        assert_eq!(
            interpreted(code, notation, text),
            expected,
            "{text:?} as {code:?}"
        );
    }
}

#[test]
fn separators_in_numbers_are_accepted_only_if_unambiguous() {
    let point = ValueNotation::default();
    check(
        TypeCode::Double,
        &point,
        "1.234 -> = | 1,234.5 -> 1234.5 | 1,234,567 -> 1234567 | 1,234 -> ! | 1,5 -> !",
    );
    check(
        TypeCode::Double,
        &point,
        "\u{2212}1\u{a0}000 -> -1000 | 12,34,567 -> = |  -> NULL | n/a -> =",
    );
    check(
        TypeCode::Long,
        &point,
        "1.234 -> ! | 12.0 -> = | 1.000 -> ! | 1.5E+01 -> 1.5E+01 | 15e-1 -> ! | true -> 1",
    );
    check(
        TypeCode::LongLong,
        &point,
        "4.11111E+15 -> ! | 1e+12 -> 1e+12 | 1.23456789012e11 -> 1.23456789012e11",
    );
    check(
        TypeCode::Year,
        &point,
        "24 -> ! | 0 -> ! | 0000 -> = | 1970 -> = |  -> NULL",
    );
    check(TypeCode::Tiny, &point, "FALSE -> 0 | t -> 1 | No -> 0 | 2 -> =");
    let mut comma = ValueNotation {
        has_decimal_comma: true,
        ..point
    };
    check(
        TypeCode::Double,
        &comma,
        "1,234 -> 1.234 | 1.234,5 -> 1234.5 | 1.234 -> ! | 1.5 -> !",
    );
    comma.is_decimal_specified = true;
    check(TypeCode::Long, &comma, "1.234 -> 1234 | 1,5 -> !");
}

#[test]
fn dates_are_rewritten_only_if_their_order_is_certain() {
    let mut notation = ValueNotation::default();
    for cases in [
        "2021-02-03 04:05:06.7 -> = | 20210203 -> = | 0000-00-00 -> = | 99-12-31 -> = |  -> NULL",
        "21-02-03 -> ! | 210203 -> ! | 03.02.21 -> ! | 2/3/21 4:05 -> ! | 2/3/2021 -> ! | 44230 -> !",
        "3 Feb 2021 -> 2021-02-03 | March 4, 2021 12:05 am -> 2021-03-04 00:05:00 | 3-Feb-21 -> =",
        "2021-02-03T04:05:06Z -> 2021-02-03 04:05:06+00:00 | 2021/2/3 04:05+0130 -> 2021-02-03 04:05:00+01:30",
    ] {
        check(TypeCode::DateTime, &notation, cases);
    }
    notation.date_format = Some("%m/%d/%y %H.%i".into());
    let cases =
        "2/3/21 4.05 -> 2021-02-03 04:05:00 | 02/03/21 -> 2021-02-03 | 2021-02-03 -> = | 13/3/21 -> !";
    check(TypeCode::DateTime, &notation, cases);
    check(
        TypeCode::Duration,
        &notation,
        "1:05 PM -> 13:05:00 | 25:00:00 -> = | 123000 -> = | 0 -> = | 1230 -> ! | 0.5 -> ! |  -> NULL",
    );
    assert!(
        ["%d.%m", "%d.%m.%Q", "%d.%m.%Y%"]
            .map(DateFormat::parse)
            .iter()
            .all(Option::is_none)
    );
}
