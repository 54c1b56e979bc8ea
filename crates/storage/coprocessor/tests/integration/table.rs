//! Generates the table `(id BIGINT PRIMARY KEY, a INT, b INT DEFAULT 7, s VARCHAR)`.

use ilmenite_codec::row::RowWriter;
use ilmenite_codec::{ColumnCodec, HandleLayout, HandleRef, RowColumn, record_key, record_prefix};
use ilmenite_store::KeyRange;
use ilmenite_types::{Collation, Datum, FieldType, TypeCode};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::store::Pairs;

pub(crate) const TABLE_ID: i64 = 100;
pub(crate) const HANDLE: HandleLayout = HandleLayout::Int {
    column: Some(1),
    unsigned: false,
};
// The positions of the columns. A column's id is its position plus one.
pub(crate) const ID: usize = 0;
pub(crate) const A: usize = 1;
pub(crate) const B: usize = 2;
pub(crate) const S: usize = 3;

pub(crate) fn columns() -> [RowColumn; 4] {
    let text = FieldType {
        collation: Collation::UTF8MB4_GENERAL_CI,
        ..FieldType::new(TypeCode::Varchar)
    };
    [
        RowColumn::new(1, FieldType::new(TypeCode::LongLong)),
        RowColumn::new(2, FieldType::new(TypeCode::Long)),
        RowColumn {
            missing: Datum::Int(7),
            ..RowColumn::new(3, FieldType::new(TypeCode::Long))
        },
        RowColumn::new(4, text),
    ]
}

pub(crate) fn rng() -> StdRng {
    StdRng::seed_from_u64(ilmenite_testkit::seed())
}

pub(crate) fn key(id: i64) -> Vec<u8> {
    record_key(TABLE_ID, HandleRef::Int(id))
}

pub(crate) fn whole_table() -> KeyRange {
    KeyRange::prefix(&record_prefix(TABLE_ID))
}

pub(crate) fn random_int(rng: &mut StdRng) -> Datum {
    let values = [i32::MIN, -3, -1, 0, 1, 2, 7, 300, i32::MAX];
    match rng.random_bool(0.2) {
        true => Datum::Null,
        false => Datum::Int((*values.choose(rng).unwrap()).into()),
    }
}

/// Returns the rows in key order, and their stored form. Every fifth row predates `b` and does not store it.
pub(crate) fn generate(rng: &mut StdRng) -> (Vec<Vec<Datum>>, Pairs) {
    let (mut rows, mut pairs, columns) = (Vec::new(), Pairs::new(), columns());
    for id in -30..30 {
        let text = [None, Some(""), Some("a"), Some("A"), Some("B"), Some("c")];
        let text = text.choose(rng).unwrap().map_or(Datum::Null, Datum::text);
        let mut row = vec![Datum::Int(id), random_int(rng), random_int(rng), text];
        let mut writer = RowWriter::new();
        for at in [A, B, S] {
            let column = &columns[at];
            if at == B && id % 5 == 0 {
                row[at] = column.missing.clone();
            } else if row[at].is_null() {
                writer.null(column.id as u32);
            } else {
                let codec = ColumnCodec::new(&column.field_type).unwrap();
                writer
                    .value(column.id as u32, |out| codec.encode_cell(&row[at], None, out))
                    .unwrap();
            }
        }
        writer.finish(pairs.entry(key(id)).or_default());
        rows.push(row);
    }
    (rows, pairs)
}
