//! Checks that a batch of rows gets the same index entries and cells as DML gives each row.

use ilmenite_catalog::{SchemaState, TableInfo};
use ilmenite_codec::key::decode_record_handle;
use ilmenite_codec::{HandleRef, IndexEncoder, StoredRows, record_key};
use ilmenite_expr::{EvalContext, convert_for_column};
use ilmenite_store::KvBatch;
use ilmenite_types::{Collation, Datum, FieldFlags, FieldType, TypeCode};

use super::IndexEntries;
use crate::encoding::IndexCodec;
use crate::generated_columns::tests::{index, stored, table};
use crate::generated_columns::{OLD_VERSION_QUALIFIER, RowExtender, copy_rows};

const TEXTS: &str = "|a|Ab|ab  | x|ÉßİǅK|😀|007|-1.255|1e30|99999999999999999999|2024-02-29 23:59:59.75|0000-00-00|\
    838:59:59|0123456789abcdefghijklmnopqrstuvwxyz|{\"k\": \"Ab \"}|{\"k\": \"é\\n\", \"l\": 1}|{\"k\": [1.5, null]}|\
    {\"k\": null}|[{\"k\": 2}]|\"k\"";

const EXPRESSIONS: [&str; 14] = [
    "a",
    "a + 1",
    "a / 3",
    "a > 0",
    "CASE WHEN id % 2 = 0 THEN a ELSE id END",
    "LOWER(a)",
    "UPPER(LEFT(a, 3))",
    "CONCAT(a, id)",
    "REPEAT(a, id % 3)",
    "CAST(a AS CHAR(12))",
    "CAST(a AS CHAR(40) CHARACTER SET latin1)",
    "CAST(a ->> '$.k' AS CHAR(20))",
    "a ->> '$[0].k[last]'",
    "a ->> '$.*'",
];

fn sized(tp: TypeCode, flen: i32, decimal: i32) -> FieldType {
    let mut ty = FieldType::new(tp);
    (ty.flen, ty.decimal) = (flen, decimal);
    ty
}

fn string(tp: TypeCode, flen: i32, collation: Collation) -> FieldType {
    let mut ty = sized(tp, flen, 0);
    ty.collation = collation;
    ty
}

fn types() -> Vec<FieldType> {
    use TypeCode as T;
    let named = |name| Collation::by_name(name).unwrap();
    let with_flag = |mut ty: FieldType, flag| {
        ty.flags.set(flag, true);
        ty
    };
    let members = |tp| {
        let mut ty = string(tp, 4, named("utf8mb4_general_ci"));
        ty.elems = Some(vec!["ab".to_owned(), "a".to_owned()].into());
        ty
    };
    vec![
        sized(T::Tiny, 4, 0),
        with_flag(sized(T::LongLong, 20, 0), FieldFlags::UNSIGNED),
        sized(T::Float, 12, -1),
        sized(T::Double, 22, -1),
        sized(T::NewDecimal, 10, 2),
        sized(T::NewDecimal, 50, 5),
        sized(T::Date, 10, 0),
        sized(T::DateTime, 21, 1),
        sized(T::Timestamp, 19, 0),
        sized(T::Duration, 10, 0),
        sized(T::Year, 4, 0),
        sized(T::Bit, 16, 0),
        members(T::Enum),
        members(T::Set),
        string(T::Varchar, 40, named("utf8mb4_0900_ai_ci")),
        with_flag(string(T::String, 6, named("utf8mb4_bin")), FieldFlags::NOT_NULL),
        string(T::Varchar, 40, named("latin1_swedish_ci")),
        string(T::String, 8, Collation::BINARY),
        string(T::LongBlob, -1, named("utf8mb3_general_ci")),
        FieldType::new(T::Json),
    ]
}

/// Returns a table in which index 1 is unique and has the virtual column and its input, and index 2 is partial.
fn indexed_table(input: &FieldType, expression: &str, output: &FieldType) -> TableInfo {
    let mut table = table(&["id", "a", "b", &format!("v = {expression}"), "w = v"]);
    table.columns[1].field_type = input.clone();
    table.columns[3].field_type = output.clone();
    table.columns[4].field_type = output.clone();
    table.indexes = vec![index(&table, 1, &[3]), index(&table, 2, &[2, 4, 0])];
    if input.tp != TypeCode::Json {
        table.indexes[0] = index(&table, 1, &[3, 1]);
        table.indexes[0].columns[1].descending = expression.len().is_multiple_of(2);
    }
    table.indexes[0].unique = true;
    table.indexes[1].condition = "b > 1".into();
    table
}

