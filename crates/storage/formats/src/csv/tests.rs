//! Tests that records are split exactly as by MySQL's LOAD DATA.

use ilmenite_types::Datum;

use super::*;

fn format<'a>(field_end: &'a str, quote: &str, line_end: &'a str) -> LoadDataClauses<'a> {
    LoadDataClauses {
        field_end,
        quote: quote.bytes().next(),
        escape: Some(b'\\'),
        line_end: Some(line_end),
        ..LoadDataClauses::default()
    }
}

/// Parses `text` and formats its records, with `-` for NULL and a trailing `+` for a truncated record. Checks
/// that the result does not depend on the input's chunk size.
fn records(format: &LoadDataClauses<'_>, fields: usize, text: &str) -> Vec<String> {
    let read = |piece: usize| {
        let mut reader = RecordReader::new(CsvSyntax::new(format.clone()), fields, 0, 1 << 20);
        let mut found = Vec::new();
        let mut take = |reader: &mut RecordReader| {
            while let Some(record) = reader.next_record().unwrap() {
                let shown = record.fields.iter().map(|field| match field {
                    Datum::Bytes(text) => String::from_utf8_lossy(text).into_owned(),
                    _ => "-".into(),
                });
                let end = if record.cut { "+" } else { "" };
                found.push(shown.collect::<Vec<_>>().join("|") + end);
            }
        };
        for piece in text.as_bytes().chunks(piece) {
            reader.feed(piece, false);
            take(&mut reader);
        }
        reader.feed(&[], true);
        take(&mut reader);
        found
    };
    let whole = read(text.len().max(1));
    for piece in [1, 2, 3, 7] {
        assert_eq!(read(piece), whole, "pieces of {piece}");
    }
    whole
}

#[test]
fn quoted_fields_escapes_and_nulls_are_parsed() {
    let csv = format(",", "\"", "\r\n");
    let text = "1,\"a, \"\"b\"\"\",\\N\r\n2,x\\,y,\"\"\r\n3,NULL,\"NULL\"\r\n4,\"a\"b,\",c\r\n";
    assert_eq!(
        records(&csv, 3, text),
        ["1|a, \"b\"|-", "2|x,y|", "3|-|NULL", "4|a\"b,|c"]
    );
    assert_eq!(records(&csv, 3, "5,\"last\",\"z\""), ["5|last|z"]);
    let doubled = LoadDataClauses {
        escape: Some(b'"'),
        ..format(",", "\"", "\n")
    };
    assert_eq!(records(&doubled, 2, "\"a\"\"b\",\"c\"\n"), ["a\"b|c"]);
}

/// Checks terminators that share a prefix, are equal, or are at the end of the file.
#[test]
fn separators_that_overlap_or_are_equal() {
    let table = format("|", "", "|\n");
    assert_eq!(records(&table, 3, "1||x|\n2|y|\n3|z|"), ["1||x", "2|y", "3|z"]);
    let equal = format(";", "", ";");
    assert_eq!(records(&equal, 2, "1;2;3;4;5;"), ["1|2", "3|4", "5"]);
    let none = format(",", "", "");
    assert_eq!(records(&none, 2, "1,2\n,3,4"), ["1|2\n", "3|4"]);
}

#[test]
fn any_common_line_ending_is_accepted() {
    let any = LoadDataClauses {
        line_end: None,
        ..format(",", "\"", "\n")
    };
    let text = "1,a\r\n2,\"b\r\nc\"\n3,\"d\"\r4,e\r";
    assert_eq!(records(&any, 2, text), ["1|a", "2|b\r\nc", "3|d", "4|e"]);
}

#[test]
fn null_marker_is_configurable() {
    let said = |null: &'static str| LoadDataClauses {
        null: Some(null),
        ..format(",", "\"", "\n")
    };
    let text = "NULL,-,\"-\",,\\N\n";
    assert_eq!(records(&said("-"), 5, text), ["NULL|-|-||N"]);
    assert_eq!(records(&said(""), 5, text), ["NULL|-|-|-|N"]);
    assert_eq!(records(&said("\\N"), 5, text), ["NULL|-|-||-"]);
}

#[test]
fn records_with_extra_or_missing_fields() {
    let tsv = format("\t", "", "\n");
    assert_eq!(records(&tsv, 2, "a\\tb\tc\\\\d\n\t\\N\n"), ["a\tb|c\\d", "|-"]);
    assert_eq!(
        records(&tsv, 2, "1\t2\t3\\\n\n\n4\n5\t6\t\n"),
        ["1|2+", "", "4", "5|6"]
    );
}

#[test]
fn fields_of_fixed_width() {
    let fixed = LoadDataClauses {
        widths: Some(vec![3, 2]),
        ..format("", "", "\n")
    };
    assert_eq!(
        records(&fixed, 2, "1  ab\n22\n333cdx\n4  ef"),
        ["1  |ab", "22", "333|cd+", "4  |ef"]
    );
    let endless = LoadDataClauses {
        widths: Some(vec![3, 2]),
        ..format("", "", "")
    };
    assert_eq!(records(&endless, 2, "1  ab333cd"), ["1  |ab", "333|cd"]);
}

#[test]
fn lines_starting_by_skips_text_before_the_prefix() {
    let begun = LoadDataClauses {
        line_start: "xxx",
        ..format(",", "", "\n")
    };
    assert_eq!(
        records(&begun, 2, "xxxa,1\nsomething xxxb,2\nc,3\n"),
        ["a|1", "b|2"]
    );
}

#[test]
fn oversized_record_is_rejected_without_buffering_more_than_the_limit() {
    for start in ["1,", "1,\"", "1,\"a\"\"", "1,2,"] {
        let mut reader = RecordReader::new(CsvSyntax::new(format(",", "\"", "\n")), 2, 0, 5000);
        reader.feed(start.as_bytes(), false);
        let failed = (0..100).position(|_| {
            reader.feed(&[b'x'; 100], false);
            reader.next_record().is_err()
        });
        assert_eq!(failed, Some(49), "{start}");
    }
}
