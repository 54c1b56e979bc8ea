//! Tests of behaviour that spans several modules, such as operator precedence, column naming and secret
//! masking. The expected tree or error for each statement is in `tests/golden`.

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

fn items(text: &str) -> Vec<sql::SelectItem> {
    if let Statement::Query(statement) = one(text)
        && let sql::Statement::Query(query) = *statement
        && let sql::QueryBody::Select(select) = query.body
    {
        return select.items;
    }
    panic!("{text} is not a SELECT")
}

/// Prints an expression with parentheses around each operator.
fn tree(text: &str) -> String {
    let mut root = parse_expression(text).unwrap();
    sql::walk_expressions_mut(&mut root, &mut |expr| {
        if !matches!(expr, sql::Expr::Column(_) | sql::Expr::Literal(_)) {
            *expr = expr.clone().parenthesized();
        }
    });
    root.to_string()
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
        ("- 2 ^ 2", "((-2) ^ 2)"),
        (
            "0 BETWEEN 0 AND 9 BETWEEN 20 AND 30",
            "(0 BETWEEN 0 AND (9 BETWEEN 20 AND 30))",
        ),
        (
            "a BETWEEN 1 AND 2 IN (1) = b",
            "((a BETWEEN 1 AND (2 IN (1))) = b)",
        ),
        ("INTERVAL 1 DAY + a + b > c", "(((INTERVAL 1 DAY) + (a + b)) > c)"),
        ("a = b LIKE c", "(a = (b LIKE c))"),
        ("-a COLLATE x", "(-(a COLLATE x))"),
        ("a + INTERVAL 1 DAY * 2", "((a + (INTERVAL 1 DAY)) * 2)"),
        ("1 + @x := 1 OR 0", "(1 + (@x := (1 OR 0)))"),
    ] {
        assert_eq!(tree(text), expected, "{text}");
    }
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
        let sql::InsertSource::Rows {
            packed: Some(packed), ..
        } = insert.source
        else {
            return None;
        };
        let packed = Vec::from_iter(packed.values());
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

#[test]
fn columns_are_named_as_written() {
    let names = |text: &str| -> Vec<String> {
        items(text)
            .iter()
            .map(|item| match item {
                sql::SelectItem::Expr {
                    alias: Some(alias), ..
                } => alias.clone(),
                sql::SelectItem::Expr { expr, .. } => format!("={expr}"),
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

/// Bindings store digests, so these texts must stay as released versions computed them.
#[test]
fn digests_are_stable() {
    for (text, digest) in [
        (
            "SELECT /*+ HASH_JOIN(t) */ -1, `A` - 2, @`x y`, @@GLOBAL.port FROM t",
            "select ? , a - ? , @x y , @@global . port from t",
        ),
        (
            "SELECT 'a' 'b' && t.in != \\N || a IN (1, -2)",
            "select ? and t . in != null or a in ( ... )",
        ),
        ("INSERT t VALUES (1), (2) AS n", "insert t values ( ... ) as n"),
        ("INSERT t VALUES (f()), (2), (3)", "insert t values ( f ( ) )"),
        (
            "INSERT t VALUES (1), (2), (f())",
            "insert t values ( ... ) , ( f ( ) )",
        ),
    ] {
        assert_eq!(
            parse_single(text.as_bytes(), LexMode::default())
                .unwrap()
                .digest
                .text(),
            digest
        );
    }
}
