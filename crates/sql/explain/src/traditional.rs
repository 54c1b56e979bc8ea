//! The traditional format, which has twelve columns and one row for each table.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use ilmenite_executor::Row;
use ilmenite_plan::ResultColumn;
use ilmenite_types::{Datum, FieldFlags, FieldType, TypeCode};

use crate::model::{Note, QueryBlock, TableAccess, list};

pub(crate) fn text_column(name: &str, chars: i32) -> ResultColumn {
    let mut ty = FieldType::new(TypeCode::VarString);
    ty.flen = chars;
    ResultColumn::computed(name, ty)
}

pub(crate) fn columns() -> Vec<ResultColumn> {
    let mut count = FieldType::new(TypeCode::LongLong);
    count.flags.set(FieldFlags::UNSIGNED, true);
    let mut percent = FieldType::new(TypeCode::Double);
    (percent.flen, percent.decimal) = (6, 2);
    vec![
        ResultColumn::computed("id", count.clone()),
        text_column("select_type", 20),
        text_column("table", 64),
        text_column("partitions", 4096),
        text_column("type", 11),
        text_column("possible_keys", 4096),
        text_column("key", 64),
        text_column("key_len", 4096),
        text_column("ref", 1024),
        ResultColumn::computed("rows", count),
        ResultColumn::computed("filtered", percent),
        text_column("Extra", 255),
    ]
}

pub(crate) fn rows(block: &QueryBlock<'_>) -> Vec<Row> {
    let select_type = match (block.is_dependent, block.is_volatile) {
        (true, _) => format!("DEPENDENT {}", block.select_type),
        (false, true) => format!("UNCACHEABLE {}", block.select_type),
        (false, false) => block.select_type.clone(),
    };
    let target = block.insert_target.iter();
    let mut all = Vec::from_iter(target.map(|table| row(block.id, "", table, BTreeSet::new())));
    // The first table has the notes about the whole block.
    let mut notes: BTreeSet<Note> = block
        .operations
        .iter()
        .filter_map(|operation| operation.note())
        .collect();
    for table in &block.tables {
        all.push(row(block.id, &select_type, table, std::mem::take(&mut notes)));
    }
    if let Some(set) = &block.set_operation {
        all.extend(set.operands.iter().flat_map(rows));
        let result = TableAccess {
            name: set.table_name(),
            notes: [Note::Temporary].into(),
            ..TableAccess::default()
        };
        let select_type = format!("{} RESULT", set.name.to_uppercase());
        all.extend(set.result_id.map(|id| row(id, &select_type, &result, notes)));
    } else if let Some(message) = block.message.filter(|_| block.tables.is_empty()) {
        let mut row = vec![Datum::UInt(block.id as u64), Datum::text(select_type)];
        row.resize(11, Datum::Null);
        row.push(Datum::text(message));
        all.push(row);
    }
    let of_tables = block
        .tables
        .iter()
        .flat_map(|table| table.subqueries.iter().chain(table.derived.as_deref()));
    let mut nested = Vec::from_iter(of_tables.chain(&block.subqueries));
    nested.sort_by_key(|block| Reverse(block.id));
    all.extend(nested.into_iter().flat_map(rows));
    all
}

fn row(id: usize, select_type: &str, table: &TableAccess<'_>, block_notes: BTreeSet<Note>) -> Row {
    let text = |text: Option<String>| text.map_or(Datum::Null, Datum::text);
    let notes = Vec::from_iter(table.notes.union(&block_notes).map(note_text));
    vec![
        Datum::UInt(id as u64),
        Datum::text(table.written_by.unwrap_or(select_type)),
        Datum::text(
            table
                .derived_id
                .map_or_else(|| table.name.clone(), |id| format!("<derived{id}>")),
        ),
        text(list(&table.partitions)),
        Datum::text(table.access_type.name()),
        text(list(&table.possible_keys)),
        text(list(table.keys.iter().map(|key| key.name))),
        text(list(table.keys.iter().map(|key| key.bytes))),
        text(list(&table.references)),
        table
            .estimate
            .map_or(Datum::Null, |estimate| Datum::UInt(estimate.whole_rows())),
        table
            .estimate
            .map_or(Datum::Null, |estimate| Datum::Double(estimate.percent())),
        text((!notes.is_empty()).then(|| notes.join("; "))),
    ]
}

fn note_text(note: &Note) -> String {
    match note {
        Note::Recursive => "Recursive".into(),
        Note::JsonTable => "Table function: json_table".into(),
        Note::IndexCondition => "Using index condition".into(),
        Note::IndexMerge(indexes) => format!("Using {indexes}"),
        Note::Where => "Using where".into(),
        Note::NotExists => "Not exists".into(),
        Note::BackwardScan => "Backward index scan".into(),
        Note::CoveringIndex => "Using index".into(),
        Note::LooseScan => "Using index for group-by".into(),
        Note::VectorSearch => "Using index for VectorSearch".into(),
        Note::Temporary => "Using temporary".into(),
        Note::Filesort => "Using filesort".into(),
        Note::FirstMatch(table) => format!("FirstMatch({table})"),
        Note::JoinBuffer(algorithm) => format!("Using join buffer ({algorithm})"),
    }
}
