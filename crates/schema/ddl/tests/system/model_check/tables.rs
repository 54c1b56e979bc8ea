//! Builds the model's table definitions before, during and after the job.

use ilmenite_alter::schema::{
    begin_alter, build_table, change_row_keys, leaves_clustered_key, publish_alter, retain_dropped_indexes,
};
use ilmenite_alter::{AlterAction, CreateTable, IndexPart, IndexSpec};
use ilmenite_catalog::{ColumnInfo, Name, SchemaState, TableInfo};
use ilmenite_expr::{EvalContext, StatementFacts};
use ilmenite_table::TableWriter;
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::{ExtraAlterAction, ModelCheckConfig, Value};

pub(super) fn table() -> TableInfo {
    let column = |name| ColumnInfo::new(name, FieldType::new(TypeCode::LongLong));
    let mut table = build_table(&CreateTable {
        schema: Name::new("test"),
        table: TableInfo {
            id: 0,
            name: Name::new("t"),
            charset: "utf8mb4".into(),
            collate: "utf8mb4_bin".into(),
            columns: vec![column("id"), column("a"), column("b")],
            indexes: Vec::new(),
            retained_indexes: Vec::new(),
            kept_columns: Vec::new(),
            keyed_row_ids: false,
            handle_key: Default::default(),
            undone: Default::default(),
            lineage: Default::default(),
            state: SchemaState::None,
            pk_is_handle: false,
            is_common_handle: false,
            common_handle_version: 0,
            comment: String::new(),
            auto_inc_id: 0,
            auto_id_cache: 0,
            auto_random: Default::default(),
            shard_row_id_bits: 0,
            expiry: None,
            max_col_id: 0,
            max_idx_id: 0,
            rows_since: 0,
            obstacle: None,
            update_ts: 0,
            foreign_keys: Default::default(),
            checks: Default::default(),
            view: None,
            sequence: None,
            partition: None,
            repartition_target: None,
            row_numbering: None,
            exchange_rule: None,
            ends_with_transaction: false,
            ilmenite_byte_order: false,
            expression_collation: None,
            triggers: Vec::new(),
            options: Default::default(),
            unknown: Default::default(),
        },
        indexes: vec![IndexSpec {
            primary: true,
            ..index("PRIMARY", &["id"], true)
        }],
        foreign_keys: Vec::new(),
        clustered: None,
        if_not_exists: false,
    })
    .unwrap();
    table.id = 7;
    table
}

fn index(name: &str, columns: &[&str], unique: bool) -> IndexSpec {
    let part = |column: &&str| IndexPart {
        column: Name::new(*column),
        column_id: None,
        length: None,
        expression: None,
        descending: false,
    };
    IndexSpec {
        name: Some(Name::new(name)),
        columns: columns.iter().map(part).collect(),
        unique,
        primary: false,
        invisible: false,
        comment: String::new(),
        if_not_exists: false,
        implicit: false,
        fulltext: None,
        spatial: false,
        vector: None,
        using_btree: false,
        condition: None,
        global: false,
    }
}

/// Returns the table definition during the job and after it.
pub(super) fn altered(model: ModelCheckConfig, before: &TableInfo) -> (TableInfo, TableInfo) {
    let columns: &[&str] = if model.composite { &["a", "b"] } else { &["a"] };
    let mut actions = vec![AlterAction::AddIndex(index("i", columns, model.unique))];
    match model.beside {
        ExtraAlterAction::Nothing => {}
        ExtraAlterAction::Modify => {
            let text = FieldType {
                flen: 20,
                ..FieldType::new(TypeCode::Varchar)
            };
            actions.push(AlterAction::ModifyColumn {
                name: Name::new("a"),
                column: Box::new(ColumnInfo::new("a", text)),
                position: None,
            });
        }
        ExtraAlterAction::DropPrimaryKey => actions.push(AlterAction::DropPrimaryKey),
    }
    let mut building = before.clone();
    let (subjobs, preview) = begin_alter(&mut building, 1, &actions, "+00:00").unwrap();
    assert_eq!(building.indexes.len(), 1);
    building.indexes[0].state = SchemaState::WriteReorganization;
    let mut after = building.clone();
    change_row_keys(&mut after, leaves_clustered_key(before, &preview), &subjobs);
    publish_alter(&mut after, &subjobs).unwrap();
    (building, after)
}

/// Returns the table's successive definitions: index being built, publication postponed, and index public.
/// For a non-unique index, which can be retained, it also returns the definitions after a drop and after the
/// undo of the drop.
pub(super) fn versions(model: ModelCheckConfig) -> Vec<TableInfo> {
    let (building, public) = altered(model, &table());
    let mut postponed = building.clone();
    postponed.indexes[0].building_job = None;
    assert_ne!(postponed, building);
    let mut versions = vec![building, postponed, public];
    if !model.unique {
        let (id, name) = (versions[0].indexes[0].id, Name::new("i"));
        let drop = AlterAction::DropIndex {
            name: name.clone(),
            if_exists: false,
        };
        for (job, action) in (2..).zip([drop, AlterAction::RestoreIndex { id, name }]) {
            let mut table = versions[versions.len() - 1].clone();
            let (mut subjobs, _) = begin_alter(&mut table, job, &[action], "+00:00").unwrap();
            publish_alter(&mut table, &subjobs).unwrap();
            retain_dropped_indexes(&mut table, &mut subjobs, job, u64::MAX);
            versions.push(table);
        }
    }
    versions
}

/// Builds a row for the writer's table, completing non-public and generated columns as DML does.
pub(super) fn datums(writer: &TableWriter, handle: i64, (a, b): Value) -> Vec<Datum> {
    let is_text = writer.table().columns[1].field_type.is_string();
    let a = a.map_or(Datum::Null, |a| match is_text {
        true => Datum::text(a.to_string()),
        false => Datum::Int(a),
    });
    let mut datums = vec![Datum::Int(handle), a, Datum::Int(b)];
    writer.complete(None, &mut datums).unwrap();
    let facts = StatementFacts {
        writes: true,
        ..Default::default()
    };
    writer
        .derive(&mut datums, None, &EvalContext::new(facts))
        .unwrap();
    datums
}
