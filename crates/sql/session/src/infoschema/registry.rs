//! Looks up virtual tables by name and supplies their rows to the executor.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{Row, VirtualFilter, VirtualRows};
use ilmenite_planner::{VirtualTable, virtual_schema};

use super::define::Table;
use super::{
    cluster, columns, constraints, ddl, empty, mysql, objects, privileges, server, statements, transactions,
    variables, views,
};
use crate::context::SessionContext;

struct Registry {
    all: Vec<Arc<Table>>,
    /// The tables, keyed by lowercase schema and table name.
    by_name: HashMap<(&'static str, String), Arc<Table>>,
}

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
    let definitions = [
        objects::TABLES,
        super::tables::TABLES,
        columns::TABLES,
        constraints::TABLES,
        server::TABLES,
        privileges::TABLES,
        variables::TABLES,
        mysql::TABLES,
        ddl::TABLES,
        cluster::TABLES,
        super::hot_ranges::TABLES,
        statements::SUMMARY,
        statements::SLOW,
        statements::INDEX_USAGE,
        views::TABLES,
        transactions::TABLES,
        empty::TABLES,
    ];
    let all: Vec<Arc<Table>> = definitions
        .into_iter()
        .flatten()
        .map(|definition| Arc::new(Table::new(definition)))
        .collect();
    let by_name = all
        .iter()
        .map(|table| ((table.schema(), table.name().to_lowercase()), table.clone()))
        .collect();
    Registry { all, by_name }
});

/// Returns all virtual tables.
pub(crate) fn tables() -> &'static [Arc<Table>] {
    &REGISTRY.all
}

/// Looks up a virtual table by schema and name, ignoring case.
pub(crate) fn resolve(schema: &str, table: &str) -> Option<Arc<Table>> {
    let schema = virtual_schema(schema)?;
    REGISTRY.by_name.get(&(schema, table.to_lowercase())).cloned()
}

#[async_trait]
impl VirtualRows for SessionContext {
    async fn rows(&self, table: &dyn VirtualTable, filter: &VirtualFilter) -> Result<Vec<Row>> {
        let (schema, name) = (table.schema(), table.name());
        let found = resolve(schema, name).ok_or_else(|| Error::no_such_table(schema, name))?;
        found.rows(self, filter).await
    }
}
