//! Translates foreign key definitions.

use ilmenite_alter::{ForeignKeySpec, TableName as Target};
use ilmenite_catalog::{Name, ReferentialAction};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{ForeignKeyDef, ReferenceAction, TableName};

use super::TranslateContext;

/// Translates a foreign key of the table `of`. `earlier` is the number of indexes declared inside column
/// definitions. It is added to `def.keys_before`, which counts only table-level indexes, to give the position
/// of the foreign key's implicit index.
pub(crate) fn foreign_key(
    def: &ForeignKeyDef,
    earlier: usize,
    of: &Target,
    ctx: &TranslateContext<'_>,
) -> Result<ForeignKeySpec> {
    if def.columns.len() != def.ref_columns.len() {
        let name = def.name.as_deref().unwrap_or("foreign key without name");
        let reason = "Key reference and table reference don't match";
        return Err(Error::wrong_foreign_key(name, reason));
    }
    let parent = ctx.target(&TableName {
        database: Some(match &def.ref_table.database {
            Some(database) => database.clone(),
            None => of.schema.original.clone(),
        }),
        name: def.ref_table.name.clone(),
    })?;
    let names = |names: &[String]| names.iter().map(Name::new).collect();
    Ok(ForeignKeySpec {
        is_restored: false,
        name: def.name.as_deref().map(Name::new),
        index_name: def.index_name.as_deref().map(Name::new),
        keys_before: earlier + def.keys_before,
        columns: names(&def.columns),
        ref_schema: parent.schema,
        ref_table: parent.table,
        ref_columns: names(&def.ref_columns),
        on_delete: action(def.on_delete),
        on_update: action(def.on_update),
    })
}

fn action(action: Option<ReferenceAction>) -> ReferentialAction {
    match action {
        None => ReferentialAction::None,
        Some(ReferenceAction::Restrict) => ReferentialAction::Restrict,
        Some(ReferenceAction::NoAction) => ReferentialAction::NoAction,
        Some(ReferenceAction::SetDefault) => ReferentialAction::SetDefault,
        Some(ReferenceAction::Cascade) => ReferentialAction::Cascade,
        Some(ReferenceAction::SetNull) => ReferentialAction::SetNull,
    }
}
