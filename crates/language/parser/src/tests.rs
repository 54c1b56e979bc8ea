//! Tests of behaviour that spans several modules, such as operator precedence, column naming and secret
//! masking. The expected tree or error for each statement is in `tests/golden`.

use sqlparser::ast as sql;

use super::*;

fn one(text: &str) -> Statement {
    match parse_single(text.as_bytes(), LexMode::default()) {
        Ok(parsed) => parsed.statement,
        Err(e) => panic!("{text}: {e}"),
    }
}

#[test]
fn empty_comment_only_and_deeply_nested_texts() {
    let empty = parse(b" ; \n", LexMode::default()).map_err(|e| e.code);
    assert_eq!(empty.err(), Some(1065));
    let comments = |text: &[u8]| parse(text, LexMode::default()).map(|found| found.len());
    assert_eq!(comments(b"-- x"), Ok(1), "it does nothing");
    assert_eq!(comments(b"SELECT 1; -- x"), Ok(2));
    assert_eq!(one("SELECT 1; -- x"), one("SELECT 1"));
    let deep = format!("SELECT {}1{}", "(".repeat(5000), ")".repeat(5000));
    assert!(parse(deep.as_bytes(), LexMode::default()).is_err());
}

#[test]
fn multi_statement_text_is_split_at_semicolons() {
    let found = parse(
        b"SELECT ';' ; ; UPDATE t SET a = ? ;\n/*!40101 SET NAMES utf8 */;",
        LexMode::default(),
    )
    .unwrap();
    let texts: Vec<&str> = found.iter().map(|p| &*p.text).collect();
    assert_eq!(texts, ["SELECT ';'", "UPDATE t SET a = ?", "SET NAMES utf8"]);
    assert_eq!(found[1].params, 1);
}

fn tree(text: &str) -> String {
    let Statement::Query(query) = one(&format!("SELECT {text} AS x")) else {
        panic!("no query")
    };
    let sql::Statement::Query(query) = *query else {
        panic!("no query")
    };
    let sql::SetExpr::Select(select) = *query.body else {
        panic!("no select")
    };
    let sql::SelectItem::ExprWithAlias { expr, .. } = &select.projection[0] else {
        panic!("no alias")
    };
    parens(expr)
}

fn parens(expr: &sql::Expr) -> String {
    match expr {
        sql::Expr::BinaryOp { left, op, right } => format!("({} {op} {})", parens(left), parens(right)),
        sql::Expr::UnaryOp { op, expr } => format!("({op} {})", parens(expr)),
        sql::Expr::Nested(inner) => parens(inner),
        sql::Expr::IsNull(inner) => format!("({} IS NULL)", parens(inner)),
        other => other.to_string(),
    }
}

#[test]
fn operators_bind_as_in_mysql() {
    for (text, expected) in [
        ("1 + 2 * 3", "(1 + (2 * 3))"),
        ("2 * 3 ^ 4", "(2 * (3 ^ 4))"),
        ("1 << 2 + 3", "(1 << (2 + 3))"),
        ("1 & 2 << 3", "(1 & (2 << 3))"),
        ("1 | 2 & 3", "(1 | (2 & 3))"),
        ("a | b = c", "((a | b) = c)"),
        ("a OR b AND c", "(a OR (b AND c))"),
        ("a XOR b AND c", "(a XOR (b AND c))"),
        ("a OR b XOR c", "(a OR (b XOR c))"),
        ("NOT a = b", "(NOT (a = b))"),
        ("a || b && c", "(a OR (b AND c))"),
        ("a = b IS NULL", "((a = b) IS NULL)"),
        ("7 DIV 2 * 3", "((7 DIV 2) * 3)"),
        ("8 - 7 MOD 4", "(8 - (7 % 4))"),
        ("a = b = c", "((a = b) = c)"),
        ("- 2 ^ 2", "((- 2) ^ 2)"),
    ] {
        assert_eq!(tree(text), expected, "{text}");
    }
}

