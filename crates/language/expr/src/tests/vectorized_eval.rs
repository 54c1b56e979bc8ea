//! Tests that vectorized evaluation gives the same results as row-at-a-time evaluation.

use super::*;
use crate::vectorized::{Batch, GroupedStates, KeyTable, rows_where};
use ilmenite_types::{Column, DateFlags, Decimal, Time};

/// The number of test rows. Each factor is the number of sample values of one column. The factors are
/// pairwise coprime, so cycling through each column's values produces every combination.
const ROWS: usize = 4 * 5 * 7 * 3 * 11;

fn table() -> Table {
    Table::new(&[
        ("i", ty(TypeCode::LongLong)),
        ("n", sized(TypeCode::NewDecimal, 10, 2)),
        ("s", varchar(20, "utf8mb4_bin")),
        ("d", ty(TypeCode::Date)),
        ("u", unsigned(TypeCode::LongLong)),
        ("ci", varchar(20, "utf8mb4_0900_ai_ci")),
        ("f", ty(TypeCode::Double)),
    ])
}

fn rows() -> Vec<Vec<Datum>> {
    let int = |n: i64| Datum::Int(n);
    let decimal = |text: &str| Datum::Decimal(Decimal::parse(text).unwrap());
    let date = |day| Datum::Time(Time::from_date(2024, 2, day, DateFlags::STRICT).unwrap());
    let text = |text: &str| Datum::text(text);
    let values = [
        vec![int(0), int(7), Datum::Null, int(i64::MAX)],
        vec![
            decimal("1.50"),
            decimal("0.00"),
            Datum::Null,
            decimal("-99999999.99"),
            decimal("7.00"),
        ],
        ["abc", "", "Abc ", "b%c", "7", "1.5", "xyz"].map(text).to_vec(),
        vec![date(1), date(29), Datum::Null],
        [0, 1, 7, u64::MAX, 3, 4, 5, 6, 8, 9, 10]
            .map(Datum::UInt)
            .to_vec(),
        vec![text("ABC"), text("abc"), Datum::Null, text("é"), text("e")],
        vec![
            Datum::Double(1.5),
            Datum::Double(-0.0),
            Datum::Null,
            Datum::Double(1e300),
        ],
    ];
    let row = |at: usize| {
        values
            .iter()
            .map(|values| values[at % values.len()].clone())
            .collect()
    };
    (0..ROWS).map(row).collect()
}

const EXPRESSIONS: &[&str] = &[
    "i",
    "i + 1",
    "i * 2 - i",
    "u + i",
    "n * (1 - n)",
    "n * n * n * n * n",
    "n + i",
    "n / 3",
    "i DIV 2",
    "f * 2 + 1",
    "f + n",
    "-i",
    "i = 7",
    "i = u",
    "i < n",
    "n BETWEEN 0 AND 7",
    "i NOT BETWEEN 1 AND 8",
    "n BETWEEN i AND u",
    "n = 1.5",
    "n <> 1.500",
    "7 <= i",
    "f > 1",
    "i <=> NULL",
    "i IS NULL",
    "n IS NOT NULL",
    "s = 'abc'",
    "s = 'Abc'",
    "'abc  ' <> s",
    "s < ci",
    "ci = 'Abc'",
    "ci IN ('abc', 'x')",
    "s IN ('abc', '7', 'xyz', 'q', 'r')",
    "i IN (1, 7, 8, 9, NULL)",
    "i NOT IN (0, 7)",
    "s LIKE 'a%'",
    "s NOT LIKE '%c%'",
    "ci LIKE 'A_c'",
    "d = '2024-02-29'",
    "d >= '2024-02-02' AND d < '2024-03-01'",
    "i = 7 AND (n > 1 OR s = 'abc')",
    "i = 0 OR n IS NULL OR s LIKE 'x%'",
    "NOT (i = 7 AND d IS NULL)",
    "i XOR n",
    "s",
    "s + 0",
    "CASE WHEN i = 7 THEN n WHEN n > 1 THEN n * 2 ELSE 0 END",
    "CASE WHEN i = 7 THEN 'seven' WHEN d IS NULL THEN s END",
    "CASE s WHEN 'abc' THEN 1 ELSE 2.5 END",
    "COALESCE(i, n, 1)",
    "IF(i > 3, ci, s)",
    "YEAR(d)",
    "EXTRACT(DAY FROM d)",
    "d + INTERVAL 1 MONTH",
    "SUBSTRING(s, 1, 2)",
    "SUBSTRING(s, -2)",
    "SUBSTRING(s, 0, 1)",
    "MID(s, 2, 0)",
    "LEFT(s, 1)",
    "LEFT(s, -1)",
    "LOWER(s)",
    "UPPER(ci)",
    "LEFT(UPPER(ci), 1)",
    "CAST(LOWER(s) AS CHAR(4))",
    "CAST(s AS CHAR(2))",
    "ci COLLATE utf8mb4_bin",
    "CONCAT(s, i)",
    "CAST(n AS SIGNED)",
    "ROUND(n, 1)",
];

