//! Compares every operator that can be pushed down with local evaluation, for every column type, over edge
//! values. The fast tier runs a sample of the predicates, and the long tier all of them.

use mysql_async::Value;

use super::*;

/// A column type with its edge values.
#[derive(Clone, Copy)]
struct Type {
    sql: &'static str,
    /// SQL literals, separated by `|`. Values that the type cannot hold are clamped when they are inserted.
    values: &'static str,
    /// A literal with which every comparison must be pushed down, or "" if that is not required.
    plain: &'static str,
}

const fn ty(sql: &'static str, values: &'static str, plain: &'static str) -> Type {
    Type { sql, values, plain }
}

const INTEGERS: &str = "0|1|-1|7|-7|255|2147483647|-2147483648|4294967295|9007199254740993|\
                        9223372036854775807|-9223372036854775808|9223372036854775808|18446744073709551615";
const DECIMALS: &str = "0|-0.00|0.01|-0.01|1|1.00|1.5|-1.5|19.99|99999999.99|-99999999.99|\
                        0.000000000000000000000000000001|99999999999999999999999999999999999.5";
const DOUBLES: &str =
    "0e0|-0e0|1e0|-1e0|0.1e0|1.5e0|19.99e0|16777217e0|9007199254740992e0|4.9e-324|3e38|-1.7e308";
const TEXTS: &str = "''|' '|'a'|'a '|'A'|'a\\t'|'a\\0'|'á'|'ab'|'ß'|'ss'|'s'|'%'|'a_'|'\\\\'|'😀'|'😁'";
const BYTES: &str = "''|' '|'a'|'a '|'A'|x'00'|x'6100'|x'ff'|x'c3'|'á'|'%'|'\\\\'";
const DATES: &str = "'0000-00-00'|'0001-01-01'|'2020-00-00'|'2020-02-00'|'2020-02-29'|'2021-02-31'|\
                     '2020-02-29 00:00:00.000001'|'2020-02-29 12:00:00'|'9999-12-31 23:59:59'";
/// Instants around the clock changes of 2021 in Berlin, and the ends of the range.
const INSTANTS: &str = "'0000-00-00'|'1970-01-01 00:00:01'|'2021-03-28 00:59:59'|'2021-03-28 01:00:00'|\
                        '2021-03-28 02:30:00'|'2021-10-31 00:15:00'|'2021-10-31 00:45:00.5'|\
                        '2021-10-31 01:15:00'|'2021-10-31 02:00:00'|'2021-10-31 02:30:00'|\
                        '2021-10-31 03:00:00'|'2038-01-19 03:14:07'";
const TIMES: &str =
    "'00:00:00'|'-00:00:00.5'|'00:00:00.000001'|'12:00:00'|'24:00:00'|'838:59:59'|'-838:59:59'";
const MEMBERS: &str = "'b'|'a'|''|'1'|'C'|'a,b'|2";

/// Constants of other types, which need a conversion that may be inexact, raise a warning or fail.
const FOREIGN: &str = "NULL|-1|2.5|-2.5|7.0|7e0|0.5e0|19.99e0|1e-100|1e300|20|'7'|' 7.5'|'7x'|''|x'07'|TRUE|\
                       20200229|'2020-02-29'|DATE'2020-02-29'|'2020-02-29 12:00:00+02:00'|TIME'12:00:00'|\
                       _binary'a'|'a' COLLATE utf8mb4_general_ci|@v|1 + 6|1 / 0|9223372036854775807 + 1";

const SIGNED: Type = ty("BIGINT", INTEGERS, "7");
const UNSIGNED: Type = ty("BIGINT UNSIGNED", INTEGERS, "-7");
const INT: Type = ty("INT", INTEGERS, "18446744073709551615");
const MONEY: Type = ty("DECIMAL(10,2)", DECIMALS, "19.99");
const WIDE: Type = ty("DECIMAL(65,30)", DECIMALS, "1");
const FLOAT: Type = ty("FLOAT", DOUBLES, "0.1");
const DOUBLE: Type = ty("DOUBLE", DOUBLES, "-0e0");
const VARCHAR: Type = ty("VARCHAR(5) COLLATE utf8mb4_bin", TEXTS, "'a '");
const GENERAL: Type = ty("VARCHAR(5) COLLATE utf8mb4_general_ci", TEXTS, "");
const BINARY: Type = ty("VARBINARY(5)", BYTES, "'a'");
const DATE: Type = ty("DATE", DATES, "'2020-02-29'");
const DATETIME: Type = ty("DATETIME(6)", DATES, "'2020-02-29 12:00:00'");
const TIMESTAMP: Type = ty("TIMESTAMP(1) NULL", INSTANTS, "'2021-10-31 03:00:00'");

