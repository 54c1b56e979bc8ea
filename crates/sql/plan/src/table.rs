//! The base tables, views and virtual tables that a plan refers to.

use std::sync::Arc;

use ilmenite_catalog::TableRef;
use ilmenite_error::{Error, Result};
use ilmenite_parser::Statements;
use ilmenite_parser::sql::{Query, Statement};
use ilmenite_stats::TableStatistics;
use ilmenite_types::FieldType;

use crate::privilege::PrivilegeChecker;

/// A table's schema and statistics, as seen by one statement.
#[derive(Debug, Clone)]
pub struct ResolvedTable {
    pub database: Arc<str>,
    pub info: TableRef,
    /// The estimated number of rows.
    pub rows: f64,
    /// The estimated number of rows in each partition, in partition order, if known.
    pub partition_rows: Option<Arc<[f64]>>,
    /// The statistics on the table's column values, if any.
    pub statistics: Option<Arc<TableStatistics>>,
    /// The view definition, if this table is a view.
    pub view: Option<Arc<ResolvedView>>,
}

/// The growth factor beyond which a table's statistics are ignored as stale. Statistics collected on an empty
/// table are therefore ignored as soon as it has rows.
const MOST_GROWTH: f64 = 10.0;

impl ResolvedTable {
    /// Returns the statistics unless they are stale.
    pub fn statistics_of_use(&self) -> Option<&Arc<TableStatistics>> {
        let statistics = self.statistics.as_ref();
        statistics.filter(|statistics| self.rows <= statistics.rows as f64 * MOST_GROWTH)
    }
}

/// A view's definition and security context, as seen by one statement.
pub struct ResolvedView {
    /// The parsed SQL text of the view.
    pub statements: Arc<Statements>,
    /// The definer's privileges, which apply to the tables that the view reads. `None` means that the
    /// invoker's privileges apply.
    pub rights: Option<Arc<dyn PrivilegeChecker + Send + Sync>>,
}

impl ResolvedView {
    pub fn query(&self) -> Result<&Query> {
        match self.statements.first().map(|parsed| &parsed.statement) {
            Some(ilmenite_parser::Statement::Query(statement)) => match &**statement {
                Statement::Query(query) => Ok(query),
                _ => Err(Error::bug("the stored view definition is not a query")),
            },
            _ => Err(Error::bug("the stored view definition is not a query")),
        }
    }
}

impl std::fmt::Debug for ResolvedView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("view")
    }
}

/// A column of a virtual table.
#[derive(Debug, Clone, PartialEq)]
pub struct VirtualColumn {
    pub name: &'static str,
    pub field_type: FieldType,
}

/// A table whose rows are generated on demand. The planner needs only its schema, and the executor generates
/// the rows.
pub trait VirtualTable: Send + Sync {
    /// Returns the name of the schema that contains the table.
    fn schema(&self) -> &'static str;
    /// Returns the table's name in its canonical spelling.
    fn name(&self) -> &'static str;
    /// Returns whether MySQL implements this table as a view. If so, result columns use the declared column
    /// names, regardless of how the query spells them.
    fn is_view(&self) -> bool;
    fn columns(&self) -> &[VirtualColumn];
}

impl std::fmt::Debug for dyn VirtualTable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

const VIRTUAL_SCHEMAS: &[&str] = &["information_schema", "mysql", "performance_schema", "sys"];

/// Returns the canonical spelling of `name` if it is a schema that contains virtual tables.
pub fn virtual_schema(name: &str) -> Option<&'static str> {
    VIRTUAL_SCHEMAS
        .iter()
        .copied()
        .find(|schema| schema.eq_ignore_ascii_case(name))
}
