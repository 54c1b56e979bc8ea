//! Builds the longer ALTER TABLE clauses of the matrix's scenarios.

use ilmenite_alter::{AlterAction, ColumnPosition, ForeignKeySpec, IndexSpec};
use ilmenite_catalog::{CheckInfo, FulltextInfo, FulltextParser, Name, ReferentialAction, SchemaState};
use ilmenite_types::{FieldFlags, FieldType, GeometryType};

use super::cell::{Kind, Size};
use crate::common::*;

/// Adds the geometry or VECTOR column `g`, which changes with `b`.
pub(super) fn searched_column(kind: Kind) -> AlterAction {
    let (ty, expression) = match kind {
        Kind::Vector => (
            FieldType::vector(2),
            "to_vector(concat('[', id, ',', crc32(b) % 999, ']'))",
        ),
        _ => (
            FieldType::geometry(GeometryType::Geometry, Some(0)),
            "linestring(point(id, 0), point(0, crc32(b) % 999))",
        ),
    };
    let mut column = Box::new(ilmenite_catalog::ColumnInfo::new("g", ty));
    column.field_type.flags.set(FieldFlags::NOT_NULL, true);
    (column.generated.expression, column.generated.stored) = (expression.into(), true);
    AlterAction::AddColumn {
        column,
        position: None,
        if_not_exists: false,
    }
}

/// Builds a FULLTEXT index on `b`. On the large table it omits short words, so that it is about as large as
/// the other scenarios' indexes.
pub(super) fn fulltext(size: Size) -> IndexSpec {
    let parser = FulltextParser::Words {
        min_chars: if size == Size::Large { 8 } else { 3 },
        max_chars: 84,
    };
    IndexSpec {
        fulltext: Some(Box::new(FulltextInfo::new(parser, None))),
        ..key("i", &["b"])
    }
}

/// Builds the actions for `DROP PRIMARY KEY, DROP id, ADD id INT AUTO_INCREMENT PRIMARY KEY FIRST, ADD KEY i (a)`.
pub(super) fn renumbered() -> Vec<AlterAction> {
    let mut column = Box::new(int("id"));
    column.field_type.flags.set(FieldFlags::AUTO_INCREMENT, true);
    vec![
        AlterAction::DropPrimaryKey,
        AlterAction::DropColumn {
            name: Name::new("id"),
            if_exists: false,
        },
        AlterAction::AddColumn {
            column,
            position: Some(ColumnPosition::First),
            if_not_exists: false,
        },
        add(primary(&["id"])),
        add(key("i", &["a"])),
    ]
}

/// Builds `FOREIGN KEY (id) REFERENCES t (id)`.
pub(super) fn referring() -> ForeignKeySpec {
    ForeignKeySpec {
        is_restored: false,
        name: None,
        index_name: None,
        keys_before: 0,
        columns: vec![Name::new("id")],
        ref_schema: Name::new("test"),
        ref_table: Name::new("t"),
        ref_columns: vec![Name::new("id")],
        on_delete: ReferentialAction::None,
        on_update: ReferentialAction::None,
    }
}

/// Builds the actions for `ADD s INT AS (a + 1) STORED, ADD CONSTRAINT c CHECK (s > 0)`.
pub(super) fn computed() -> Vec<AlterAction> {
    let mut column = int("s");
    column.generated.expression = "a + 1".into();
    column.generated.stored = true;
    let check = CheckInfo {
        id: 0,
        name: Name::new("c"),
        table: Name::new("t"),
        columns: Vec::new(),
        enforced: true,
        in_column: false,
        validates_strictly: false,
        condition: "s > 0".into(),
        state: SchemaState::None,
    };
    let column = AlterAction::AddColumn {
        column: Box::new(column),
        position: None,
        if_not_exists: false,
    };
    vec![column, AlterAction::AddCheck(check)]
}
