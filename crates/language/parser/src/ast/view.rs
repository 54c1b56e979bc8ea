//! Syntax trees for CREATE VIEW and ALTER VIEW.

use super::name::{AccountName, TableName};
use crate::sql::QueryText;

#[derive(Debug, Clone, PartialEq)]
pub struct CreateView {
    pub view: TableName,
    /// Whether OR REPLACE was specified.
    pub replace: bool,
    /// Whether this is ALTER VIEW, which requires the view to exist.
    pub alter: bool,
    /// The explicit column names. If the list is empty, the query's column names are used.
    pub columns: Vec<String>,
    pub algorithm: ViewAlgorithm,
    /// The DEFINER account. The default is the user that creates the view.
    pub definer: Option<AccountName>,
    /// Whether the view has SQL SECURITY INVOKER, so that its users need privileges on the underlying tables.
    pub invoker: bool,
    pub query: QueryText,
    pub check: ViewCheck,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ViewAlgorithm {
    Undefined,
    Merge,
    TempTable,
}

/// The WITH CHECK OPTION clause, which rejects writes of rows that the view would not show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ViewCheck {
    None,
    Local,
    Cascaded,
}
