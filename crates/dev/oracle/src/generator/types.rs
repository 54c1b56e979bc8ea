//! Generates column types and their boundary values.

use super::Dialect;
use crate::rng::OracleRng;
use crate::tree::Tree;

/// A group of column types that functions and comparisons treat alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SqlTypeClass {
    Int,
    Decimal,
    Double,
    Text,
    Binary,
    Date,
    Datetime,
    Time,
    Year,
    Bit,
    Enum,
    Set,
    Json,
}

pub(crate) const CLASSES: &[SqlTypeClass] = &[
    SqlTypeClass::Int,
    SqlTypeClass::Decimal,
    SqlTypeClass::Double,
    SqlTypeClass::Text,
    SqlTypeClass::Binary,
    SqlTypeClass::Date,
    SqlTypeClass::Datetime,
    SqlTypeClass::Time,
    SqlTypeClass::Year,
    SqlTypeClass::Bit,
    SqlTypeClass::Enum,
    SqlTypeClass::Set,
    SqlTypeClass::Json,
];

#[derive(Debug, Clone)]
pub(crate) struct Type {
    pub(crate) class: SqlTypeClass,
    /// The type as written in CREATE TABLE.
    pub(crate) sql: String,
    /// Whether an index on this type requires a prefix length.
    pub(crate) is_long: bool,
    /// The maximum prefix length to use in an index on this type. Zero if prefixes are not allowed.
    pub(crate) chars: usize,
    /// Sample literals, most of which fit the type.
    values: Vec<String>,
}

const INTEGERS: &[(&str, i128, i128)] = &[
    ("TINYINT", -128, 127),
    ("SMALLINT", -32768, 32767),
    ("MEDIUMINT", -8_388_608, 8_388_607),
    ("INT", -2_147_483_648, 2_147_483_647),
    ("BIGINT", i64::MIN as i128, i64::MAX as i128),
    ("TINYINT UNSIGNED", 0, 255),
    ("INT UNSIGNED", 0, 4_294_967_295),
    ("BIGINT UNSIGNED", 0, u64::MAX as i128),
];

const INTS: &[i128] = &[
    0,
    1,
    2,
    3,
    4,
    7,
    10,
    12,
    99,
    2020,
    -1,
    -2,
    -10,
    127,
    -128,
    128,
    255,
    256,
    32767,
    -32768,
    65535,
    8_388_607,
    20_200_101,
    2_147_483_647,
    -2_147_483_648,
    4_294_967_295,
    9_007_199_254_740_992,
    9_007_199_254_740_993,
    9_223_372_036_854_775_807,
    -9_223_372_036_854_775_808,
    9_223_372_036_854_775_808,
    18_446_744_073_709_551_615,
];

const DECIMALS: &[&str] = &[
    "0", "0.0", "1", "1.0", "1.5", "2.5", "-0.5", "0.05", "-1.25", "2.50", "3.99", "99.99", "-99.99", "10",
    "0.001",
];

const DOUBLES: &[&str] = &[
    "0e0",
    "1e0",
    "1.5e0",
    "-2.5e0",
    "0.1e0",
    "1e10",
    "1e-5",
    "3e0",
    "255e0",
    "-1e0",
    "123456.789e0",
    "1e17",
];

pub(super) const TEXTS: &[&str] = &[
    "",
    "a",
    "A",
    "b",
    "B",
    "ab",
    "a b",
    "aB",
    "abc",
    "a ",
    " a",
    "á",
    "ä",
    "b ",
    "c",
    "0",
    "1",
    "01",
    "1.0",
    "1.5",
    "-1",
    "1e1",
    "1a",
    "2",
    "10",
    "x",
    "%",
    "_",
    "a%",
    "a_c",
    "a,b",
    "a\\tb",
    "a\\nb",
    "a\\\\b",
    "a''b",
    "ss",
    "ß",
    "и",
    "й",
    "日本",
    "😀",
    "2020-01-01",
    "2020-01-01 10:11:12",
    "10:11:12",
    "null",
    "aaaaaaaaaaaaaaa",
    "Dear Sir",
    "o",
];

const BINARIES: &[&str] = &[
    "''", "'a'", "'A'", "x'00'", "x'6100'", "x'ff'", "x'c3a1'", "'1'", "'ab'", "'a '",
];

const DATES: &[&str] = &[
    "1970-01-01",
    "1999-12-31",
    "2000-02-29",
    "2020-01-01",
    "2020-01-31",
    "2024-12-30",
    "1000-01-01",
    "9999-12-31",
    "2021-03-28",
];

