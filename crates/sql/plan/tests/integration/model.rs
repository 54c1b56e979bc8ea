//! Generates column bounds, and evaluates them on values without using any key encoding.

use ilmenite_catalog::{ColumnInfo, SchemaState, TableInfo};
use ilmenite_expr::{Comparer, Expr};
use ilmenite_plan::{ColumnBound, Interval, IntervalEndpoint};
use ilmenite_types::{Collation, DateFlags, Datum, FieldFlags, FieldType, TypeCode};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const COLLATION: Collation = Collation::UTF8MB4_GENERAL_CI;

/// Calls `check` once for each random case of the test tier.
pub(crate) fn for_each_case(mut check: impl FnMut(&mut StdRng)) {
    let mut rng = StdRng::seed_from_u64(ilmenite_testkit::seed());
    for _ in 0..ilmenite_testkit::rounds(300, 5000) {
        check(&mut rng);
    }
}

/// A column type, with the values at the edges of its encoding.
pub(crate) struct Domain {
    pub ty: FieldType,
    /// The stored values. The first is NULL.
    pub values: Vec<Datum>,
    /// The operands of bounds: the stored values, and others that the column may be unable to hold.
    operands: Vec<Datum>,
}

impl Domain {
    fn new(ty: FieldType, values: &[Datum], others: &[Datum]) -> Domain {
        let values = [&[Datum::Null], values].concat();
        let operands = [&values[..], others].concat();
        Domain { ty, values, operands }
    }

    fn integers(ty: FieldType, values: &[Datum]) -> Domain {
        let decimal = |text: &str| Datum::Decimal(text.parse().unwrap());
        let others = [
            Datum::Int(-1),
            Datum::UInt(u64::MAX),
            decimal("-0.5"),
            decimal("1.0"),
            Datum::Double(255.5),
        ];
        Domain::new(ty, values, &others)
    }

    pub(crate) fn signed() -> Domain {
        let values = [i64::MIN, -2, -1, 0, 1, 2, 255, 256, i64::MAX];
        Domain::integers(FieldType::new(TypeCode::LongLong), &values.map(Datum::Int))
    }

    pub(crate) fn unsigned() -> Domain {
        let mut ty = FieldType::new(TypeCode::LongLong);
        ty.flags.set(FieldFlags::UNSIGNED, true);
        let values = [0, 1, 2, 255, 256, (1 << 63) - 1, 1 << 63, u64::MAX];
        Domain::integers(ty, &values.map(Datum::UInt))
    }

    pub(crate) fn text() -> Domain {
        let ty = FieldType {
            flen: 20,
            collation: COLLATION,
            ..FieldType::new(TypeCode::Varchar)
        };
        let values = ["", "a", "A ", "ab", "abcd", "ABCDE", "B", "c"];
        Domain::new(ty, &values.map(Datum::text), &["abc", "z"].map(Datum::text))
    }

    pub(crate) fn dates() -> Domain {
        let values = [
            "2019-12-31",
            "2020-01-01",
            "2020-02-29",
            "2020-03-01",
            "2020-12-31",
            "2021-01-01",
        ];
        Domain::new(
            FieldType::new(TypeCode::Date),
            &values.map(date),
            &[date("2020-02-10")],
        )
    }

    /// Returns a random AND of ORs of intervals.
    pub(crate) fn bound(&self, column: usize, rng: &mut StdRng) -> ColumnBound {
        let mut all = Vec::new();
        for _ in 0..rng.random_range(1..=2) {
            all.push((0..rng.random_range(1..=3)).map(|_| self.interval(rng)).collect());
        }
        ColumnBound { column, all }
    }

    /// Returns a random IN list of stored values.
    pub(crate) fn in_list(&self, column: usize, rng: &mut StdRng) -> ColumnBound {
        let count = rng.random_range(1..=3);
        let points = (0..count).map(|_| point(self.values.choose(rng).unwrap(), rng.random()));
        ColumnBound {
            column,
            all: vec![points.collect()],
        }
    }

