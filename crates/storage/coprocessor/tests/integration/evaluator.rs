//! Compiles and runs query fragments.

use std::collections::BTreeMap;

use bytes::Bytes;
use ilmenite_coprocessor::{
    Aggregate, Comparison, Dag, Evaluator, Expr, MAX_TOP_N, Operator, Output, RunOptions, SortKey, Source,
};
use ilmenite_store::{CoprocessorKind, Error, KeyRange, Result, StoreRef, Timestamp};
use ilmenite_types::Datum;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::store::{Pushdown, stores};
use crate::table::{A, B, HANDLE, ID, S, columns, generate, key, random_int, rng, whole_table};

fn dag(filters: Vec<Expr>, output: Output) -> Dag {
    Dag {
        source: Source::table(&columns(), &HANDLE).unwrap(),
        reverse: false,
        filters,
        output,
    }
}

fn whole_rows(limit: Option<u64>) -> Output {
    Output::Rows {
        columns: vec![ID, A, B, S],
        limit,
    }
}

/// Runs a fragment over the whole table, which it reads as two ranges.
async fn run(dag: &Dag, (pushdown, store): &(Pushdown, StoreRef)) -> Result<Vec<Vec<Datum>>> {
    let KeyRange { start, end } = whole_table();
    let ranges = vec![KeyRange::new(start, key(3)), KeyRange::new(key(3), end)];
    let program = dag.compile().expect("the fragment is supported");
    let mut stream = program.run(store, ranges, Timestamp::MAX, RunOptions::default());
    let (mut rows, mut values) = (Vec::new(), Vec::new());
    while let Some(page) = stream.next(&mut values).await? {
        assert!(!page.is_pushed_down || *pushdown != Pushdown::Off);
        assert!(page.is_pushed_down || *pushdown != Pushdown::Full);
        if let Some(width) = values.len().checked_div(page.rows) {
            rows.extend(values.chunks(width).map(<[Datum]>::to_vec));
        }
    }
    Ok(rows)
}

fn number(value: &Datum) -> Option<i64> {
    match value {
        Datum::Null => None,
        Datum::Int(n) => Some(*n),
        Datum::Decimal(n) => Some(n.to_i64().unwrap()),
        other => panic!("{other:?} is not a number"),
    }
}

/// Returns a string in the form in which the collation of `s` compares it.
fn folded(value: &Datum) -> Option<Vec<u8>> {
    match value {
        Datum::Null => None,
        Datum::Bytes(text) => Some(text.to_ascii_lowercase()),
        other => panic!("{other:?} is not a string"),
    }
}

fn column(position: usize) -> Box<Expr> {
    Box::new(Expr::Column(position))
}

fn constant(value: Datum) -> Box<Expr> {
    Box::new(Expr::Constant(value))
}

fn random_operand(rng: &mut StdRng) -> Box<Expr> {
    let left = column(*[A, B].choose(rng).unwrap());
    let operator = *[Operator::Plus, Operator::Minus, Operator::Multiply]
        .choose(rng)
        .unwrap();
    match rng.random_range(0..6) {
        0 => constant(random_int(rng)),
        1 => Box::new(Expr::Arithmetic(operator, left, column(B))),
        2 => Box::new(Expr::Arithmetic(
            Operator::Mod,
            column(ID),
            constant(Datum::Int(4)),
        )),
        _ => left,
    }
}

fn random_condition(rng: &mut StdRng, depth: u32) -> Expr {
    use Comparison::{Eq, Ge, Gt, Le, Lt, Ne, NullEq};
    let nested = |rng: &mut StdRng| Box::new(random_condition(rng, depth - 1));
    match rng.random_range(0..if depth == 0 { 4 } else { 9 }) {
        0 => Expr::IsNull(random_operand(rng)),
        1 => Expr::In(random_operand(rng), vec![random_int(rng), random_int(rng)]),
        2 | 3 => {
            let comparison = *[Lt, Le, Gt, Ge, Eq, Ne, NullEq].choose(rng).unwrap();
            Expr::Compare(comparison, random_operand(rng), random_operand(rng))
        }
        4 => Expr::And(nested(rng), nested(rng)),
        5 => Expr::Or(nested(rng), nested(rng)),
        6 => Expr::Xor(nested(rng), nested(rng)),
        _ => Expr::Not(nested(rng)),
    }
}

