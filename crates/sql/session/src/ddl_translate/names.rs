//! Names that pass from one column or index to another within an ALTER TABLE. To MySQL its clauses all speak of the table as it was;
//! a job takes them one after the other.

use ilmenite_catalog::{Name, TableInfo};
use ilmenite_ddl::{AlterAction as Action, ColumnPosition};
use ilmenite_error::{Error, Result};

/// The name that an action takes from a column, or (`true`) from an index.
fn freed(action: &Action) -> Option<(bool, &Name)> {
    match action {
        Action::RenameColumn { from, .. } | Action::DropColumn { name: from, .. } => Some((false, from)),
        Action::ModifyColumn { name, column, .. } if name.lower != column.name.lower => Some((false, name)),
        Action::RenameIndex { from, .. } => Some((true, from)),
        _ => None,
    }
}

/// What is to get a name that a later clause frees has another until the end: `RENAME INDEX a TO b, RENAME INDEX b TO a`.
pub(super) fn rename_by_detour(actions: &mut Vec<Action>) {
    let mut last = Vec::new();
    for at in 0..actions.len() {
        let (before, later) = actions.split_at_mut(at + 1);
        let is_rename = freed(&before[at]).is_some();
        let (is_index, name) = match &mut before[at] {
            Action::RenameColumn { to, .. } => (false, to),
            Action::ModifyColumn { column, .. } if is_rename => (false, &mut column.name),
            Action::RenameIndex { to, .. } => (true, to),
            _ => continue,
        };
        let mut freed = later.iter().filter_map(freed);
        if freed.any(|(of_index, freed)| of_index == is_index && freed.lower == name.lower) {
            let from = Name::new(format!("_$renamed_{at}"));
            let to = std::mem::replace(name, from.clone());
            last.push(match is_index {
                true => Action::RenameIndex { from, to },
                false => Action::RenameColumn { from, to },
            });
        }
    }
    actions.append(&mut last);
}

/// In MySQL the indexes of a column that is dropped go over to a new one of its name. Here they would go, and a unique one with them.
pub(super) fn check_replaced_columns(table: &TableInfo, actions: &[Action]) -> Result<()> {
    let any = |is: &dyn Fn(&Action) -> bool| actions.iter().any(is);
    for index in &table.indexes {
        let goes = any(&|action| match action {
            Action::DropIndex { name, .. } => name.lower == index.name.lower,
            Action::DropPrimaryKey => index.primary,
            _ => false,
        });
        for part in index.columns.iter().filter(|_| !goes) {
            let lower = &part.name.lower;
            if any(&|action| matches!(action, Action::DropColumn { name, .. } if name.lower == *lower))
                && any(
                    &|action| matches!(action, Action::AddColumn { column, .. } if column.name.lower == *lower),
                )
            {
                return Err(Error::unsupported_ddl(format!(
                    "dropping and adding column '{}' at once: drop and add index '{}' with it",
                    part.name, index.name
                )));
            }
        }
    }
    Ok(())
}

/// AFTER speaks of the names that the statement leaves; a job would go by whatever has the name at that moment.
pub(super) fn check_positions(actions: &[Action]) -> Result<()> {
    for (at, action) in actions.iter().enumerate() {
        if let Action::AddColumn { position, .. } | Action::ModifyColumn { position, .. } = action
            && let Some(ColumnPosition::After(name)) = position
            && (actions[at + 1..].iter().filter_map(freed))
                .any(|(of_index, freed)| !of_index && freed.lower == name.lower)
        {
            return Err(Error::unsupported_ddl(format!(
                "AFTER '{name}' before a clause that renames or drops that column: put that clause first"
            )));
        }
    }
    Ok(())
}