const COMPARISONS: [&str; 7] = ["=", "<>", "<", "<=", ">", ">=", "<=>"];

/// Returns the predicates on the column `b`, each with a flag that is true if it must be pushed down.
fn predicates(of: Type) -> Vec<(String, bool)> {
    let own = Vec::from_iter(of.values.split('|'));
    let mut all = vec![("b IS NULL".to_owned(), true), ("b IS NOT NULL".to_owned(), true)];
    let mut add = |predicate: String, must: bool| all.push((predicate, must));
    for op in COMPARISONS {
        add(format!("a {op} b"), false);
        for constant in own.iter().copied().chain(FOREIGN.split('|')) {
            add(format!("b {op} {constant}"), false);
        }
    }
    let plain = of.plain;
    if !plain.is_empty() {
        COMPARISONS
            .iter()
            .for_each(|op| add(format!("{plain} {op} b"), true));
        for form in [
            "b IN ($, NULL, $)",
            "b NOT IN ($, $)",
            "b NOT BETWEEN $ AND $",
            "b > $ XOR a IS NULL",
            "NOT (b > $ AND a IS NULL)",
            "b > $ OR a IS NULL OR NULL",
            "(b > $) IS NOT TRUE",
            "(b > $) IS FALSE",
        ] {
            add(form.replace('$', plain), true);
        }
    }
    for (at, constant) in own.iter().enumerate() {
        let (next, last) = (own[(at + 1) % own.len()], own[own.len() - 1]);
        add(format!("b IN ({constant}, {next}, {last})"), false);
        add(
            format!("b NOT IN ({next}, {constant}, {last}, {last}, {last})"),
            false,
        );
        add(format!("b BETWEEN {constant} AND {next}"), false);
    }
    add("b".to_owned(), false);
    if [TEXTS, BYTES, MEMBERS].contains(&of.values) {
        for pattern in
            "'a'|'a%'|'%a'|'_'|'__'|'%'|''|'a_'|'a\\\\_'|'\\\\%'|'%\\\\'|'_ '|'%s'|'á%'|NULL".split('|')
        {
            add(format!("b LIKE {pattern}"), false);
            add(format!("b NOT LIKE {pattern} ESCAPE 'a'"), false);
            add(format!("b LIKE {pattern} ESCAPE ''"), false);
        }
        add(
            "b LIKE '%a_'".to_owned(),
            of.values != MEMBERS && !of.plain.is_empty(),
        );
    }
    if of.values == INTEGERS {
        for op in ["+", "-", "*", "%"] {
            for operand in [
                "a",
                "3",
                "-3",
                "0",
                "-1",
                "9223372036854775807",
                "18446744073709551615",
            ] {
                add(format!("b {op} {operand} > 1"), false);
                add(format!("{operand} {op} b < 0"), false);
            }
            add(format!("b {op} 3 = 1"), of.sql == "INT");
        }
    }
    all
}