/// Returns a row for NULL, and for each of `TEXTS` that the input column can store.
fn rows(table: &TableInfo) -> Vec<(Vec<u8>, bytes::Bytes)> {
    let from = string(TypeCode::Varchar, 40, Collation::by_name("utf8mb4_bin").unwrap());
    let (to, context) = (&table.columns[1].field_type, EvalContext::for_tables());
    let values = TEXTS.split('|').map(Datum::text).chain([Datum::Null]);
    let values = values.filter_map(|text| convert_for_column(text, &from, to, "a", &context).ok());
    let row = |(value, id): (Datum, i64)| {
        let row = [Datum::Int(id), value, Datum::Int(id % 4)];
        (record_key(table.id, HandleRef::Int(id)), stored(table, &row))
    };
    values.zip(0..).map(row).collect()
}

fn batch<'r>(rows: impl IntoIterator<Item = &'r (Vec<u8>, bytes::Bytes)>) -> KvBatch {
    let mut batch = KvBatch::new();
    rows.into_iter().for_each(|(key, row)| batch.push(key, row));
    batch
}

type Entries = Vec<Option<(Vec<u8>, Vec<u8>)>>;

fn entries(
    encoders: &mut [IndexEncoder],
    key: &[u8],
    row: &[u8],
    includes: impl Fn(usize) -> bool,
) -> Entries {
    let handle = decode_record_handle(key).unwrap();
    let entry = |(at, encoder): (usize, &mut IndexEncoder)| {
        let mut entry = (Vec::new(), Vec::new());
        encoder
            .encode_row(row, handle, &mut entry.0, &mut entry.1)
            .unwrap();
        includes(at).then_some(entry)
    };
    encoders.iter_mut().enumerate().map(entry).collect()
}

/// Compares both paths for the rows that can be computed, in batches of several sizes. Returns their number.
fn compare(input: &FieldType, expression: &str, output: &FieldType) -> usize {
    let table = indexed_table(input, expression, output);
    let Ok(mut extender) = RowExtender::for_indexes(&table, &[1, 2]) else {
        return 0;
    };
    let encoder = |index| IndexCodec::new(&table, index).unwrap().encoder().unwrap();
    let mut encoders = Vec::from_iter(table.indexes.iter().map(encoder));
    let mut prepared = IndexEntries::new(&table, &[1, 2], extender.clone()).unwrap();
    let mut strict = RowExtender::for_validation(&table, |column| column.is_virtual()).unwrap();
    let (mut computable, mut expected) = (Vec::new(), Vec::new());
    for pair @ (key, row) in &rows(&table) {
        let (handle, alone) = (decode_record_handle(key).unwrap(), batch([pair]));
        let case = format!("{expression} of {input:?} as {output:?}, row {handle:?}");
        let extended = extender.extended(row, handle);
        assert_eq!(
            prepared.for_batch(&alone).next_entries().is_ok(),
            extended.is_ok(),
            "{case}"
        );
        let (data, offsets) = alone.into_parts();
        let is_valid = strict
            .next_suspect_rows(&StoredRows::new(data, offsets), 0)
            .is_none();
        assert_eq!(is_valid, strict.extended(row, handle).is_ok(), "{case}");
        if let Ok(row) = extended {
            computable.push(pair.clone());
            expected.push((
                case,
                entries(&mut encoders, key, &row, |at| extender.index_includes_row(at)),
            ));
        }
    }
    for size in [1, 3, 100] {
        for (rows, expected) in computable.chunks(size).zip(expected.chunks(size)) {
            let (batch, mut found) = (batch(rows), [Vec::new(), Vec::new()]);
            let mut cursor = prepared.for_batch(&batch);
            while let Some((at, entries)) = cursor.next_entries().unwrap() {
                found[at].extend(entries.iter().map(|(key, value)| (key.to_vec(), value.to_vec())));
            }
            for (at, found) in found.iter().enumerate() {
                let entries = expected.iter().filter_map(|(_, entries)| entries[at].clone());
                assert_eq!(*found, Vec::from_iter(entries), "{}", expected[0].0);
            }
        }
    }
    computable.len()
}

