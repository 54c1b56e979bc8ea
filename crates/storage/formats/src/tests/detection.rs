//! Tests of dialect detection, headers and irregular records.

use super::*;

/// Reads a file, and returns its rows as `a|b / c|d` with `-` for NULL, followed by the notices or the error.
fn outcome(columns: &str, options: &ImportOptions, file: impl AsRef<[u8]>) -> (String, String) {
    let read = |chunk_bytes| read_csv(file.as_ref(), &table(columns), options, chunk_bytes);
    let whole = read(1 << 20);
    assert_eq!(read(1).ok(), read(1 << 20).ok());
    match whole {
        Ok(FileContents { rows, notices }) => {
            let row = |row: &Vec<Option<String>>| {
                let cells: Vec<&str> = row.iter().map(|cell| cell.as_deref().unwrap_or("-")).collect();
                cells.join("|")
            };
            (
                rows.iter().map(row).collect::<Vec<_>>().join(" / "),
                notices.join("\n"),
            )
        }
        Err(error) => ("error".into(), error.0),
    }
}

/// Checks the rows of each file, and a part of its notices or its error. An empty part stands for no notice.
fn check(columns: &str, options: &ImportOptions, cases: &[(&str, &str, &str)]) {
    for (file, rows, part) in cases {
        let (found, message) = outcome(columns, options, file);
        let is_reported = message.contains(part) && message.is_empty() == part.is_empty();
        assert!(found == *rows && is_reported, "{file:?}: {found:?}, {message}");
    }
}

#[test]
fn separator_and_padding_are_detected() {
    let cases = [
        ("1;a,b\n2;c\n", "1|a,b / 2|c", ""),
        ("1\ta;b\n2\tc, d\n", "1|a;b / 2|c, d", ""),
        ("1|a\n2|c\n", "1|a / 2|c", ""),
        ("1,a;b\n2,c;d\n", "1|a;b / 2|c;d", ""),
        ("sep=^\n1^a;b\n", "1|a;b", ""),
        ("id, tag\n1, \"a, b\"\n2, c\n", "1|a, b / 2|c", ""),
        ("1, a\n2,b\n", "1| a / 2|b", ""),
        ("1,'a,b'\n2,'it''s'\n", "error", "fields_enclosed_by"),
        ("1,'tis\n2,'twas\n", "1|'tis / 2|'twas", ""),
        ("1,a,\n2,", "1|a / 2|", ""),
        ("id;tag;;;\n1;a;;;\n", "1|a", ""),
        ("\"1\"|\"a\\\"\n", "1|a\\", ""),
    ];
    check("id:int tag", &ImportOptions::default(), &cases);
    let cases = [
        (
            "item;cost\nnail;0,05\nsaw;1.012,5\n",
            "nail|0.05 / saw|1012.5",
            "",
        ),
        ("nail;0,05\nsaw;12,5\n", "error", "fields_terminated_by"),
        ("item;cost\nnail;1,250\n", "error", "decimal_separator"),
        ("item;cost\nnail;1,250\nsaw;2,5\n", "nail|1.250 / saw|2.5", ""),
    ];
    check("item cost:decimal", &ImportOptions::default(), &cases);
    check(
        "line",
        &ImportOptions::default(),
        &[("a;b\nc;d\n", "a;b / c;d", "")],
    );
    let comma = ImportOptions {
        separator: Some(",".into()),
        ..ImportOptions::default()
    };
    check(
        "id:int tag",
        &comma,
        &[
            ("1;a\n", "error", "2 fields"),
            ("1, a\n2, b\n", "1| a / 2| b", "was kept"),
        ],
    );
}

#[test]
fn stray_quotes_never_swallow_other_fields_or_rows() {
    let cases = [
        (
            "1,\"Red\" Baron,x\n2,b,\"y, z\"\n",
            "1|\"Red\" Baron|x / 2|b|y, z",
            "line 1: Text follows",
        ),
        ("1,\"Red\" Baron,\"x\"\n", "1|\"Red\" Baron|x", "closing quote"),
        ("1,\"a\" ,\"b\"  \n2,\"c\",d\n", "1|a|b / 2|c|d", ""),
        (
            "1,\"a \"big\" cat\",\"5\" nail\"\n",
            "1|a \"big\" cat|5\" nail",
            "",
        ),
        ("1,\"a \"big\" old\ncat\",x\n", "1|a \"big\" old\ncat|x", ""),
        ("1,5\" nail,x\n", "1|5\" nail|x", ""),
        ("1,a,\"open\n2,b,\"c\"\n", "error", "not closed"),
        ("1,\"a, b\" c,x\n2,b,y\n", "error", "not doubled"),
    ];
    check("id:int left right", &ImportOptions::default(), &cases);
}

