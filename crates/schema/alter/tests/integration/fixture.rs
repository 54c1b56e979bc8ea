//! Builds a table and the clauses that change it.

use ilmenite_alter::schema::{SubJob, begin_alter, build_table, finished_table};
use ilmenite_alter::{AlterAction, ColumnPosition, CreateTable, IndexPart, IndexSpec, JobId, Result};
use ilmenite_catalog::{CheckInfo, ColumnInfo, Name, SchemaState, TableInfo};
use ilmenite_types::{FieldType, TypeCode};

pub(crate) const JOB: JobId = 7;
/// The outline of `table()`. The primary key `id` is the row handle, so it is not listed as an index.
pub(crate) const ORIGINAL: &str = "id a b c ka(a) kbc(b,c)";

pub(crate) fn table() -> TableInfo {
    let columns = [("id", int()), ("a", int()), ("b", varchar(20)), ("c", int())];
    let create = CreateTable {
        schema: Name::new("test"),
        table: TableInfo {
            name: Name::new("t"),
            columns: columns.map(|(name, ty)| ColumnInfo::new(name, ty)).into(),
            ..TableInfo::default()
        },
        indexes: vec![primary_key("id"), index("ka", &["a"]), index("kbc", &["b", "c"])],
        foreign_keys: Vec::new(),
        clustered: None,
        if_not_exists: false,
    };
    build_table(&create).unwrap()
}

/// Returns the definition after the first step of an ALTER TABLE, and the statement's subjobs.
pub(crate) fn begin(table: &TableInfo, actions: &[AlterAction]) -> Result<(TableInfo, Vec<SubJob>)> {
    let mut table = table.clone();
    let (subjobs, _) = begin_alter(&mut table, JOB, actions, "+00:00")?;
    Ok((table, subjobs))
}

pub(crate) fn altered(table: &TableInfo, actions: &[AlterAction]) -> TableInfo {
    let (table, subjobs) = begin(table, actions).unwrap();
    finished_table(&table, false, &subjobs).unwrap()
}

/// Lists the columns, indexes and CHECK constraints. An object that is not public is followed by its state.
pub(crate) fn outline(table: &TableInfo) -> String {
    let mut objects = Vec::new();
    let mut add = |name: String, state: SchemaState| match state {
        SchemaState::Public => objects.push(name),
        _ => objects.push(format!("{name}:{state:?}")),
    };
    for (offset, column) in table.columns.iter().enumerate() {
        assert_eq!(column.offset, offset, "{}", column.name);
        add(column.name.to_string(), column.state);
    }
    for index in &table.indexes {
        let parts = index.columns.iter();
        let names = Vec::from_iter(parts.map(|part| table.columns[part.offset].name.to_string()));
        add(format!("{}({})", index.name, names.join(",")), index.state);
    }
    for check in &table.checks.list {
        add(check.name.to_string(), check.state);
    }
    objects.join(" ")
}

pub(crate) fn int() -> FieldType {
    FieldType::new(TypeCode::Long)
}

pub(crate) fn varchar(flen: i32) -> FieldType {
    FieldType {
        flen,
        ..FieldType::new(TypeCode::Varchar)
    }
}

pub(crate) fn index(name: &str, columns: &[&str]) -> IndexSpec {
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
        unique: false,
        primary: false,
        invisible: false,
        comment: String::new(),
        if_not_exists: false,
        condition: None,
        global: false,
        implicit: false,
        fulltext: None,
        spatial: false,
        vector: None,
        using_btree: false,
    }
}

pub(crate) fn primary_key(column: &str) -> IndexSpec {
    IndexSpec {
        primary: true,
        ..index("PRIMARY", &[column])
    }
}

pub(crate) fn add_index(name: &str, columns: &[&str]) -> AlterAction {
    AlterAction::AddIndex(index(name, columns))
}

pub(crate) fn drop_index(name: &str) -> AlterAction {
    AlterAction::DropIndex {
        name: Name::new(name),
        if_exists: false,
    }
}

pub(crate) fn add_first_column(name: &str, ty: FieldType) -> AlterAction {
    AlterAction::AddColumn {
        column: Box::new(ColumnInfo::new(name, ty)),
        position: Some(ColumnPosition::First),
        if_not_exists: false,
    }
}

pub(crate) fn drop_column(name: &str) -> AlterAction {
    AlterAction::DropColumn {
        name: Name::new(name),
        if_exists: false,
    }
}

pub(crate) fn modify(name: &str, ty: FieldType) -> AlterAction {
    AlterAction::ModifyColumn {
        name: Name::new(name),
        column: Box::new(ColumnInfo::new(name, ty)),
        position: None,
    }
}

pub(crate) fn rename(from: &str, to: &str) -> AlterAction {
    AlterAction::RenameColumn {
        from: Name::new(from),
        to: Name::new(to),
    }
}

pub(crate) fn add_check(name: &str, condition: &str) -> AlterAction {
    AlterAction::AddCheck(CheckInfo {
        id: 0,
        name: Name::new(name),
        table: Name::new("t"),
        columns: Vec::new(),
        enforced: true,
        in_column: false,
        validates_strictly: false,
        condition: condition.into(),
        state: SchemaState::None,
    })
}
