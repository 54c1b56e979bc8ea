//! Compares every supported function and operator with the order of Ilmenite's own values.

use std::cmp::Ordering;

use ilmenite_coprocessor::{Aggregate, Comparison, Expr, Operator, Output, SortKey};
use ilmenite_testkit::by_tier;
use ilmenite_types::{Collation, Datum, Decimal, FieldType, TypeCode};

use super::fixture::{Fixture, Rows, Table, all_rows, assert_same, bigint, edge_values, text, unsigned};

fn column(at: usize) -> Box<Expr> {
    Box::new(Expr::Column(at))
}

fn constant(value: Datum) -> Box<Expr> {
    Box::new(Expr::Constant(value))
}

/// Returns the value as a constant is written: ENUM, SET and BIT values as numbers.
fn literal(value: &Datum) -> Datum {
    match value {
        Datum::Enum(n) | Datum::Set(n) | Datum::Bit(n) => Datum::UInt(*n),
        other => other.clone(),
    }
}

fn order(table: &Table, at: usize, a: &Datum, b: &Datum) -> Ordering {
    literal(a).compare_same_type(&literal(b), table.columns[at].field_type.collation)
}

/// Asserts that a condition is true and false for the expected rows. It is NULL for the others.
async fn check(f: &Fixture, table: &Table, condition: Expr, expected: impl Fn(&[Datum]) -> Option<bool>) {
    // Sums of distinct powers of two identify the rows, so one request can return all three sets.
    let of = |condition: Expr| {
        let weighted = Expr::Arithmetic(
            Operator::Multiply,
            Box::new(condition),
            column(table.columns.len() - 1),
        );
        Aggregate::Sum(weighted)
    };
    let aggregates = vec![of(condition.clone()), of(Expr::Not(Box::new(condition.clone())))];
    let dag = table.dag(
        Vec::new(),
        Output::Groups {
            aggregates,
            keys: Vec::new(),
        },
    );
    let found = f.query(&dag, vec![table.range()]).await;
    for (at, truth) in [true, false].into_iter().enumerate() {
        let sum = |row: &Vec<Datum>| match &row[at] {
            Datum::Decimal(sum) => sum.to_i64().unwrap(),
            _ => 0,
        };
        let rows = table
            .rows
            .iter()
            .enumerate()
            .filter(|(_, row)| expected(row) == Some(truth));
        let wanted: i64 = rows.map(|(n, _)| 1 << n).sum();
        assert_eq!(
            found.iter().map(sum).sum::<i64>(),
            wanted,
            "{condition:?} is {truth}"
        );
    }
}

/// Returns a table for `check`: its last column is two to the power of the row's position.
fn weighted(table: Table) -> Table {
    let types = table.columns.iter().map(|column| column.field_type.clone());
    let types = types.chain([FieldType::new(TypeCode::Long)]).collect();
    let mut rows = table.rows;
    rows.iter_mut()
        .enumerate()
        .for_each(|(n, row)| row.push(Datum::Int(1 << n)));
    Table::new(table.id, types, &[], rows)
}