/// Evaluates an integer expression in SQL's three-valued logic.
fn evaluate(expr: &Expr, row: &[Datum]) -> Option<i64> {
    let value = |expr: &Expr| evaluate(expr, row);
    Some(match expr {
        Expr::Column(position) => number(&row[*position])?,
        Expr::Constant(constant) => number(constant)?,
        Expr::Arithmetic(operator, a, b) => match operator {
            Operator::Plus => value(a)? + value(b)?,
            Operator::Minus => value(a)? - value(b)?,
            Operator::Multiply => value(a)? * value(b)?,
            Operator::Mod => value(a)? % value(b)?,
        },
        Expr::Compare(comparison, a, b) => i64::from(match comparison {
            Comparison::Lt => value(a)? < value(b)?,
            Comparison::Le => value(a)? <= value(b)?,
            Comparison::Gt => value(a)? > value(b)?,
            Comparison::Ge => value(a)? >= value(b)?,
            Comparison::Eq => value(a)? == value(b)?,
            Comparison::Ne => value(a)? != value(b)?,
            Comparison::NullEq => value(a) == value(b),
        }),
        Expr::In(a, list) => match list.contains(&Datum::Int(value(a)?)) {
            false if list.contains(&Datum::Null) => return None,
            is_listed => is_listed.into(),
        },
        Expr::IsNull(a) => value(a).is_none().into(),
        Expr::Not(a) => 1 - value(a)?,
        Expr::And(a, b) if value(a) == Some(0) || value(b) == Some(0) => 0,
        Expr::And(a, b) => value(a)? & value(b)?,
        Expr::Or(a, b) if value(a) == Some(1) || value(b) == Some(1) => 1,
        Expr::Or(a, b) => value(a)? | value(b)?,
        Expr::Xor(a, b) => value(a)? ^ value(b)?,
        Expr::Like { .. } => unreachable!("LIKE is not generated"),
    })
}

#[tokio::test]
async fn filters_and_limits_return_the_matching_rows_in_scan_order() {
    let rng = &mut rng();
    let (rows, pairs) = generate(rng);
    let stores = stores(&pairs);
    for _ in 0..ilmenite_testkit::rounds(200, 5000) {
        let filters = (0..rng.random_range(1..=2))
            .map(|_| random_condition(rng, 2))
            .collect();
        let limit = rng.random_bool(0.3).then(|| rng.random_range(0..20));
        let dag = Dag {
            reverse: rng.random(),
            ..dag(filters, whole_rows(limit))
        };
        let mut expected = rows.clone();
        expected.retain(|row| dag.filters.iter().all(|filter| evaluate(filter, row) == Some(1)));
        if dag.reverse {
            expected.reverse();
        }
        expected.truncate(limit.map_or(usize::MAX, |limit| limit as usize));
        for store in &stores {
            assert_eq!(run(&dag, store).await.unwrap(), expected, "{:?} {dag:?}", store.0);
        }
    }
}

#[tokio::test]
async fn strings_are_compared_in_the_collation_of_their_column() {
    let (mut rows, pairs) = generate(&mut rng());
    rows.retain(|row| folded(&row[S]) > Some(b"a".to_vec()));
    let filter = Expr::Compare(Comparison::Gt, column(S), constant(Datum::text("A ")));
    let dag = dag(vec![filter], whole_rows(None));
    for store in &stores(&pairs) {
        assert_eq!(run(&dag, store).await.unwrap(), rows, "{:?}", store.0);
    }
}

#[tokio::test]
async fn top_n_keeps_the_first_rows_and_drops_others() {
    let (rows, pairs) = generate(&mut rng());
    for (descending, limit) in [(false, 1), (false, 6), (true, 1), (true, 6)] {
        let first = |mut rows: Vec<Vec<Datum>>| {
            rows.sort_by_key(|row| (folded(&row[S]), number(&row[A]), number(&row[ID])));
            if descending {
                rows.reverse();
            }
            rows.truncate(limit as usize);
            rows
        };
        let keys = [S, A, ID].map(|column| SortKey { column, descending }).into();
        let columns = vec![ID, A, B, S];
        let dag = dag(Vec::new(), Output::TopN { columns, keys, limit });
        for store in &stores(&pairs) {
            let candidates = run(&dag, store).await.unwrap();
            assert!(candidates.len() < rows.len(), "{:?}", store.0);
            assert_eq!(first(candidates), first(rows.clone()), "{:?}", store.0);
        }
    }
}