#[test]
fn backslashes_are_escapes_only_if_the_file_allows_it() {
    let cases = [
        ("1,D:\\temp\\notes\n2,\\N\n", "1|D:\\temp\\notes / 2|-", ""),
        ("1,\\\\host\\share\n", "1|\\\\host\\share", ""),
        ("1,\"dir\\\"\n2,\"b\"\n", "1|dir\\ / 2|b", ""),
        ("1,\"{\"\"a\"\": \"\"x\\ny\"\"}\"\n", "error", "fields_escaped_by"),
        ("1,SALES\\rita\n", "error", "fields_escaped_by"),
        ("1,\"say \\\"hi\\\"\\n\"\n", "1|say \"hi\"\n", ""),
        ("1,a\\,b\n", "1|a,b", ""),
        ("1,a\\\n2,\" \"\n", "error", "fields_escaped_by = ''"),
        ("1,\"a\\tb\\\\\"\n2,\\N\n", "1|a\tb\\ / 2|-", ""),
        ("1,a\n2,a\\tb\n", "error", "the backslash in '2,a"),
        ("1,\"a\\\\b\"\n", "error", "fields_escaped_by"),
    ];
    check("id:int path", &ImportOptions::default(), &cases);
    let specified = ImportOptions {
        escape: Some("\\".into()),
        ..ImportOptions::default()
    };
    check(
        "id:int path",
        &specified,
        &[("1,D:\\temp\\x\n", "1|D:\tempx", "")],
    );
    let late = format!("1,{}\n", "x".repeat(1000)).repeat(300) + "2,D:\\Users\n";
    let error = read_csv(
        late.as_bytes(),
        &table("id:int path"),
        &ImportOptions::default(),
        4096,
    )
    .unwrap_err();
    assert!(error.0.contains("fields_escaped_by = ''"), "{error}");
}

#[test]
fn header_and_titles_do_not_become_rows() {
    let cases = [
        ("city,post_code\nOslo,0150\n", "Oslo|0150", ""),
        ("Post Code ,CITY\n0150,Oslo\n", "Oslo|0150", ""),
        ("Cities,\n,\ncity,post_code\nOslo,0150\n", "Oslo|0150", "title"),
        (
            "# made by a, b and c\ncity,post_code\nOslo,0150\n",
            "Oslo|0150",
            "title",
        ),
        (
            "note,city,post_code,\nx,Oslo,0150,\n",
            "error",
            "unknown columns ('note')",
        ),
        ("post_code\n0150\n", "-|0150", "lacks the columns ('city')"),
        (
            "city,post_code\nOslo,1\ncity,post_code\nRome,2\n",
            "Oslo|1 / Rome|2",
            "line 3: A repetition",
        ),
        ("city,Oslo\n", "error", "add WITH header"),
        ("town,zip\nOslo,0150\nRome,00184\n", "error", "add WITH header"),
        (
            "Hull,HU1\nOslo,0150\nBath,BA1\n",
            "Hull|HU1 / Oslo|0150 / Bath|BA1",
            "",
        ),
        (
            "Oslo,0150\nTotal,1\n",
            "Oslo|0150 / Total|1",
            "line 2: 'Total,1' looks like",
        ),
        ("city,city,post_code\na,b,c\n", "error", "twice"),
    ];
    check("city post_code", &ImportOptions::default(), &cases);
    let skipping = |rows| ImportOptions {
        skip_rows: Some(rows),
        ..ImportOptions::default()
    };
    let cases = [
        ("post_code,city\n0150,Oslo\n", "Oslo|0150", ""),
        ("city,zip\nOslo,0150\n", "Oslo|0150", ""),
        ("zip,city\n0150,Oslo\n", "error", "unknown columns ('zip')"),
        (
            "sep=;\ncity;post_code\nOslo;0150\n",
            "Oslo|0150",
            "skipped as the header",
        ),
        ("A \"title\nOslo,0150\n", "Oslo|0150", ""),
    ];
    check("city post_code", &skipping(1), &cases);
    let without_table = [
        (
            "red,old,\nblue,new,big\ngreen,new,small\n",
            "error",
            "title or a row",
        ),
        (
            "Colours,,\nname,age,size\ngreen,new,small\n",
            "green|new|small",
            "title",
        ),
    ];
    check("", &ImportOptions::default(), &without_table);
    let with_header = |skip_rows| ImportOptions {
        header: true,
        skip_rows,
        ..ImportOptions::default()
    };
    let (sparse, titled) = ("Who,\na,1\nd,2\n", "List\nWho,\na,1\nd,2\n");
    let doubts = [
        (sparse, "error", "title or the header"),
        (titled, "error", "title or the header"),
    ];
    check("name n:int", &with_header(None), &doubts);
    check(
        "name n:int",
        &with_header(Some(0)),
        &[(sparse, "a|1 / d|2", "names no column")],
    );
    check(
        "name n:int",
        &with_header(Some(1)),
        &[(titled, "a|1 / d|2", "names no column")],
    );
    let prices = [("id,sell_price,buy_price\n1,9,5\n", "error", "sell_price")];
    check("id:int buy:int sell:int", &ImportOptions::default(), &prices);
    check(
        "city post_code",
        &skipping(0),
        &[("city,post_code\n", "city|post_code", "")],
    );
    check(
        "city post_code",
        &skipping(2),
        &[("post_code,city\n-,-\n1,a\n", "a|1", "")],
    );
    let header = ImportOptions {
        header: true,
        ..ImportOptions::default()
    };
    check(
        "city post_code",
        &header,
        &[("Stadt,PLZ\nUlm,89073\n", "Ulm|89073", "by position")],
    );
}

