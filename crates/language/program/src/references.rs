//! The tables, columns, routines and system variables that a program names.

use std::collections::BTreeSet;

use ilmenite_parser::TableName;

use crate::instruction::{Program, VariableKind};

/// The names in a program's text, without duplicates. None of them is known to exist. A name without a
/// database belongs to the program's database. Dynamic SQL is not included.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct References {
    /// The tables of queries and DML. A name may also be that of a CTE or a temporary table.
    pub tables: Vec<TableName>,
    /// The tables that DML may change. They include all tables that a multi-table UPDATE or DELETE joins.
    pub written_tables: Vec<TableName>,
    /// The names that are used as columns, sorted and in lowercase, except for those of NEW and OLD.
    pub columns: Vec<String>,
    /// The columns of NEW, as written.
    pub new_columns: Vec<String>,
    /// The columns of OLD, as written.
    pub old_columns: Vec<String>,
    pub procedures: Vec<TableName>,
    /// The functions that are called, including the built-in ones.
    pub functions: Vec<TableName>,
    /// The system variables that are read or assigned, in lowercase.
    pub system_variables: Vec<String>,
}

/// An optional database and a name.
pub(crate) type QualifiedName = (Option<String>, String);

/// The names that the compiler collects. See [`References`].
#[derive(Debug, Default)]
pub(crate) struct NameSets {
    pub tables: BTreeSet<QualifiedName>,
    pub written_tables: BTreeSet<QualifiedName>,
    pub columns: BTreeSet<String>,
    pub procedures: BTreeSet<QualifiedName>,
    pub functions: BTreeSet<QualifiedName>,
    pub system_variables: BTreeSet<String>,
}

impl Program {
    pub fn references(&self) -> References {
        let objects = |names: &BTreeSet<QualifiedName>| {
            let names = names.iter().cloned();
            names
                .map(|(database, name)| TableName { database, name })
                .collect()
        };
        let row_columns = |is_of_row: fn(&VariableKind) -> bool| {
            let columns = self.variables.iter().filter(|variable| is_of_row(&variable.kind));
            columns.map(|column| column.name.clone()).collect()
        };
        References {
            tables: objects(&self.names.tables),
            written_tables: objects(&self.names.written_tables),
            columns: self.names.columns.iter().cloned().collect(),
            new_columns: row_columns(|kind| matches!(kind, VariableKind::New)),
            old_columns: row_columns(|kind| matches!(kind, VariableKind::Old)),
            procedures: objects(&self.names.procedures),
            functions: objects(&self.names.functions),
            system_variables: self.names.system_variables.iter().cloned().collect(),
        }
    }
}