#[test]
fn batches_give_the_entries_of_single_rows_for_every_type() {
    let types = types();
    let outputs = &types[..types.len() - 1];
    let step = ilmenite_testkit::by_tier(5, 1);
    for (nth, expression) in EXPRESSIONS.iter().enumerate() {
        let mut compared = 0;
        for (at, input) in types.iter().enumerate() {
            for output in outputs.iter().skip((nth + at) % step).step_by(step) {
                compared += compare(input, expression, output);
            }
        }
        assert!(compared > 20, "{expression}: {compared}");
    }
}

#[test]
fn batches_give_the_entries_of_single_rows_for_every_collation() {
    let json = FieldType::new(TypeCode::Json);
    for collation in Collation::all().filter(|collation| collation.is_known()) {
        let ty = string(TypeCode::Varchar, 40, collation);
        for (input, expression) in [(&ty, "UPPER(a)"), (&json, "CAST(a ->> '$.k' AS CHAR(20))")] {
            assert!(
                compare(input, expression, &ty) > 5,
                "{expression} in {collation:?}"
            );
        }
    }
}

/// Compares the rewrite of whole batches with that of single rows, for a type change. Returns the number of rows
/// that can be converted.
fn compare_rewrites(from: &FieldType, to: &FieldType) -> usize {
    let mut table = table(&["id", "a", "b"]);
    table.columns[1].field_type = from.clone();
    let old_rows = rows(&table);
    let mut shadow = table.columns[1].clone();
    (shadow.id, shadow.offset, shadow.state) = (4, 3, SchemaState::WriteReorganization);
    (shadow.field_type, shadow.generated.stored) = (to.clone(), true);
    shadow.generated.expression = format!("`{OLD_VERSION_QUALIFIER}`.a");
    table.columns.push(shadow);
    let mut extender = RowExtender::for_new_columns(&table).unwrap();
    let rewrite = |extender: &mut RowExtender, rows: &KvBatch| {
        let (stored, mut new) = (copy_rows(rows, 0..rows.len()), Vec::new());
        let failed = extender.extend_rows(&stored, 0, |_, row| new.push(row.to_vec()));
        failed.unwrap().is_none().then_some(new)
    };
    let (mut valid, mut expected) = (KvBatch::new(), Vec::new());
    for pair @ (key, row) in &old_rows {
        let handle = decode_record_handle(key).unwrap();
        let alone = extender.extended(row, handle).ok().map(|row| vec![row.to_vec()]);
        assert_eq!(
            rewrite(&mut extender, &batch([pair])),
            alone,
            "{from:?} to {to:?}, {handle:?}"
        );
        if let Some([new]) = alone.as_deref() {
            let mut rewritten = KvBatch::new();
            rewritten.push(key, new);
            assert!(extender.are_cells_stored(&copy_rows(&rewritten, 0..1)));
            assert_eq!(
                extender.are_cells_stored(&copy_rows(&batch([pair]), 0..1)),
                new == row
            );
            // A writer has already converted every fifth row.
            valid.push(key, if valid.len() % 5 == 4 { new } else { row });
            expected.push(new.clone());
        }
    }
    assert_eq!(
        rewrite(&mut extender, &valid),
        Some(expected),
        "{from:?} to {to:?}"
    );
    valid.len()
}

#[test]
fn batches_are_rewritten_like_single_rows_for_every_pair_of_types() {
    let types = types();
    for from in &types {
        let compared: usize = types.iter().map(|to| compare_rewrites(from, to)).sum();
        assert!(compared > 20, "{from:?}: {compared}");
    }
}

#[test]
fn search_for_invalid_rows_passes_none_of_them() {
    let table = indexed_table(&sized(TypeCode::Long, 11, 0), "a", &sized(TypeCode::Tiny, 4, 0));
    let strict = RowExtender::for_validation(&table, |column| column.is_virtual()).unwrap();
    let invalid = [0, 37, 38, 700, 999];
    let row = |id: usize| {
        let value = Datum::Int(if invalid.contains(&id) { 1000 } else { 1 });
        let row = stored(&table, &[Datum::Int(id as i64), value, Datum::Null]);
        (record_key(table.id, HandleRef::Int(id as i64)), row)
    };
    let (data, offsets) = batch(&Vec::from_iter((0..1000).map(row))).into_parts();
    let (rows, mut suspects) = (StoredRows::new(data, offsets), Vec::new());
    while let Some(next) = strict.next_suspect_rows(&rows, suspects.last().map_or(0, |last| last + 1)) {
        suspects.extend(next);
    }
    assert!(invalid.iter().all(|id| suspects.contains(id)), "{suspects:?}");
    assert!(suspects.len() < 600, "{suspects:?}");
}