    fn interval(&self, rng: &mut StdRng) -> Interval {
        let edge = |rng: &mut StdRng| {
            let edge = endpoint(self.operands.choose(rng).unwrap(), rng.random());
            rng.random_bool(0.7).then(|| Box::new(edge))
        };
        match rng.random_range(0..8) {
            0 => Interval::Null,
            1..=3 => point(self.operands.choose(rng).unwrap(), rng.random()),
            _ => Interval::Between {
                low: edge(rng),
                high: edge(rng),
            },
        }
    }
}

pub(crate) fn date(text: &str) -> Datum {
    Datum::parse_default(text, &FieldType::new(TypeCode::Date), DateFlags::ZEROS).unwrap()
}

pub(crate) fn endpoint(value: &Datum, inclusive: bool) -> IntervalEndpoint {
    let (code, comparer) = match value {
        Datum::Decimal(_) => (TypeCode::NewDecimal, Comparer::Decimal),
        Datum::Double(_) => (TypeCode::Double, Comparer::Real),
        Datum::Bytes(_) => (TypeCode::Varchar, Comparer::Bytes(COLLATION)),
        Datum::Time(_) => (TypeCode::Date, Comparer::Time),
        _ => (TypeCode::LongLong, Comparer::Int),
    };
    let mut ty = FieldType::new(code);
    ty.flags
        .set(FieldFlags::UNSIGNED, matches!(value, Datum::UInt(_)));
    IntervalEndpoint::new(&Expr::constant(value.clone(), ty), &comparer, inclusive)
}

fn point(value: &Datum, null_safe: bool) -> Interval {
    let operand = endpoint(value, true);
    Interval::point(&operand.value, &operand.comparer, null_safe)
}

/// Returns a value's position in SQL order, or `None` for NULL. Numbers are doubled to keep halves exact.
pub(crate) fn rank(value: &Datum) -> Option<(i128, Vec<u8>)> {
    let number = match value {
        Datum::Null => return None,
        Datum::Bytes(text) => return Some((0, text.trim_ascii_end().to_ascii_lowercase())),
        Datum::Int(n) => i128::from(*n) * 2,
        Datum::UInt(n) => i128::from(*n) * 2,
        Datum::Decimal(n) => (n.to_f64() * 2.0) as i128,
        Datum::Double(n) => (n * 2.0) as i128,
        Datum::Time(time) => time.to_packed().into(),
        other => unreachable!("{other:?} is in no domain"),
    };
    Some((number, Vec::new()))
}

fn contains(interval: &Interval, value: &Datum) -> bool {
    let (stored, operand) = (rank(value), |expr: &Expr| rank(expr.const_value().unwrap()));
    match interval {
        Interval::Null => stored.is_none(),
        Interval::Point { value, null_safe, .. } => {
            stored == operand(value) && (*null_safe || stored.is_some())
        }
        Interval::Between { low, high } => {
            let allows = |edge: &IntervalEndpoint, is_low: bool| match operand(&edge.value) {
                None => false,
                limit if limit == stored => edge.inclusive,
                limit => (limit < stored) == is_low,
            };
            stored.is_some()
                && low.iter().all(|edge| allows(edge, true))
                && high.iter().all(|edge| allows(edge, false))
        }
        other => unreachable!("{other:?} is not generated"),
    }
}

pub(crate) fn satisfies(row: &[Datum], bounds: &[ColumnBound]) -> bool {
    bounds.iter().all(|bound| {
        let mut unions = bound.all.iter();
        unions.all(|union| {
            union
                .iter()
                .any(|interval| contains(interval, &row[bound.column]))
        })
    })
}

/// Returns a table without keys whose columns `a` and `b` have these domains, and every possible row.
pub(crate) fn table(a: &Domain, b: &Domain) -> (TableInfo, Vec<[Datum; 2]>) {
    let column = |offset: usize, name: &str, domain: &Domain| ColumnInfo {
        id: offset as i64 + 1,
        offset,
        state: SchemaState::Public,
        ..ColumnInfo::new(name, domain.ty.clone())
    };
    let table = TableInfo {
        id: 100,
        columns: vec![column(0, "a", a), column(1, "b", b)],
        ..TableInfo::default()
    };
    let rows = a
        .values
        .iter()
        .flat_map(|a| b.values.iter().map(move |b| [a.clone(), b.clone()]));
    (table, rows.collect())
}