#[test]
fn blank_lines_are_skipped_unless_they_can_be_values() {
    let cases = [
        ("\n1,a\n\n  \n2,b\r\n\r\n\x1a", "1|a / 2|b", ""),
        (
            "1,a\n,\n\"\",\"\"\n",
            "1|a / -|",
            "line 2: A line of only separators",
        ),
    ];
    check("id:int tag", &ImportOptions::default(), &cases);
    check(
        "tag",
        &ImportOptions::default(),
        &[("a\n\n \nb\n\n\n", "a /  /   / b", "blank line")],
    );
    let empty_null = ImportOptions {
        null: Some(String::new()),
        ..ImportOptions::default()
    };
    check("id:int tag", &empty_null, &[("1,a\n,\n\n", "1|a / -|-", "")]);
    check("tag", &empty_null, &[("a\n\n", "a / -", "")]);
}

#[test]
fn order_of_day_and_month_is_never_guessed() {
    let cases = [
        (
            "02/03/2021\n28/02/2021 7:05 PM\n",
            "2021-03-02 / 2021-02-28 19:05:00",
            "",
        ),
        ("2.3.2021\n2.28.2021\n", "2021-02-03 / 2021-02-28", ""),
        ("02/03/2021\n", "error", "date_format"),
        ("28/02/2021\n02/28/2021\n", "error", "date_format"),
        ("28.02.21\n", "error", "date_format"),
    ];
    check("at:date", &ImportOptions::default(), &cases);
}

#[test]
fn unicode_is_detected_and_other_files_are_named() {
    let text = "id\ttag\r\n1\tŽ😀\r\n";
    let wide =
        |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let marked = format!("\u{feff}{text}");
    let auto = ImportOptions::default();
    for file in [
        wide(&marked, u16::to_le_bytes),
        wide(&marked, u16::to_be_bytes),
        wide(text, u16::to_le_bytes),
    ] {
        assert_eq!(outcome("id:int tag", &auto, file).0, "1|Ž😀");
    }
    let named = |name: &str| ImportOptions {
        character_set: Some(name.into()),
        ..ImportOptions::default()
    };
    assert_eq!(
        outcome("id:int tag", &named("Windows-1250"), b"1,\x8e\n").0,
        "1|Ž"
    );
    // The second byte of this character is that of a backslash.
    assert_eq!(
        outcome("id:int tag", &named("Shift_JIS"), b"1,\x95\x5c\n").0,
        "1|表"
    );
    for (options, file, part) in [
        (&named("latin1"), &wide(&marked, u16::to_le_bytes)[..], "UTF-16LE"),
        (
            &auto,
            &wide(&marked, u16::to_le_bytes)[..7],
            "not valid in the encoding",
        ),
        (&auto, b"PK\x03\x04\x14\0", "zip"),
        (&auto, b"\x1f\x8b\x08\0", "gzip"),
        (&auto, b"PAR1\x15\x04", "Parquet"),
    ] {
        let (rows, message) = outcome("id:int tag", options, file);
        assert!(rows == "error" && message.contains(part), "{message}");
    }
}

#[test]
fn column_names_and_types_are_inferred() {
    let file = "Stock report\n\nID;unit price;;zip;ID;seen;ok;big\n\
                1;0,5;x;01067;12E4;31.12.2020;true;12345678901\n2;12,25;;10115;7;01.02.2021 10:00:00.5;FALSE;1\n";
    let sample = TextSample {
        text: file.into(),
        is_whole: true,
    };
    let (dialect, layout) =
        ImportDialect::detect(&sample, "", &ImportOptions::default(), &table("")).unwrap();
    let mut reader = RecordReader::lenient(&dialect, &layout, (true, true), 1000);
    let mut inference = TypeInference::new(layout.fields, &dialect.notation);
    reader.feed(file.as_bytes(), true);
    while let Some(record) = reader.next_record().unwrap() {
        inference.add(&record.fields);
    }
    assert_eq!(
        column_definitions(&layout.header, &inference.types(true)).replace("\n ", ""),
        "( `ID` INT, `unit price` DECIMAL(10,2), `column_3` VARCHAR(64), `zip` VARCHAR(64), \
         `column_5` VARCHAR(64), `seen` DATETIME(1), `ok` BOOLEAN, `big` BIGINT\n)"
    );
    assert_eq!(
        inference.types(false)[..3],
        ["BIGINT", "DECIMAL(18,2)", "VARCHAR(255)"]
    );
}
