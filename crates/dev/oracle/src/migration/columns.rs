//! Generates columns with the values that a conversion is most likely to change.

use crate::generator::{CLASSES, Dialect, Type};
use crate::rng::OracleRng;

const COLLATIONS: &[&str] = &[
    "utf8mb4_0900_ai_ci",
    "utf8mb4_general_ci",
    "utf8mb4_bin",
    "utf8mb4_unicode_ci",
    "utf8mb4_0900_as_cs",
    "utf8mb4_0900_bin",
    "utf8_general_ci",
    "latin1_swedish_ci",
    "latin1_german1_ci",
    "latin1_german2_ci",
    "latin1_danish_ci",
    "latin1_bin",
    "gbk_chinese_ci",
    "gbk_bin",
    "ascii_general_ci",
];

// The lists of values are separated by `|`.
const STRINGS: &str = "'a'|'A'|'a '|''|'ä'|'ae'|'Ä'|'å'|'ü'|'y'|'z'|'ß'|'ss'|'€'|'中'|'啊'|'😀'|'a\\\\b'|'a''b'|\
    'NULL'|'\\\\N'|x'610062'|x'0d0a09'";
pub(super) const UNMAPPED_GBK: &str = "x'a140'|x'aaa1'|x'fe50'";
const FLOATS: &str = "-0e0|0.1|1.14|16777217|1.2345678|3.4028234e38|1.17549435e-38|1e-45|-7.0385307e-26";
const DOUBLES: &str = "-0e0|0.1e0 + 0.2e0|1.7976931348623157e308|5e-324|9007199254740993|1e23|-1e0 / 3";
const PRICES: &str = "1.14|1.36|-0.07|3.47|1.57|2.72|0.005|-0.001|9999.99|19.9";
const DATES: &str =
    "'0000-00-00'|'2020-00-00'|'2021-02-31'|'0001-01-01'|'9999-12-31 23:59:59.499999'|'1582-10-10'";
const TIMESTAMPS: &str = "'0000-00-00'|'2020-01-01 03:00:00.25'|'2020-06-30 23:30:00'|'2021-10-31 02:30:00'|\
    FROM_UNIXTIME(1)|FROM_UNIXTIME(2147483647)";
const DOCUMENTS: &str = "JSON_OBJECT('a', 19.90)|JSON_OBJECT('a', 2.123456789012345678)|\
    JSON_ARRAY(DATE '2020-01-02', 1.50)|JSON_ARRAY(TIME '-10:11:12.5')|\
    JSON_OBJECT('a', TIMESTAMP '2020-01-02 03:04:05')|JSON_ARRAY(x'00ff')|JSON_ARRAY(CAST(5 AS UNSIGNED))|\
    JSON_ARRAY(-0e0, 1e0)|JSON_OBJECT('a', JSON_ARRAY(0.10), '😀', '')|'null'|'[1e300, 0.1]'|\
    '{\"a\": -9223372036854775808}'|JSON_ARRAY(REPEAT('x', 300), 1.0)";
const UUIDS: &str = "'ffffffff-0000-1000-8000-000000000001'|'00000000-0000-4000-8000-FF0000000000'|\
    '0190A0B0C0D070008000000000000000'|'00000000-0000-0000-0000-000000000000'|x'112233445566778899aabbccddee0000'";
/// The types that only MariaDB has, or that mean something else there.
const MARIADB_TYPES: &[(&str, &str)] = &[
    ("UUID", UUIDS),
    ("INET4", "'9.0.0.0'|'10.0.0.1'|'255.255.255.255'|'0.0.0.0'"),
    (
        "INET6",
        "'::'|'1::'|'::ffff:1.2.3.4'|'1:0:2:3:4:5:6:7'|'::1.2.3.4'|'FE80::1'",
    ),
    ("JSON", DOCUMENTS),
    ("POINT", "POINT(1, 2)|ST_GeomFromText('POINT(13.4 52.5)', 4326)"),
    ("TEXT COMPRESSED", STRINGS),
];
const MARIADB_COLLATIONS: &[&str] = &[
    "utf8mb4_uca1400_ai_ci",
    "utf8mb4_uca1400_as_cs",
    "utf8mb4_uca1400_nopad_as_ci",
    "utf8mb3_uca1400_ai_ci",
    "utf8mb4_nopad_bin",
];

const EDGE_TYPES: &[(&str, &str)] = &[
    ("FLOAT", FLOATS),
    ("DOUBLE", DOUBLES),
    ("DOUBLE(8,2)", PRICES),
    ("FLOAT(7,3)", PRICES),
    (
        "DECIMAL(65,30)",
        "-0.0|1e-30|-99999999999999999999999999999999999.999999999999999999999999999999",
    ),
    ("INT(6) UNSIGNED ZEROFILL", "0|42|4294967295"),
    ("BIT(64)", "0|48|18446744073709551615|9223372036854775808"),
    ("BIT(9)", "0|92|511"),
    ("DATE", DATES),
    ("DATETIME(6)", DATES),
    ("TIMESTAMP", TIMESTAMPS),
    ("TIMESTAMP(2)", TIMESTAMPS),
    (
        "TIME(3)",
        "'-00:00:00.001'|'-838:59:59'|'-01:00:00.5'|'100:00:00'",
    ),
    ("JSON", DOCUMENTS),
    ("JSON", DOCUMENTS),
    ("ENUM('a','','2','1')", "'missing'|''|'a'|'1'|3"),
    ("ENUM('yes','no')", "'missing'|'yes'|'NO'"),
    ("ENUM('ä','😀','a''b') CHARACTER SET utf8mb4", "1|2|3"),
    ("SET('','a','b')", "0|1|2|3|7"),
    ("BINARY(4)", "''|x'00'|x'ff20'|x'5c27'"),
    ("MEDIUMBLOB", "''|x'c328'|REPEAT(x'00ff', 200)"),
    (
        "GEOMETRY",
        "POINT(0.1, -0e0)|ST_GeomFromText('LINESTRING(0 0,1 1e-7)')",
    ),
];

