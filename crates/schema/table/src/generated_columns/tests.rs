use ilmenite_catalog::{
    ColumnInfo, GeneratedColumnInfo, IndexColumn, IndexInfo, Name, SchemaState, TableInfo,
};
use ilmenite_codec::{Handle, RowDecoder};
use ilmenite_expr::{EvalContext, StatementFacts};
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};

use super::{RowExpressions, RowExtender};
use crate::encoding::{IndexCodec, TableCodec, handle_layout, row_column};
use crate::error::Error;

/// Builds a table from columns written as `name` or `name = expression`. Generated columns whose names start
/// with `s` are stored.
pub(crate) fn table(columns: &[&str]) -> TableInfo {
    let column = |(at, text): (usize, &&str)| {
        let (name, expression) = text.split_once(" = ").unwrap_or((text, ""));
        ColumnInfo {
            id: at as i64 + 1,
            name: Name::new(name),
            offset: at,
            field_type: FieldType::new(TypeCode::Long),
            state: SchemaState::Public,
            default: None,
            default_is_expr: false,
            origin_default: None,
            comment: String::new(),
            changing_type: None,
            changing_name: None,
            transition: None,
            first_id: None,
            invisible: false,
            generated: GeneratedColumnInfo {
                expression: expression.to_owned(),
                stored: name.starts_with('s'),
                ..Default::default()
            },
            unknown: Default::default(),
        }
    };
    let mut columns: Vec<ColumnInfo> = columns.iter().enumerate().map(column).collect();
    columns[0].field_type.flags = FieldFlags(FieldFlags::PRI_KEY | FieldFlags::NOT_NULL);
    TableInfo {
        id: 1,
        name: Name::new("t"),
        charset: "utf8mb4".into(),
        collate: "utf8mb4_bin".into(),
        columns,
        state: SchemaState::Public,
        pk_is_handle: true,
        ..TableInfo::default()
    }
}

/// Builds an index on the columns at `offsets`.
pub(crate) fn index(table: &TableInfo, id: i64, offsets: &[usize]) -> IndexInfo {
    let part = |offset: &usize| IndexColumn {
        name: table.columns[*offset].name.clone(),
        offset: *offset,
        length: -1,
        descending: false,
        unknown: Default::default(),
    };
    IndexInfo {
        id,
        name: Name::new(format!("i{id}")),
        columns: offsets.iter().map(part).collect(),
        state: SchemaState::Public,
        comment: String::new(),
        unique: false,
        primary: false,
        invisible: false,
        condition: String::new(),
        kind: Default::default(),
        using_btree: false,
        value_version: 1,
        readable_since: 0,
        building_job: None,
        implicit: false,
        local: false,
        global: Default::default(),
        unknown: Default::default(),
    }
}

fn ints(values: &[Option<i64>]) -> Vec<Datum> {
    values.iter().map(|v| v.map_or(Datum::Null, Datum::Int)).collect()
}

fn writing() -> EvalContext {
    EvalContext::new(StatementFacts {
        writes: true,
        ..Default::default()
    })
}

pub(crate) fn stored(table: &TableInfo, datums: &[Datum]) -> bytes::Bytes {
    let mut row = Vec::new();
    let codec = TableCodec::new(table).unwrap();
    codec
        .encode_row(datums, None, None, &mut Default::default(), &mut row)
        .unwrap();
    row.into()
}

/// Guards against stale or NULL values in a generated column that depends on another generated column, or
/// that precedes its inputs in the table.
#[test]
fn generated_columns_are_computed_in_dependency_order() {
    let table = table(&["id", "v2 = v1 * 10", "v1 = a + id", "a", "s = v2 + 1"]);
    let derived = RowExpressions::new(&table).unwrap().unwrap();
    let mut row = ints(&[Some(1), None, None, Some(2), None]);
    derived.fill(&mut row, None, None, &writing()).unwrap();
    assert_eq!(row, ints(&[Some(1), Some(30), Some(3), Some(2), Some(31)]));
}