#[tokio::test(flavor = "multi_thread")]
async fn comparisons_agree_for_the_edge_values_of_all_types() {
    let (f, table) = (Fixture::start().await, weighted(Table::of_all_types(101, 13)));
    f.load(&table, 1).await;
    let source = table.dag(Vec::new(), all_rows([0])).source;
    let mut unsupported = Vec::new();
    for (at, (ty, mut values)) in (1..).zip(edge_values()) {
        check(&f, &table, Expr::IsNull(column(at)), |row| {
            Some(row[at].is_null())
        })
        .await;
        if !source.supports_key(at) {
            unsupported.push(ty.collation.name());
            continue;
        }
        values.push(Datum::Null);
        if ty.is_integer() || ty.tp == TypeCode::NewDecimal {
            values.extend([Datum::Int(-1), Datum::UInt(u64::MAX)]);
        }
        for value in &values {
            use Comparison::*;
            for comparison in [Lt, Le, Gt, Ge, Eq, Ne, NullEq] {
                let condition = Expr::Compare(comparison, column(at), constant(literal(value)));
                check(&f, &table, condition, |row| {
                    let order = order(&table, at, &row[at], value);
                    let truth = match comparison {
                        NullEq => return Some(order.is_eq()),
                        Lt => order.is_lt(),
                        Le => order.is_le(),
                        Gt => order.is_gt(),
                        Ge => order.is_ge(),
                        Eq => order.is_eq(),
                        Ne => order.is_ne(),
                    };
                    (!row[at].is_null() && !value.is_null()).then_some(truth)
                })
                .await;
            }
        }
        for list in values.windows(2).chain(values.chunks(1)).chain([&values[..]]) {
            let condition = Expr::In(column(at), list.iter().map(literal).collect());
            check(&f, &table, condition, |row| {
                let found = list
                    .iter()
                    .any(|value| order(&table, at, &row[at], value).is_eq());
                (!row[at].is_null() && (found || !list.contains(&Datum::Null))).then_some(found)
            })
            .await;
        }
    }
    // The first is JSON. TiKV would compare the UTF-8 bytes of `latin1_bin`, which sort differently.
    assert_eq!(
        unsupported,
        ["binary", "latin1_swedish_ci", "latin1_bin", "utf8mb4_0900_ai_ci"]
    );
    // Signed with unsigned, FLOAT with DOUBLE, decimals of different scales, and DATE with DATETIME.
    for (a, b) in [(3, 4), (4, 1), (6, 7), (8, 11), (12, 13)] {
        check(
            &f,
            &table,
            Expr::Compare(Comparison::Lt, column(a), column(b)),
            |row| {
                (!row[a].is_null() && !row[b].is_null()).then(|| order(&table, a, &row[a], &row[b]).is_lt())
            },
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logic_and_arithmetic_agree_and_cannot_overflow() {
    let values = [
        None,
        Some(0),
        Some(-7),
        Some(i32::MIN.into()),
        Some(i32::MAX.into()),
    ];
    let row = |n: usize| {
        let operands = [values[n % 5], values[n / 5]].map(|value| value.map_or(Datum::Null, Datum::Int));
        [
            vec![Datum::Int(n as i64)],
            operands.to_vec(),
            vec![Datum::UInt(n as u64)],
        ]
        .concat()
    };
    let int = FieldType::new(TypeCode::Long);
    let types = vec![bigint(), int.clone(), int, unsigned(TypeCode::Long)];
    let table = weighted(Table::new(102, types, &[], (0..25).map(row).collect()));
    let f = Fixture::start().await;
    f.load(&table, 2).await;
    let number = |value: &Datum| if let Datum::Int(n) = value { Some(*n) } else { None };
    let truths = |row: &[Datum]| (number(&row[1]).map(|n| n != 0), number(&row[2]).map(|n| n != 0));
    let decided_by = |row: &[Datum], decisive: bool| match truths(row) {
        (a, b) if a == Some(decisive) || b == Some(decisive) => Some(decisive),
        (a, b) => a.and(b),
    };
    check(&f, &table, Expr::And(column(1), column(2)), |row| {
        decided_by(row, false)
    })
    .await;
    check(&f, &table, Expr::Or(column(1), column(2)), |row| {
        decided_by(row, true)
    })
    .await;
    check(&f, &table, Expr::Xor(column(1), column(2)), |row| {
        Some(truths(row).0? != truths(row).1?)
    })
    .await;
    for operator in [Operator::Plus, Operator::Minus, Operator::Multiply, Operator::Mod] {
        let right = if operator == Operator::Mod {
            constant(Datum::Int(5))
        } else {
            column(2)
        };
        let aggregates = vec![Aggregate::Sum(Expr::Arithmetic(operator, column(1), right))];
        let dag = table.dag(
            Vec::new(),
            Output::Groups {
                aggregates,
                keys: vec![0],
            },
        );
        let mut found = f.query(&dag, vec![table.range()]).await;
        found.sort_by_key(|row| number(&row[1]));
        let result = |row: &[Datum]| match operator {
            Operator::Plus => Some(number(&row[1])? + number(&row[2])?),
            Operator::Minus => Some(number(&row[1])? - number(&row[2])?),
            Operator::Multiply => Some(number(&row[1])? * number(&row[2])?),
            Operator::Mod => Some(number(&row[1])? % 5),
        };
        let expected = |row: &Vec<Datum>| {
            vec![
                result(row).map_or(Datum::Null, |n| Datum::Decimal(n.into())),
                row[0].clone(),
            ]
        };
        assert_same(&found, &table.rows.iter().map(expected).collect(), &operator);
    }
    let source = table.dag(Vec::new(), all_rows([0])).source;
    let supports = |operator, left, right| source.supports_filter(&Expr::Arithmetic(operator, left, right));
    assert!(supports(Operator::Plus, column(3), constant(Datum::Int(1))));
    assert!(!supports(Operator::Minus, column(3), constant(Datum::Int(1))));
    assert!(!supports(Operator::Plus, column(0), constant(Datum::Int(1))));
    assert!(!supports(Operator::Mod, column(0), constant(Datum::Int(-1))));
    assert!(!supports(Operator::Mod, column(0), column(3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn like_matches_characters_or_bytes_by_collation() {
    let texts = ["", "a", "A", "a ", "ä", "aäb", "a%b", "a\\", "abab"];
    let row = |(n, text): (i64, &str)| vec![Datum::Int(n), Datum::text(text), Datum::text(text)];
    let types = vec![
        bigint(),
        text(TypeCode::Varchar, "utf8mb4_bin"),
        text(TypeCode::Blob, "binary"),
    ];
    let table = weighted(Table::new(103, types, &[], (0..).zip(texts).map(row).collect()));
    let f = Fixture::start().await;
    f.load(&table, 1).await;
    let cases: [(&str, &[&str], &[&str]); 9] = [
        ("", &[""], &[""]),
        ("%", &texts, &texts),
        ("a", &["a"], &["a"]),
        ("_", &["a", "A", "ä"], &["a", "A"]),
        ("%__b", &["aäb", "a%b", "abab"], &["aäb", "a%b", "abab"]),
        ("a_b", &["aäb", "a%b"], &["a%b"]),
        ("%\\%%", &["a%b"], &["a%b"]),
        ("a\\", &["a\\"], &["a\\"]),
        ("%ab", &["abab"], &["abab"]),
    ];
    for (pattern, characters, bytes) in cases {
        for (column, matches) in [(1, characters), (2, bytes)] {
            let condition = Expr::Like {
                column,
                pattern: pattern.into(),
                escape: b'\\',
            };
            check(&f, &table, condition, |row| {
                Some(matches.iter().any(|text| row[1] == Datum::text(*text)))
            })
            .await;
        }
    }
}

/// Sorts characters in Ilmenite's order, and asks the store to compare each with its successor.
#[tokio::test(flavor = "multi_thread")]
async fn pushed_collations_order_all_characters_alike() {
    let f = Fixture::start().await;
    for (id, name) in [(104, "utf8mb4_general_ci"), (105, "utf8mb4_unicode_ci")] {
        let collation = Collation::by_name(name).unwrap();
        let codes = (0..0x250).chain((0x250..0x1_0400).step_by(by_tier(41, 1)));
        let mut texts: Vec<String> = codes
            .filter_map(char::from_u32)
            .map(|c| format!("{c}x"))
            .collect();
        let compare = |a: &String, b: &String| collation.compare(a.as_bytes(), b.as_bytes());
        texts.sort_by(compare);
        let row = |(n, pair): (i64, &[String])| {
            let is_less = Datum::Int(compare(&pair[0], &pair[1]).is_lt().into());
            vec![
                Datum::Int(n),
                Datum::text(&pair[0]),
                Datum::text(&pair[1]),
                is_less,
            ]
        };
        let types = vec![
            bigint(),
            text(TypeCode::Varchar, name),
            text(TypeCode::Varchar, name),
            bigint(),
        ];
        let table = Table::new(id, types, &[], (0..).zip(texts.windows(2)).map(row).collect());
        f.load(&table, 1).await;
        let is = |comparison| Box::new(Expr::Compare(comparison, column(1), column(2)));
        let differs = Expr::Or(
            is(Comparison::Gt),
            Box::new(Expr::Xor(is(Comparison::Lt), column(3))),
        );
        let found = f
            .query(&table.dag(vec![differs], all_rows([1, 2])), vec![table.range()])
            .await;
        assert_eq!(found, Rows::new(), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn aggregates_and_top_n_agree_for_all_types() {
    let (f, table) = (Fixture::start().await, Table::of_all_types(106, 40));
    f.load(&table, 1).await;
    let source = table.dag(Vec::new(), all_rows([0])).source;
    let query = async |output| f.query(&table.dag(Vec::new(), output), vec![table.range()]).await;
    for at in 0..table.columns.len() {
        let values = || {
            table
                .rows
                .iter()
                .map(move |row| &row[at])
                .filter(|value| !value.is_null())
        };
        let term = |value: &Datum| match value {
            Datum::Int(n) => Decimal::from(*n),
            Datum::UInt(n) => Decimal::from(*n),
            Datum::Decimal(n) => *n,
            _ => Decimal::from(0i64),
        };
        // Of equal strings, the first one wins.
        let extreme = |wanted| {
            let best = values().reduce(|best, value| {
                if order(&table, at, value, best) == wanted {
                    value
                } else {
                    best
                }
            });
            best.unwrap().clone()
        };
        for aggregate in [
            Aggregate::Count(Expr::Column(at)),
            Aggregate::Sum(Expr::Column(at)),
            Aggregate::Min(at),
            Aggregate::Max(at),
            Aggregate::First(at),
        ] {
            let expected = match aggregate {
                _ if !source.supports_aggregate(&aggregate) => continue,
                Aggregate::Sum(_) => Datum::Decimal(
                    values()
                        .map(term)
                        .reduce(|a, b| a.checked_add(&b).unwrap())
                        .unwrap(),
                ),
                Aggregate::Min(_) => extreme(Ordering::Less),
                Aggregate::Max(_) => extreme(Ordering::Greater),
                Aggregate::First(_) => table.rows[0][at].clone(),
                _ => Datum::Int(values().count() as i64),
            };
            let found = query(Output::Groups {
                aggregates: vec![aggregate.clone()],
                keys: Vec::new(),
            })
            .await;
            assert_same(&found, &vec![vec![expected]], &aggregate);
        }
        if !source.supports_key(at) {
            continue;
        }
        let mut sorted = table.rows.clone();
        sorted.sort_by(|a, b| order(&table, at, &a[at], &b[at]));
        let groups = sorted.chunk_by(|a, b| order(&table, at, &a[at], &b[at]).is_eq());
        // TiKV has one implementation for a single key and another for several.
        for keys in [vec![at], vec![at, at]] {
            let group = |rows: &[Vec<Datum>]| {
                [
                    vec![Datum::Int(rows.len() as i64)],
                    vec![rows[0][at].clone(); keys.len()],
                ]
                .concat()
            };
            let expected = groups.clone().map(group).collect();
            let mut found = query(Output::Groups {
                aggregates: vec![Aggregate::CountRows],
                keys,
            })
            .await;
            found.sort_by(|a, b| order(&table, at, &a[1], &b[1]));
            assert_same(&found, &expected, &("groups of column", at));
        }
        for descending in [false, true] {
            let keys = [at, 0].map(|column| SortKey { column, descending }).to_vec();
            let found = query(Output::TopN {
                columns: (0..table.columns.len()).collect(),
                keys,
                limit: 9,
            })
            .await;
            assert_same(
                &found,
                &sorted[..9].to_vec(),
                &("top-N of column", at, descending),
            );
            sorted.reverse();
        }
    }
}
