//! Runs statements with typed parameters through the binary protocol.
//!
//! A parameter is written with its value, as in ``c = ?`DATE'2020-01-01'` ``, so that the SQL text alone
//! reproduces a statement. The form of the literal determines the type that the client sends.

use mysql_async::Value;

use crate::client::{Client, Outcome};

/// Returns the SQL text of a parameter with the value `literal`.
pub(crate) fn marker(literal: &str) -> String {
    format!("?`{literal}`")
}

/// Runs a statement, as a prepared statement if it has parameters.
pub(crate) async fn run(client: &mut Client, sql: &str) -> Outcome {
    let mut parts = sql.split("?`");
    let (mut text, mut values) = (parts.next().unwrap_or_default().to_owned(), Vec::new());
    for part in parts {
        let (literal, rest) = part.split_once('`').unwrap_or((part, ""));
        values.push(typed_value(literal).unwrap_or(Value::NULL));
        text = text + "?" + rest;
    }
    match values.is_empty() {
        true => client.run(sql).await,
        false => client.execute_once(&text, values).await,
    }
}

/// Returns the value that a driver sends for a literal, or `None` if the client library has no such type.
pub(crate) fn typed_value(literal: &str) -> Option<Value> {
    let literal = literal
        .strip_prefix('(')
        .and_then(|rest| rest.strip_suffix(')'))
        .unwrap_or(literal);
    let Some((keyword, rest)) = literal.split_once('\'') else {
        let integer = literal
            .parse()
            .map(Value::Int)
            .or_else(|_| literal.parse().map(Value::UInt));
        let double = literal
            .parse()
            .ok()
            .filter(|_| literal.contains('e'))
            .map(Value::Double);
        return integer
            .ok()
            .or(double)
            .or((literal == "NULL").then_some(Value::NULL));
    };
    let text = rest.strip_suffix('\'')?;
    if keyword.is_empty() {
        return Some(Value::Bytes(unescaped(text).into_bytes()));
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let micros = format!("{fraction:0<6}").parse().ok()?;
    let fields = whole
        .trim_start_matches('-')
        .split(['-', ' ', ':'])
        .map(str::parse);
    let fields: Vec<u16> = fields.collect::<Result<_, _>>().ok()?;
    let field = |at: usize| fields.get(at).map_or(0, |field| *field as u8);
    match keyword {
        "DATE" | "TIMESTAMP" => Some(Value::Date(
            fields[0],
            field(1),
            field(2),
            field(3),
            field(4),
            field(5),
            micros,
        )),
        "TIME" => {
            let (days, hours) = (u32::from(fields[0] / 24), (fields[0] % 24) as u8);
            Some(Value::Time(
                text.starts_with('-'),
                days,
                hours,
                field(1),
                field(2),
                micros,
            ))
        }
        _ => None,
    }
}

/// Resolves the escape sequences and doubled quotes in the text of a string literal.
pub(crate) fn unescaped(text: &str) -> String {
    let mut plain = String::new();
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => plain.extend(letters.next().map(|next| match next {
                't' => '\t',
                'n' => '\n',
                other => other,
            })),
            '\'' => plain.extend(letters.next()),
            other => plain.push(other),
        }
    }
    plain
}

#[cfg(test)]
#[test]
fn the_form_of_a_literal_determines_the_type_of_its_parameter() {
    for (literal, expected) in [
        ("(-1)", Some(Value::Int(-1))),
        ("18446744073709551615", Some(Value::UInt(u64::MAX))),
        ("(1.5e0)", Some(Value::Double(1.5))),
        ("'a''b'", Some(Value::Bytes(b"a'b".to_vec()))),
        ("DATE'2020-01-31'", Some(Value::Date(2020, 1, 31, 0, 0, 0, 0))),
        ("TIME'-25:00:01.5'", Some(Value::Time(true, 1, 1, 0, 1, 500_000))),
        ("(1.5)", None),
        ("x'00'", None),
        ("t0.c1", None),
    ] {
        assert_eq!(typed_value(literal), expected, "{literal}");
    }
}