#[test]
fn rows_lack_virtual_columns_until_they_are_extended() {
    let table = table(&["id", "v2 = v1 * 10", "v1 = a + id", "a", "s = v2 + 1"]);
    let all = ints(&[Some(1), Some(30), Some(3), Some(2), Some(31)]);
    let row = stored(&table, &all);
    let columns: Vec<_> = table.columns.iter().map(|c| row_column(c).unwrap()).collect();
    let decoder = RowDecoder::new(&columns, &handle_layout(&table).unwrap()).unwrap();
    let handle = Handle::Int(1);
    let read = |row: &bytes::Bytes| {
        let mut values = Vec::new();
        decoder.decode(row, handle.as_ref(), None, &mut values).unwrap();
        values
    };
    assert_eq!(read(&row), ints(&[Some(1), None, None, Some(2), Some(31)]));
    let mut both = RowExtender::new(&table, ColumnInfo::is_virtual).unwrap();
    assert_eq!(read(&both.extended(&row, handle.as_ref()).unwrap()), all);
    let mut second = RowExtender::new(&table, |column| column.name.lower == "v2").unwrap();
    let extended = second.extended(&row, handle.as_ref()).unwrap();
    assert_eq!(
        read(&extended),
        ints(&[Some(1), Some(30), None, Some(2), Some(31)])
    );
}

#[test]
fn a_recomputed_column_replaces_the_stored_value() {
    let before = table(&["id", "a", "s = a"]);
    let after = table(&["id", "a", "s = nullif(a + 1, 8)"]);
    let mut extension = RowExtender::new(&after, ColumnInfo::is_generated).unwrap();
    for (a, s) in [(Some(1), Some(2)), (Some(7), None), (None, None)] {
        let row = stored(&before, &ints(&[Some(1), a, a]));
        let due = stored(&after, &ints(&[Some(1), a, s]));
        let extended = extension.extended(&row, Handle::Int(1).as_ref()).unwrap();
        assert_eq!(*extended, due, "{a:?}");
    }
}

/// An index on a virtual column must contain the value that a query reads, including the conversion to the
/// column's type, regardless of session settings.
#[test]
fn virtual_column_index_entries_match_the_queried_value() {
    let mut table = table(&["id", "a", "v = a * 2"]);
    table.indexes.push(index(&table, 1, &[2]));
    let codec = IndexCodec::new(&table, &table.indexes[0]).unwrap();
    let mut encoder = codec.encoder().unwrap();
    let mut extension = RowExtender::for_indexes(&table, &[1]).unwrap();
    // In the second case the result overflows INT, so it is clamped to the maximum.
    for (a, v) in [(21, 42), (i64::from(i32::MAX), i64::from(i32::MAX))] {
        let row = stored(&table, &ints(&[Some(1), Some(a), None]));
        let handle = Handle::Int(1);
        let (mut key, mut value, mut extended) = (Vec::new(), Vec::new(), Vec::new());
        let row = extension.extend(&row, handle.as_ref(), &mut extended).unwrap();
        encoder
            .encode_row(row, handle.as_ref(), &mut key, &mut value)
            .unwrap();
        assert_eq!(codec.values(&key, &value.into(), None).unwrap(), ints(&[Some(v)]));
    }
}

#[test]
fn an_out_of_range_generated_value_fails_only_in_strict_mode() {
    let table = table(&["id", "a", "v = a + 1"]);
    let derived = RowExpressions::new(&table).unwrap().unwrap();
    let mut row = ints(&[Some(1), Some(i32::MAX.into()), None]);
    match derived.fill(&mut row, None, None, &writing()) {
        Err(Error::Expression(error)) => assert_eq!(error.code, 1264),
        other => panic!("{other:?}"),
    }
    let lenient = writing();
    lenient.ignore.store(true, std::sync::atomic::Ordering::Relaxed);
    derived.fill(&mut row, None, None, &lenient).unwrap();
    assert_eq!(row[2], Datum::Int(i32::MAX.into()));
    assert_eq!(lenient.warnings.count(), 1);
}

#[test]
fn circular_generated_columns_are_rejected() {
    let table = table(&["id", "v = w", "w = v"]);
    assert!(matches!(RowExpressions::new(&table), Err(Error::Damaged(_))));
}