/// Creates a table with every combination of the values of two types and NULL, and compares all operators.
async fn compare(pair: &mut Pair, table: &str, (a, b): (Type, Type), rng: &mut StdRng) {
    pair.set("sql_mode = 'ALLOW_INVALID_DATES', time_zone = '+00:00', @v = 7")
        .await;
    let index = if b.sql.contains("TEXT") || b.sql == "JSON" {
        "id"
    } else {
        "a, b"
    };
    let columns = format!(
        "id INT AUTO_INCREMENT PRIMARY KEY, a {}, b {}, c INT",
        a.sql, b.sql
    );
    run(
        &mut pair.on,
        &format!("CREATE TABLE {table} ({columns}, KEY k ({index}))"),
    )
    .await;
    let values = |of: Type| of.values.split('|').chain(["NULL"]);
    let combinations = values(a).flat_map(|a| values(b).map(move |b| format!("({a}, {b})")));
    let combinations = Vec::from_iter(combinations).join(", ");
    run(
        &mut pair.on,
        &format!("INSERT IGNORE INTO {table} (a, b) VALUES {combinations}"),
    )
    .await;
    let (rows, index) = (
        format!("{table} IGNORE INDEX (k)"),
        format!("{table} FORCE INDEX (k)"),
    );
    let zones: &[&str] = match b.values == INSTANTS {
        true => &["+00:00", "-03:30", "Europe/Berlin"],
        false => &["+00:00"],
    };
    for zone in zones {
        pair.set(&format!("time_zone = '{zone}'")).await;
        for (predicate, must) in predicates(b) {
            let from = if rng.random_ratio(1, 4) { &index } else { &rows };
            if !rng.random_ratio(1, by_tier(if must { 5 } else { 30 }, 1)) {
                continue;
            }
            if must {
                pair.pushes("Selection", &format!("SELECT id FROM {rows} WHERE {predicate}"))
                    .await;
            } else {
                // An error is a valid outcome, if both connections get it.
                drop(
                    pair.agree(&format!("SELECT id FROM {from} WHERE {predicate}"), Params::Empty)
                        .await,
                );
            }
        }
        reductions(pair, b, &rows, &index).await;
        parameters(pair, &rows, rng).await;
    }
}

async fn reductions(pair: &mut Pair, of: Type, rows: &str, index: &str) {
    for (operator, sql) in [
        ("TableFullScan", "SELECT a, b FROM $"),
        ("StreamAgg", "SELECT COUNT(*), COUNT(b), b FROM $"),
        ("TopN", "SELECT id, b FROM $ ORDER BY b LIMIT 70"),
        ("TopN", "SELECT id FROM $ ORDER BY b DESC, a LIMIT 3, 50"),
        ("HashAgg", "SELECT b, a, COUNT(a) FROM $ GROUP BY b"),
        ("HashAgg", "SELECT a, b, COUNT(*) FROM $ GROUP BY b, a"),
        ("", "SELECT MIN(b), MAX(b), COUNT(*) FROM $"),
        ("", "SELECT MIN(b), MAX(b) FROM $ WHERE id % 5 > 2 GROUP BY a"),
        ("", "SELECT SUM(b), AVG(b), AVG(b) * 1000000 FROM $"),
        (
            "",
            "SELECT SUM(b), AVG(b) * 1000000 FROM $ WHERE id % 4 > 1 GROUP BY a",
        ),
        ("", "SELECT SUM(b * 2), COUNT(b + a) FROM $"),
    ] {
        match operator.is_empty() || of.plain.is_empty() {
            true => drop(pair.agree(&sql.replace('$', rows), Params::Empty).await),
            false => drop(pair.pushes(operator, &sql.replace('$', rows)).await),
        }
        drop(pair.agree(&sql.replace('$', index), Params::Empty).await);
    }
    if of.values == INTEGERS || of.sql == MONEY.sql {
        pair.pushes(
            "StreamAgg",
            &format!("SELECT SUM(b), AVG(b), MIN(b), MAX(b) FROM {rows}"),
        )
        .await;
    }
}