#[test]
fn literal_rows_parse_consistently_with_and_without_the_fast_path() {
    let rows = |text: &str| -> Vec<String> {
        let Statement::Query(query) = one(text) else {
            panic!("no query")
        };
        let sql::Statement::Insert(insert) = *query else {
            panic!("no INSERT")
        };
        let Some(sql::SetExpr::Values(values)) = insert.source.map(|query| *query.body) else {
            panic!("no VALUES")
        };
        values
            .rows
            .iter()
            .map(|row| format!("{:?}", row.content))
            .map(without_places)
            .collect()
    };
    let row = "(1, -2.5, 'a''b', NULL, TRUE, 18446744073709551615)";
    for end in ["", " ON DUPLICATE KEY UPDATE a = 1", " AS new"] {
        // Identical rows must parse identically. If a later row has a value that is not a literal, sqlparser
        // parses all rows instead of the fast path for literals, and must give the same result.
        let read = rows(&format!("INSERT INTO t VALUES {row}, {row}, {row}{end}"));
        assert_eq!(read, vec![read[0].clone(); 3]);
        let mixed = rows(&format!("REPLACE INTO t (a) VALUES {row}, {row}, (1 + 1){end}"));
        assert_eq!(mixed[..2], read[..2]);
    }
    assert!(parse_single(b"INSERT INTO t VALUES (1), (2), (3", LexMode::default()).is_err());
    assert!(parse_single(b"INSERT INTO t VALUES (1), (2) (3)", LexMode::default()).is_err());
}

#[test]
fn many_rows_of_literals_are_packed() {
    let many = "(1, -2.5, 'a''b', NULL), ".repeat(40);
    let packed = |last: &str| {
        let Statement::Query(query) = one(&format!("INSERT INTO t VALUES {many}{last}")) else {
            panic!("no query")
        };
        let sql::Statement::Insert(insert) = *query else {
            panic!("no INSERT")
        };
        let Some(sql::SetExpr::Values(values)) = insert.source.map(|query| *query.body) else {
            panic!("no VALUES")
        };
        let packed = Vec::from_iter(crate::packed_rows(&values.rows[1])?);
        Some(format!("{} {:?}", packed.len(), &packed[packed.len() - 5..]))
    };
    let last = r#"160 [Null, Integer(-3), Decimal { digits: "4.", negative: true }, Text("1T"), Text("")]"#;
    assert_eq!(packed("(-3, -4., '1T', '')").as_deref(), Some(last));
    for other in [
        "(1, 2, 3)",
        "(1, 2, 3, 1e0)",
        "(1, 2, 3, TRUE)",
        "(1, 2, 3, 9223372036854775808)",
    ] {
        assert_eq!(packed(other), None, "{other}");
    }
}

/// Removes the source locations from a tree's debug output.
fn without_places(tree: String) -> String {
    let mut parts = tree.split("Location(");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        text + part.split_once(')').map_or(part, |(_, rest)| rest)
    })
}

#[test]
fn columns_are_named_as_written() {
    let names = |text: &str| -> Vec<String> {
        let Statement::Query(query) = one(text) else {
            panic!("no query")
        };
        let sql::Statement::Query(query) = *query else {
            panic!("no query")
        };
        let sql::SetExpr::Select(select) = *query.body else {
            panic!("no select")
        };
        select
            .projection
            .iter()
            .map(|item| match item {
                sql::SelectItem::ExprWithAlias { alias, .. } => alias.value.clone(),
                sql::SelectItem::UnnamedExpr(expr) => format!("={expr}"),
                other => other.to_string(),
            })
            .collect()
    };
    assert_eq!(
        names(
            "SELECT DISTINCT a, 1+1, count( * ), 'x y', @@Version, (SELECT 1, 2 FROM u) , t.*, t.b, b c, ((a)), (1), ('x'), (1 + 1) FROM t"
        ),
        [
            "=a",
            "1+1",
            "count( * )",
            "x y",
            "@@Version",
            "(SELECT 1, 2 FROM u)",
            "t.*",
            "=t.b",
            "c",
            "=a",
            "1",
            "x",
            "(1 + 1)"
        ]
    );
    assert_eq!(names("SELECT now() LIMIT 1"), ["now()"]);
}

#[test]
fn parse_cache_reuses_results_per_text_and_mode() {
    let (cache, memory) = (ParseCache::default(), Default::default());
    let first = cache.parse(b"SELECT 1", LexMode::default(), &memory).unwrap();
    let again = cache.parse(b"SELECT 1", LexMode::default(), &memory).unwrap();
    assert!(std::sync::Arc::ptr_eq(&first, &again));
    let other = cache
        .parse(
            b"SELECT 1",
            LexMode {
                ansi_quotes: true,
                ..LexMode::default()
            },
            &memory,
        )
        .unwrap();
    assert!(!std::sync::Arc::ptr_eq(&first, &other));
}