#[test]
fn vectorized_evaluation_matches_row_evaluation() {
    let rows = rows();
    let batch = Batch::of_rows(rows.clone());
    // Test with all rows selected, and with every third row.
    for step in [1, 3] {
        let named: Vec<u32> = (0..ROWS as u32).step_by(step).collect();
        for text in EXPRESSIONS {
            let expr = build_in(&mut table(), text).unwrap();
            assert!(expr.is_vectorizable(), "{text}");
            let by_row: Result<Vec<Datum>> = named
                .iter()
                .map(|at| expr.eval(&rows[*at as usize], &context()))
                .collect();
            let column = expr.eval_column(&batch, &named, &context());
            let column: Result<Vec<Datum>> = column.map(|c| (0..c.len()).map(|at| c.datum(at)).collect());
            match (by_row, column) {
                (Ok(by_row), Ok(column)) => assert_eq!(by_row, column, "{text}"),
                (Err(by_row), Err(column)) => assert_eq!(by_row, column, "{text}"),
                (by_row, column) => panic!("{text}: {by_row:?} by row, {column:?} in columns"),
            }
            let holds =
                |at: &u32| expr.eval_bool(&rows[*at as usize], &context()).ok().flatten() == Some(true);
            if let Ok(kept) = rows_where(std::slice::from_ref(&expr), &batch, named.clone(), &context()) {
                let expected: Vec<u32> = named.iter().copied().filter(holds).collect();
                assert_eq!(kept, expected, "WHERE {text}");
            }
        }
    }
}

#[test]
fn merged_vectorized_aggregates_match_row_aggregates() {
    let rows = rows();
    let ctx = context();
    let mut of_table = table();
    for text in [
        "COUNT(*)",
        "COUNT(n)",
        "SUM(n)",
        "SUM(i)",
        // Each value fits in 128 bits, but the sum does not.
        "SUM(n * n * 100000000000000000)",
        "SUM(n * n * 1000000000000000)",
        "AVG(n)",
        "AVG(u)",
        "MIN(f)",
        "MIN(s)",
        "MAX(d)",
        "COUNT(DISTINCT s, i)",
        "SUM(DISTINCT n)",
        "GROUP_CONCAT(i ORDER BY u SEPARATOR '-')",
        "BIT_OR(u)",
        "SUM(CASE WHEN i = 7 THEN n ELSE 0 END)",
    ] {
        build_in(&mut of_table, text).unwrap();
        let call = of_table.calls.last().unwrap().clone();
        let mut one_by_one: Vec<AggregateState> = (0..7).map(|_| call.new_state()).collect();
        for (at, row) in rows.iter().enumerate() {
            one_by_one[at % 7].update(&call, row, &ctx).unwrap();
        }
        let mut states = GroupedStates::new(&call);
        for (part, rows) in rows.chunks(500).enumerate() {
            let batch = Batch::of_rows(rows.to_vec());
            let groups: Vec<u32> = (0..rows.len()).map(|at| ((part * 500 + at) % 7) as u32).collect();
            let named: Vec<u32> = (0..rows.len() as u32).collect();
            let mut of_part = GroupedStates::new(&call);
            of_part.update(&call, (&groups, 7), &batch, &named, &ctx).unwrap();
            states
                .merge(&call, of_part, (&[0, 1, 2, 3, 4, 5, 6], 7), &ctx)
                .unwrap();
        }
        let results = states.finish(&call, 7, &ctx).unwrap();
        for (group, state) in one_by_one.into_iter().enumerate() {
            assert_eq!(results.datum(group), state.finish(&call, &ctx).unwrap(), "{text}");
        }
    }
}

