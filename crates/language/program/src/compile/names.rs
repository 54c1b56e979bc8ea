//! Resolves the names that a program declares, and the columns of a trigger's rows. All are
//! case-insensitive.

use std::collections::HashMap;

use ilmenite_error::{Error, Result};
use ilmenite_parser::{ConditionValue, TriggerEvent, TriggerTiming, VariableName};

use super::Compiler;
use crate::instruction::{Target, Variable, VariableKind};

/// The declarations of one block, by lowercase name.
#[derive(Default)]
pub(super) struct BlockNames {
    pub variables: HashMap<String, usize>,
    pub conditions: HashMap<String, ConditionValue>,
    pub cursors: HashMap<String, usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum TriggerRow {
    New,
    Old,
}

impl Compiler {
    /// Returns the declarations of the innermost block.
    pub(super) fn block_names(&mut self) -> &mut BlockNames {
        let innermost = self.blocks.len() - 1;
        &mut self.blocks[innermost]
    }

    /// Allocates a slot, which no name refers to yet.
    pub(super) fn add_variable(&mut self, name: &str, kind: VariableKind) -> usize {
        let name = name.to_owned();
        self.program.variables.push(Variable { name, kind });
        self.program.variables.len() - 1
    }

    /// Adds a slot to the current scope and block. Returns false if the block already has its name.
    pub(super) fn make_visible(&mut self, slot: usize) -> bool {
        self.program.scopes[self.scope].variables.push(slot);
        let name = self.program.variables[slot].name.to_lowercase();
        self.block_names().variables.insert(name, slot).is_none()
    }

    /// Returns the innermost declaration of `name` among the kind of declarations that `of` selects.
    fn declared<T: Copy>(&self, name: &str, of: fn(&BlockNames) -> &HashMap<String, T>) -> Option<T> {
        let name = name.to_lowercase();
        self.blocks
            .iter()
            .rev()
            .find_map(|block| of(block).get(&name).copied())
    }

    pub(super) fn find_variable(&self, name: &str) -> Option<usize> {
        self.declared(name, |block| &block.variables)
    }

    pub(super) fn variable(&self, name: &str) -> Result<usize> {
        self.find_variable(name)
            .ok_or_else(|| Error::undeclared_variable(name))
    }

    pub(super) fn target(&self, name: &VariableName) -> Result<Target> {
        match name {
            VariableName::Local(name) => self.variable(name).map(Target::Slot),
            VariableName::User(name) => Ok(Target::User(name.clone())),
        }
    }

    pub(super) fn condition(&self, name: &str) -> Result<ConditionValue> {
        let found = self.declared(name, |block| &block.conditions);
        found.ok_or_else(|| Error::undefined_condition(name))
    }

    pub(super) fn cursor(&self, name: &str) -> Result<usize> {
        let found = self.declared(name, |block| &block.cursors);
        found.ok_or_else(|| Error::undefined_cursor(name))
    }

    /// Returns the row that a qualifier names. Outside a trigger, NEW and OLD are ordinary names.
    pub(super) fn trigger_row(&self, qualifier: &str) -> Option<TriggerRow> {
        let rows = [("NEW", TriggerRow::New), ("OLD", TriggerRow::Old)];
        let found = rows
            .into_iter()
            .find(|(name, _)| qualifier.eq_ignore_ascii_case(name));
        self.trigger.and(found).map(|(_, row)| row)
    }

    /// Returns the slot of a column of NEW or OLD, which is allocated when the column is first mentioned.
    pub(super) fn row_column(&mut self, row: TriggerRow, column: &str) -> Result<usize> {
        let kind = match (row, self.trigger) {
            (TriggerRow::New, Some((_, TriggerEvent::Delete))) => {
                return Err(Error::no_such_trigger_row("NEW", "DELETE"));
            }
            (TriggerRow::Old, Some((_, TriggerEvent::Insert))) => {
                return Err(Error::no_such_trigger_row("OLD", "INSERT"));
            }
            (TriggerRow::New, _) => VariableKind::New,
            (TriggerRow::Old, _) => VariableKind::Old,
        };
        let key = (row, column.to_lowercase());
        if let Some(slot) = self.row_columns.get(&key) {
            return Ok(*slot);
        }
        let slot = self.add_variable(column, kind);
        self.program.scopes[0].variables.push(slot);
        self.row_columns.insert(key, slot);
        Ok(slot)
    }

    /// Works like `row_column` for the target of an assignment.
    pub(super) fn writable_row_column(&mut self, row: TriggerRow, column: &str) -> Result<usize> {
        if row == TriggerRow::Old {
            return Err(Error::trigger_row_is_read_only("OLD", ""));
        }
        let slot = self.row_column(row, column)?;
        match self.trigger {
            Some((TriggerTiming::After, _)) => Err(Error::trigger_row_is_read_only("NEW", "after ")),
            _ => Ok(slot),
        }
    }
}