const TIMES: &[&str] = &[
    "00:00:00",
    "-00:00:01",
    "10:11:12",
    "23:59:59",
    "24:00:00",
    "838:59:59",
    "-838:59:59",
    "00:00:00.5",
    "10:11:12.999999",
    "01:02:03.456",
];

const DATETIMES: &[&str] = &[
    "1970-01-02 00:00:01",
    "2000-02-29 23:59:59",
    "2020-01-01 00:00:00",
    "2020-01-01 10:11:12",
    // In Europe/Berlin, the first of these times is skipped by a daylight saving transition, and the second
    // occurs twice.
    "2021-03-28 02:30:00",
    "2021-10-31 02:30:00",
    "2037-12-31 23:59:59",
    "2020-01-01 10:11:12.5",
    "2020-12-31 23:59:59.999999",
    "2020-01-31 01:02:03.456",
];

pub(super) const DOCUMENTS: &[&str] = &[
    "1",
    "1.0",
    "-1",
    "null",
    "true",
    "false",
    "\"a\"",
    "\"A\"",
    "\"1\"",
    "\"\"",
    "[]",
    "{}",
    "[1, 2]",
    "[1, [2, null]]",
    "{\"a\": 1}",
    "{\"a\": null, \"b\": [1, 2]}",
    "{\"b\": \"x\", \"a\": {\"c\": true}}",
    "18446744073709551615",
    "1.5",
];

fn quoted(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| format!("'{text}'")).collect()
}

/// The collations that MariaDB also supports.
const COLLATIONS: &[&str] = &[
    "utf8mb4_bin",
    "utf8mb4_general_ci",
    "utf8mb4_unicode_ci",
    "latin1_swedish_ci",
    "latin1_bin",
    "ascii_bin",
];

impl Type {
    fn new(class: SqlTypeClass, sql: impl Into<String>, values: Vec<String>) -> Type {
        Type {
            class,
            sql: sql.into(),
            is_long: false,
            chars: 0,
            values,
        }
    }

    pub(crate) fn any(chance: &mut OracleRng, classes: &[SqlTypeClass], dialect: Dialect) -> Type {
        let class = *chance.pick(classes);
        match class {
            SqlTypeClass::Int => {
                let (name, least, most) = *chance.pick(INTEGERS);
                let fitting = INTS.iter().filter(|n| (least..=most).contains(*n));
                Type::new(class, name, fitting.map(ToString::to_string).collect())
            }
            SqlTypeClass::Decimal => {
                let sql = *chance.pick(&["DECIMAL(4,2)", "DECIMAL(10,0)", "DECIMAL(20,5)", "DECIMAL(65,30)"]);
                Type::new(class, sql, DECIMALS.iter().map(ToString::to_string).collect())
            }
            SqlTypeClass::Double => {
                let sql = *chance.pick(&[
                    "DOUBLE",
                    "DOUBLE",
                    "DOUBLE",
                    "FLOAT",
                    "FLOAT(9,2)",
                    "DOUBLE(12,2)",
                ]);
                Type::new(class, sql, DOUBLES.iter().map(ToString::to_string).collect())
            }
            SqlTypeClass::Text => Type::text(chance),
            SqlTypeClass::Binary => {
                let sql = *chance.pick(&["VARBINARY(10)", "BINARY(3)", "BLOB", "VARBINARY(300)"]);
                let mut ty = Type::new(class, sql, BINARIES.iter().map(ToString::to_string).collect());
                (ty.is_long, ty.chars) = (sql == "BLOB", 3);
                ty
            }
            SqlTypeClass::Date => Type::new(class, "DATE", quoted(DATES)),
            SqlTypeClass::Datetime => {
                let name = *chance.pick(&["DATETIME", "DATETIME", "TIMESTAMP"]);
                let fraction = *chance.pick(&["", "", "(3)", "(6)"]);
                let mut values = quoted(DATETIMES);
                // Use times in the repeated daylight saving hour only when comparing Ilmenite with itself,
                // because MySQL's results for them depend on the plan.
                if dialect == Dialect::Ilmenite && name == "TIMESTAMP" {
                    values.splice(
                        2..2,
                        quoted(&["2021-10-31 02:15:00+01:00", "2021-10-31 02:45:00+02:00"]),
                    );
                }
                Type::new(class, format!("{name}{fraction}"), values)
            }
            SqlTypeClass::Time => {
                let sql = *chance.pick(&["TIME", "TIME", "TIME(1)", "TIME(6)"]);
                Type::new(class, sql, quoted(TIMES))
            }
            SqlTypeClass::Year => {
                let years = ["1901", "1970", "2000", "2002", "2020", "2155", "0"];
                Type::new(class, "YEAR", years.iter().map(ToString::to_string).collect())
            }
            SqlTypeClass::Bit => {
                let (sql, bits) = *chance.pick(&[("BIT", 1), ("BIT(8)", 8), ("BIT(64)", 64)]);
                let values: &[u64] = if bits == 1 { &[0, 1] } else { &[0, 1, 2, 97, 255] };
                Type::new(class, sql, values.iter().map(|n| format!("b'{n:b}'")).collect())
            }
            SqlTypeClass::Enum => {
                let members = "'b','a','','1','C','x y'";
                Type::new(
                    class,
                    format!("ENUM({members})"),
                    quoted(&["b", "a", "", "1", "C", "x y"]),
                )
            }
            SqlTypeClass::Set => Type::new(
                class,
                "SET('b','a','1','C')",
                quoted(&["b", "a", "", "1", "a,b", "C,a", "b,a,1,C"]),
            ),
            SqlTypeClass::Json => Type::new(class, "JSON", quoted(DOCUMENTS)),
        }
    }