#[test]
fn integer_key_numbers_are_stable_for_dense_and_sparse_keys() {
    let ctx = context();
    // The batches of integer keys cover ascending keys, descending keys, a distant outlier, and then keys
    // between the outlier and the earlier keys. A final batch spans a range too wide for a direct-indexed
    // array.
    let steps = [
        0..50,
        40..300,
        -70..10,
        -90..-60,
        90_000..90_001,
        300..4000,
        -99..0,
    ];
    for (from, sign) in [(0, 1i64), (i64::MAX - 99, -1), (i64::MIN + 99, 1)] {
        let mut table = KeyTable::new(vec![Comparer::Int], true);
        let mut known: std::collections::BTreeMap<Option<i64>, u32> = Default::default();
        let of_step =
            |step: &std::ops::Range<i64>| Vec::from_iter(step.clone().map(|n| Some(from + sign * n)));
        let mut batches: Vec<Vec<Option<i64>>> = steps.iter().map(of_step).collect();
        batches.insert(2, vec![None, Some(from), None]);
        batches.push(vec![Some(i64::MIN), Some(i64::MAX), Some(from)]);
        let column = |keys: &[Option<i64>]| {
            Column::of_datums(
                keys.iter()
                    .map(|key| key.map_or(Datum::Null, Datum::Int))
                    .collect(),
            )
        };
        let all = batches.concat();
        for keys in &batches {
            let mut expected = Vec::new();
            for key in keys {
                let next = known.len() as u32;
                expected.push(*known.entry(*key).or_insert(next));
            }
            assert_eq!(table.add(&[&column(keys)], keys.len(), &ctx).unwrap(), expected);
            assert_eq!(table.len(), known.len());
            let number = |key: &Option<i64>| key.and(known.get(key).copied()).unwrap_or(u32::MAX);
            let expected: Vec<u32> = all.iter().map(number).collect();
            assert_eq!(table.find(&[&column(&all)], all.len(), &ctx).unwrap(), expected);
        }
    }
}

#[test]
fn equal_values_of_different_types_share_a_key() {
    let ctx = context();
    let column = |datums: Vec<Datum>| Column::of_datums(datums);
    let decimal = |text: &str| Datum::Decimal(Decimal::parse(text).unwrap());
    let mut table = KeyTable::new(vec![Comparer::Decimal], false);
    let scales = column(vec![decimal("1.50"), decimal("100.00"), Datum::Null]);
    assert_eq!(table.add(&[&scales], 3, &ctx).unwrap(), [0, 1, 2]);
    let mixed = column(vec![decimal("1.5"), Datum::Int(100), Datum::Null, Datum::UInt(4)]);
    assert_eq!(
        table.find(&[&mixed], 4, &ctx).unwrap(),
        [0, 1, u32::MAX, u32::MAX]
    );
    assert_eq!(table.add(&[&mixed], 4, &ctx).unwrap(), [0, 1, 2, 3]);
    let long = "1".repeat(60);
    let long = column(vec![
        decimal(&long),
        decimal(&format!("{long}.0")),
        decimal(&long[1..]),
    ]);
    assert_eq!(table.add(&[&long], 3, &ctx).unwrap(), [4, 4, 5]);

    let mut table = KeyTable::new(vec![Comparer::Int], true);
    let ints = column(vec![Datum::Int(-1), Datum::Null, Datum::Int(5)]);
    assert_eq!(table.add(&[&ints], 3, &ctx).unwrap(), [0, 1, 2]);
    let others = column(vec![Datum::UInt(5), Datum::UInt(u64::MAX), Datum::Null]);
    assert_eq!(table.find(&[&others], 3, &ctx).unwrap(), [2, u32::MAX, u32::MAX]);
}

#[test]
fn an_expression_without_columns_is_evaluated_once_unless_it_warns() {
    for (date, warnings) in [("1994-01-01", 0), ("1994-13-01", 3)] {
        let (expr, ctx) = (
            super::build(&format!("CAST('{date}' AS DATE)")).unwrap(),
            super::context(),
        );
        let values = expr.values(&Batch::new(3, 0), &[0, 1, 2], &ctx).unwrap();
        assert_eq!(
            matches!(values, crate::vectorized::BatchValues::One(_)),
            warnings == 0
        );
        assert_eq!(ctx.warnings.count(), warnings);
    }
}