/// Compares predicates with parameters of every protocol type, which are converted at execution time.
async fn parameters(pair: &mut Pair, rows: &str, rng: &mut StdRng) {
    let texts = [
        "7",
        "7.5",
        "19.99",
        "7x",
        "a ",
        "2020-02-29",
        "2021-10-31 02:30:00",
        "12:00:00",
    ];
    let values = texts.into_iter().map(Value::from).chain([
        Value::NULL,
        Value::Int(-1),
        Value::Int(20),
        Value::UInt(u64::MAX),
        Value::Double(7.0),
        Value::Double(19.99),
        Value::Double(9_007_199_254_740_992.0),
        Value::Float(0.1),
        Value::Bytes(vec![0xff]),
        Value::Date(2021, 10, 31, 3, 0, 0, 0),
        Value::Time(true, 0, 0, 0, 0, 500_000),
    ]);
    for value in values {
        for predicate in ["b = ?", "b < ?", "? <= b", "b NOT IN (?, NULL) IS FALSE"] {
            if rng.random_ratio(1, by_tier(12, 1)) {
                let sql = format!("SELECT id FROM {rows} WHERE {predicate}");
                drop(pair.agree(&sql, Params::Positional(vec![value.clone()])).await);
            }
        }
    }
}

/// Compares each type with itself, and the `mixed` pairs of types.
async fn compare_all(types: &[Type], mixed: &[(Type, Type)]) {
    within(3000, "the comparisons", async {
        let mut pair = Pair::start(&[]).await;
        let mut rng = StdRng::seed_from_u64(seed());
        let all = types.iter().map(|of| (*of, *of)).chain(mixed.iter().copied());
        for (number, types) in all.enumerate() {
            println!("t{number}: a {}, b {}", types.0.sql, types.1.sql);
            compare(&mut pair, &format!("t{number}"), types, &mut rng).await;
        }
        // The node evaluates a request that the store rejects, which would make the comparison meaningless.
        let node = &pair.cluster.nodes[0];
        let fallbacks = node.metric("ilmenite_tikv_coprocessor_fallbacks_total").await;
        assert_eq!(fallbacks, 0.0, "{}", node.log());
        assert!(pair.coprocessor_requests().await > 0.0);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_on_integers_agree_with_local_evaluation() {
    let types = [
        SIGNED,
        UNSIGNED,
        INT,
        ty("INT UNSIGNED", INTEGERS, "7"),
        ty("TINYINT", INTEGERS, "255"),
        ty("YEAR", "0|1901|70|69|2020|2155", "20"),
        ty("BIT(64)", "0|1|7|55|18446744073709551615", "7"),
    ];
    compare_all(&types, &[(SIGNED, UNSIGNED), (UNSIGNED, INT)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_on_fractions_agree_with_local_evaluation() {
    let types = [
        MONEY,
        WIDE,
        FLOAT,
        DOUBLE,
        ty("FLOAT(7,2)", DOUBLES, ""),
        ty("DOUBLE(12,2)", DOUBLES, ""),
    ];
    compare_all(&types, &[(MONEY, WIDE), (FLOAT, DOUBLE), (INT, MONEY)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_on_strings_agree_with_local_evaluation() {
    let types = [
        VARCHAR,
        GENERAL,
        BINARY,
        ty("CHAR(5) COLLATE utf8mb4_bin", TEXTS, "'a '"),
        ty("TEXT COLLATE utf8mb4_0900_bin", TEXTS, "'a '"),
        ty("BINARY(2)", BYTES, "'a'"),
        ty("VARCHAR(5) COLLATE utf8mb4_unicode_ci", TEXTS, ""),
        ty("VARCHAR(5) COLLATE utf8mb4_0900_ai_ci", TEXTS, ""),
        ty("VARCHAR(5) COLLATE utf8mb3_bin", TEXTS, ""),
        ty("VARCHAR(5) COLLATE latin1_bin", TEXTS, ""),
        ty("VARCHAR(5) COLLATE latin1_swedish_ci", TEXTS, ""),
    ];
    compare_all(&types, &[(VARCHAR, BINARY), (VARCHAR, GENERAL)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_on_times_and_other_types_agree_with_local_evaluation() {
    let types = [
        DATE,
        DATETIME,
        TIMESTAMP,
        ty("TIME(6)", TIMES, "'12:00:00'"),
        ty("ENUM('b', 'a', '', '1', 'C')", MEMBERS, "2"),
        ty("SET('b', 'a', '1', 'C')", MEMBERS, ""),
        ty("JSON", "'1'|'1.0'|'null'|'\"a\"'|'[7]'", ""),
    ];
    compare_all(&types, &[(DATE, DATETIME), (DATETIME, TIMESTAMP)]).await;
}
