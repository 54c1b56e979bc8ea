//! Describes the columns and variables that can receive the fields of an import's files.

use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_formats::{ColumnMapping, ImportTargets, TargetColumn};
use ilmenite_parser::{LoadData, LoadTarget};
use ilmenite_planner::same_name;
use ilmenite_types::FieldFlags;

/// The user variable that receives the fields that are ignored.
const UNUSED: &str = "unused";

pub(crate) fn targets_of(load: &LoadData, table: &TableInfo) -> ImportTargets {
    let target = |column: &ColumnInfo| TargetColumn {
        name: column.name.original.clone(),
        field_type: Some(column.field_type.clone()),
        is_automatic: column.is_generated()
            || column.field_type.flags.has(FieldFlags::AUTO_INCREMENT)
            || load
                .assignments
                .iter()
                .any(|(name, _)| same_name(name, &column.name.original)),
    };
    if load.columns.is_empty() {
        let invisible = table.public_columns().filter(|column| column.invisible);
        return ImportTargets::new(
            table.listed_columns().map(target).collect(),
            invisible.map(target).collect(),
            false,
        );
    }
    let listed = |field: &LoadTarget| {
        let (LoadTarget::Column(name) | LoadTarget::Variable(name)) = field;
        let mut columns = table
            .public_columns()
            .filter(|_| matches!(field, LoadTarget::Column(_)));
        let column = columns.find(|column| same_name(name, &column.name.original));
        column.map(target).unwrap_or_else(|| TargetColumn {
            name: name.clone(),
            field_type: None,
            is_automatic: false,
        })
    };
    let others = table.public_columns().map(target).collect();
    ImportTargets::new(load.columns.iter().map(listed).collect(), others, true)
}

/// Gives the statement the column list that the file's column names call for.
pub(crate) fn apply_mapping(load: &mut LoadData, mapping: &ColumnMapping) {
    if let Some(columns) = &mapping.columns {
        let target = |name: &Option<String>| match name {
            Some(name) => LoadTarget::Column(name.clone()),
            None => LoadTarget::Variable(UNUSED.into()),
        };
        load.columns = columns.iter().map(target).collect();
    }
}
