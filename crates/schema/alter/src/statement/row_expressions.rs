//! Lists the expressions that a statement defines for generated columns, CHECK constraints and indexes.

use ilmenite_catalog::ColumnInfo;
use ilmenite_types::FieldType;

use super::{AlterAction, DdlStatement, IndexSpec};

/// The text of an expression, and the type of its column if it has one.
type RowExpression<'s> = (&'s mut String, Option<&'s FieldType>);

fn of_column(column: &mut ColumnInfo) -> RowExpression<'_> {
    (&mut column.generated.expression, Some(&column.field_type))
}

fn of_index(index: &mut IndexSpec) -> impl Iterator<Item = RowExpression<'_>> {
    let parts = index
        .columns
        .iter_mut()
        .filter_map(|part| part.expression.as_mut());
    parts.chain(&mut index.condition).map(|text| (text, None))
}

impl DdlStatement {
    pub fn row_expressions_mut(&mut self) -> Vec<RowExpression<'_>> {
        let mut found = Vec::new();
        match self {
            DdlStatement::CreateTable(create) => {
                let checks = create.table.checks.list.iter_mut();
                found.extend(checks.map(|check| (&mut check.condition, None)));
                found.extend(create.table.columns.iter_mut().map(of_column));
                found.extend(create.indexes.iter_mut().flat_map(of_index));
            }
            DdlStatement::AlterTable { actions, .. } => {
                for action in actions {
                    match action {
                        AlterAction::AddColumn { column, .. } | AlterAction::ModifyColumn { column, .. } => {
                            found.push(of_column(column));
                        }
                        AlterAction::AddCheck(check) => found.push((&mut check.condition, None)),
                        AlterAction::AddIndex(index) => found.extend(of_index(index)),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        found.retain(|(text, _)| !text.is_empty());
        found
    }
}