#[test]
fn secrets_are_masked_in_the_displayed_text() {
    let text = |sql: &str| {
        parse_single(sql.as_bytes(), LexMode::default())
            .unwrap()
            .text
            .to_string()
    };
    let shown = text(
        "SET GLOBAL tidb_cloud_storage_uri = 's3://b/p?access-key=AKIA&secret-access-key=hush&region=x'",
    );
    assert!(
        !shown.contains("hush") && !shown.contains("AKIA") && shown.contains("s3://b/p"),
        "{shown}"
    );
    assert_eq!(
        text("CREATE USER u IDENTIFIED BY 'hush'"),
        "CREATE USER u IDENTIFIED BY '***'"
    );
    assert_eq!(
        text("ALTER USER u IDENTIFIED BY \"hush\" ACCOUNT LOCK"),
        "ALTER USER u IDENTIFIED BY '***' ACCOUNT LOCK"
    );
    assert_eq!(text("SET PASSWORD = 'hush'"), "SET PASSWORD = '***'");
    assert_eq!(
        text("CREATE USER 'a' IDENTIFIED BY 'hush', 'b'@'%' IDENTIFIED BY 'hush'"),
        "CREATE USER 'a' IDENTIFIED BY '***', 'b'@'%' IDENTIFIED BY '***'"
    );
    assert!(!text("PREPARE s FROM 'CREATE USER u IDENTIFIED BY ''hush'''").contains("hush"));
    assert_eq!(text("SET sql_mode = 'ANSI'"), "SET sql_mode = 'ANSI'");
    assert_eq!(
        text("SET GLOBAL tidb_cloud_storage_uri = CONCAT('s3://b?secret-access-key=', 'h://ush')"),
        "SET GLOBAL tidb_cloud_storage_uri = CONCAT('***', '***')"
    );
    for whole in [
        "SELECT CONCAT('s3://b?access-key=k&secret-access-key=', 'hush')",
        "SELECT CONCAT('s3://', 'hush') INTO @u",
        "SET GLOBAL tidb_cloud_storage_uri = 's3://b?endpoint=http://me:hush@host'",
    ] {
        assert!(!text(whole).contains("hush"), "{whole}");
    }
    assert_eq!(text("SELECT 'a=b', 'c'"), "SELECT 'a=b', 'c'");
}

#[test]
fn secrets_in_mistyped_uris_and_statements_are_masked() {
    for sql in [
        "IMPORT INTO t FROM 's3://b/f.csv?password=hush'",
        "IMPORT INTO t FROM 's4://b/f.csv?password=hush'",
        "EXPLAIN IMPORT INTO t FROM 'b/f.csv?password=hush'",
        "SET GLOBAL tidb_cloud_storage_url = 's3://b?password=hush'",
        "ADMIN ALTER DDL JOBS 1 SOURCE_URI = 's3://b/f.csv?password=hush'",
        "SELECT 'azure://c?acount-key=hush'",
        "BACKUP DATABASE d TOO 's3://b?secret-access-key=hush'",
        "BACKUP DATABASE d TO 's3://b?secret-access-key=hush",
        "BACKUP DATABASE d TO s3://b?secret-access-key=hush",
    ] {
        let shown = match parse_single(sql.as_bytes(), LexMode::default()) {
            Ok(parsed) => parsed.text.to_string(),
            Err(error) => error.to_string(),
        };
        assert!(!shown.contains("hush"), "{shown}");
    }
}

#[test]
fn insert_prefix_cache_does_not_change_parse_results() {
    let (cache, memory) = (ParseCache::default(), Arc::default());
    for text in [
        "INSERT INTO t (a, b) VALUES (1, 'x')",
        "INSERT INTO t (a, b) VALUES (-2, NULL), (3, 'a long text; with (all) ''kinds''')",
        "INSERT INTO t (a, b) VALUES (2, 'y') ON DUPLICATE KEY UPDATE a = 1",
        "INSERT INTO t (a, b) VALUES (2, NOW())",
        "INSERT INTO t (a, b) VALUES ()",
        "INSERT INTO t (a, b) VALUES (1, 'x'); SELECT 1",
        "INSERT LOW_PRIORITY INTO t VALUES (1)",
        "INSERT LOW_PRIORITY INTO t VALUES (2)",
        " /* c */ REPLACE t VALUE (1), (TRUE)  ",
        " /* c */ REPLACE t VALUE (4) -- all",
        "INSERT INTO t VALUES (1), (2",
    ] {
        let mode = LexMode::default();
        let expected = parse(text.as_bytes(), mode);
        for _ in 0..2 {
            let got = cache.parse(text.as_bytes(), mode, &memory);
            match (&expected, got) {
                (Ok(expected), Ok(got)) => assert_eq!(format!("{expected:?}"), format!("{:?}", &got[..])),
                (expected, got) => assert_eq!(expected.as_ref().err(), got.err().as_ref(), "{text}"),
            }
        }
    }
}