#[derive(Clone)]
pub(super) struct Column {
    pub name: String,
    pub sql_type: String,
    attributes: String,
    values: Vec<String>,
}

pub(super) fn any_collation(rng: &mut OracleRng, source: Dialect) -> &'static str {
    let collations = if source == Dialect::MariaDb && rng.percent(50) {
        MARIADB_COLLATIONS
    } else {
        COLLATIONS
    };
    rng.pick::<&str>(collations)
}

/// Returns the clause that selects a collation and its character set.
pub(super) fn collate(collation: &str) -> String {
    let charset = collation.split('_').next().unwrap_or_default();
    format!("CHARACTER SET {charset} COLLATE {collation}")
}

impl Column {
    pub(super) fn new(name: &str, sql_type: &str, attributes: &str, values: &str) -> Column {
        Column {
            name: name.into(),
            sql_type: sql_type.into(),
            attributes: attributes.into(),
            values: values.split('|').map(String::from).collect(),
        }
    }

    pub(super) fn string(rng: &mut OracleRng, source: Dialect, name: &str, sql_type: &str) -> Column {
        let collation = any_collation(rng, source);
        // These bytes have no Unicode character, or one that decoders disagree about. Most gbk columns lack
        // them, because a column that `--check` refuses does not test its collation.
        let unmapped = match collation.split('_').next() {
            Some("gbk") if rng.percent(10) => UNMAPPED_GBK,
            Some("gbk") => "x'815c'",
            Some("latin1") => "x'81'|x'9d'|x'ff'",
            _ => "",
        };
        let values = format!("{STRINGS}|{unmapped}");
        let sql_type = format!("{sql_type} {}", collate(collation));
        Column::new(name, &sql_type, "NOT NULL", values.trim_end_matches('|'))
    }

    pub(super) fn random(rng: &mut OracleRng, source: Dialect, name: &str) -> Column {
        let mut column = match rng.below(12) {
            0..=2 if source == Dialect::MariaDb => {
                let (sql_type, values) = rng.pick(MARIADB_TYPES);
                Column::new(name, sql_type, "", values)
            }
            0..=5 => {
                let (sql_type, values) = rng.pick(EDGE_TYPES);
                Column::new(name, sql_type, "", values)
            }
            6 | 7 => {
                let sql_type = *rng.pick(&["VARCHAR(12)", "CHAR(4)", "TEXT"]);
                Column::string(rng, source, name, sql_type)
            }
            8 => Column::new(name, "VARCHAR(12)", "", STRINGS),
            _ => {
                let general = Type::any(rng, CLASSES, Dialect::MySql);
                let values: Vec<String> = (0..8).map(|_| general.any_value(rng)).collect();
                Column::new(name, &general.sql, "", &values.join("|"))
            }
        };
        column.attributes = match rng.below(20) {
            0..=2 => "NOT NULL".into(),
            3..=5 => format!("NULL DEFAULT {}", column.value(rng)),
            6 => "NULL INVISIBLE".into(),
            7..=10 if column.sql_type == "TIMESTAMP" => "NULL DEFAULT NOW() ON UPDATE NOW()".into(),
            _ => "NULL".into(),
        };
        if column.attributes.starts_with("NULL") {
            column.values.extend(["NULL".into(), "DEFAULT".into()]);
        }
        column
    }

    /// Returns a nullable column with the same type and values, for a foreign key.
    pub(super) fn reference(&self) -> Column {
        Column {
            name: "parent".into(),
            attributes: "NULL".into(),
            ..self.clone()
        }
    }

    pub(super) fn definition(&self) -> String {
        format!("{} {} {}", self.name, self.sql_type, self.attributes)
    }

    pub(super) fn value(&self, rng: &mut OracleRng) -> String {
        rng.pick(&self.values).clone()
    }

    /// Returns the definition of a generated column that reads this one.
    pub(super) fn generated(&self, rng: &mut OracleRng) -> String {
        let name = &self.name;
        let expression = match self.sql_type.split(['(', ' ']).next() {
            Some("TIMESTAMP") => format!("DATE AS (DATE({name}))"),
            Some("JSON") => format!("VARCHAR(20) AS (JSON_TYPE(JSON_EXTRACT({name}, '$.a')))"),
            Some("DOUBLE" | "FLOAT") => format!("DOUBLE AS ({name} / 4)"),
            Some("VARCHAR" | "TEXT") => format!("INT AS ({name} = 'A')"),
            Some("INT") => format!("DECIMAL(30,12) AS ({name} / 7)"),
            _ => format!("INT AS (IF({name} IS NULL, 'Paid', 'Open') = 'open')"),
        };
        format!("g_{name} {expression} {}", rng.pick(&["STORED", "VIRTUAL"]))
    }
}