/// Merges rows of the form `COUNT(*), COUNT, SUM, MIN, MAX, key`.
fn merge_groups(partials: &[Vec<Datum>]) -> BTreeMap<Option<Vec<u8>>, [Option<i64>; 5]> {
    let merges: [fn(i64, i64) -> i64; 5] = [|a, b| a + b, |a, b| a + b, |a, b| a + b, i64::min, i64::max];
    let mut groups = BTreeMap::new();
    for partial in partials {
        let totals = groups.entry(folded(&partial[5])).or_insert([None; 5]);
        for ((total, value), merge) in totals.iter_mut().zip(partial).zip(merges) {
            *total = [*total, number(value)].into_iter().flatten().reduce(merge);
        }
    }
    groups
}

#[tokio::test]
async fn partial_aggregates_merge_into_the_totals_of_each_group() {
    let (rows, pairs) = generate(&mut rng());
    let aggregates = vec![
        Aggregate::CountRows,
        Aggregate::Count(Expr::Column(A)),
        Aggregate::Sum(Expr::Column(B)),
        Aggregate::Min(A),
        Aggregate::Max(B),
    ];
    let single_row_groups = Vec::from_iter(rows.iter().map(|row| {
        let counts = [1, i64::from(!row[A].is_null())].map(Datum::Int);
        Vec::from_iter(counts.into_iter().chain([B, A, B, S].map(|at| row[at].clone())))
    }));
    let keys = vec![S];
    let dag = dag(Vec::new(), Output::Groups { aggregates, keys });
    for store in &stores(&pairs) {
        let partials = run(&dag, store).await.unwrap();
        assert!(partials.len() < rows.len(), "{:?}", store.0);
        assert_eq!(
            merge_groups(&partials),
            merge_groups(&single_row_groups),
            "{:?}",
            store.0
        );
    }
}

#[test]
fn fragments_that_tikv_might_evaluate_differently_are_not_compiled() {
    let nested = (0..100).fold(Expr::Column(A), |inner, _| Expr::Not(Box::new(inner)));
    let invalid_utf8 = constant(Datum::Bytes(Bytes::from_static(b"\xff")));
    for filter in [
        Expr::Arithmetic(Operator::Plus, column(ID), constant(Datum::Int(1))),
        Expr::Arithmetic(Operator::Minus, column(A), constant(Datum::UInt(1))),
        Expr::Arithmetic(Operator::Mod, column(A), constant(Datum::Int(0))),
        Expr::Arithmetic(Operator::Mod, column(ID), constant(Datum::Int(-1))),
        Expr::Compare(Comparison::Eq, column(A), column(S)),
        Expr::Compare(Comparison::Eq, column(S), invalid_utf8),
        Expr::Like {
            column: S,
            pattern: "a%".into(),
            escape: b'\\',
        },
        nested,
    ] {
        let dag = dag(vec![filter], whole_rows(None));
        assert!(dag.compile().is_none(), "{:?}", dag.filters);
    }
    let top_n = |limit| {
        let (columns, keys) = (
            vec![ID],
            vec![SortKey {
                column: A,
                descending: false,
            }],
        );
        dag(Vec::new(), Output::TopN { columns, keys, limit }).compile()
    };
    assert!(top_n(MAX_TOP_N).is_some() && top_n(MAX_TOP_N + 1).is_none());
}

#[tokio::test]
async fn damaged_row_is_reported() {
    let (_, mut pairs) = generate(&mut rng());
    pairs.values_mut().next().unwrap().truncate(3);
    for store in &stores(&pairs) {
        let result = run(&dag(Vec::new(), whole_rows(None)), store).await;
        assert!(
            matches!(result, Err(Error::Damaged { .. })),
            "{:?} {result:?}",
            store.0
        );
    }
}

#[test]
fn malformed_request_is_refused() {
    for request in [Bytes::new(), Bytes::from_static(b"\xff")] {
        assert!(Evaluator::new(CoprocessorKind::Dag, request, 0).is_err());
    }
}