    fn text(chance: &mut OracleRng) -> Type {
        let sql = *chance.pick(&[
            "VARCHAR(20)",
            "VARCHAR(20)",
            "CHAR(6)",
            "TEXT",
            "VARCHAR(255)",
            "TINYTEXT",
        ]);
        let collation = *chance.pick_early(COLLATIONS);
        let is_unicode = collation.starts_with("utf8");
        let longest = if sql == "CHAR(6)" { 6 } else { 20 };
        let fitting = TEXTS
            .iter()
            .filter(|text| (is_unicode || text.is_ascii()) && text.chars().count() <= longest);
        let fitting: Vec<&str> = fitting.copied().collect();
        let set = collation.split('_').next().unwrap_or_default();
        let sql_type = format!("{sql} CHARACTER SET {set} COLLATE {collation}");
        let mut ty = Type::new(SqlTypeClass::Text, sql_type, quoted(&fitting));
        (ty.is_long, ty.chars) = (sql.contains("TEXT"), 6);
        ty
    }

    /// Picks a sample value uniformly, because key columns need distinct values.
    pub(crate) fn any_value(&self, chance: &mut OracleRng) -> String {
        chance.pick(&self.values).clone()
    }

    pub(crate) fn value(&self, chance: &mut OracleRng) -> String {
        chance.pick_early(&self.values).clone()
    }
}

/// Generates a literal of the given type class.
pub(crate) fn literal(chance: &mut OracleRng, class: SqlTypeClass) -> Tree {
    Tree::leaf(bare_literal(chance, class))
}

fn bare_literal(chance: &mut OracleRng, class: SqlTypeClass) -> Tree {
    let pick = |chance: &mut OracleRng, of: &[&str]| chance.pick_early(of).to_string();
    match class {
        SqlTypeClass::Int | SqlTypeClass::Bit | SqlTypeClass::Year => {
            let number = *chance.pick_early(INTS);
            // A negative number cannot become a parameter, because its minus sign is parsed as an operator.
            match number < 0 {
                true => Tree::text(format!("({number})")),
                false => Tree::Literal(number.to_string()),
            }
        }
        SqlTypeClass::Decimal => Tree::text(format!("({})", pick(chance, DECIMALS))),
        SqlTypeClass::Double => Tree::text(format!("({})", pick(chance, DOUBLES))),
        SqlTypeClass::Text | SqlTypeClass::Enum | SqlTypeClass::Set => {
            Tree::Literal(format!("'{}'", pick(chance, TEXTS)))
        }
        SqlTypeClass::Binary => Tree::text(pick(chance, BINARIES)),
        SqlTypeClass::Date if chance.percent(50) => Tree::text(format!("DATE'{}'", pick(chance, DATES))),
        SqlTypeClass::Date => Tree::Literal(format!("'{}'", pick(chance, DATES))),
        SqlTypeClass::Datetime if chance.percent(50) => {
            Tree::text(format!("TIMESTAMP'{}'", pick(chance, DATETIMES)))
        }
        SqlTypeClass::Datetime => Tree::Literal(format!("'{}'", pick(chance, DATETIMES))),
        SqlTypeClass::Time if chance.percent(50) => Tree::text(format!("TIME'{}'", pick(chance, TIMES))),
        SqlTypeClass::Time => Tree::Literal(format!("'{}'", pick(chance, TIMES))),
        SqlTypeClass::Json => Tree::text(format!("CAST('{}' AS JSON)", pick(chance, DOCUMENTS))),
    }
}
