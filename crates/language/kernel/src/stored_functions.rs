//! The interface through which expressions call stored functions.

use std::pin::Pin;
use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_types::{Datum, FieldType};

/// One call of a stored function in a statement, as the planner has bound it.
#[derive(Debug, PartialEq)]
pub struct StoredFunctionCall {
    pub database: String,
    pub name: String,
    /// The catalog's ID of the function's definition.
    pub id: i64,
    pub returns: FieldType,
    /// Whether the function is declared DETERMINISTIC.
    pub deterministic: bool,
    /// The types of the argument expressions. The values are not yet converted to the parameters' types.
    pub argument_types: Vec<FieldType>,
    /// The user and host of the view definer on whose behalf the function is called. It is `None` if the
    /// caller is the statement's own user.
    pub caller: Option<(String, String)>,
}

/// Runs stored functions inside the current statement.
pub trait StoredFunctions: Send + Sync {
    /// Returns the function's result, which has the type `call.returns`.
    fn call(self: Arc<Self>, call: Arc<StoredFunctionCall>, arguments: Vec<Datum>) -> FunctionFuture;
}

pub type FunctionFuture = Pin<Box<dyn Future<Output = Result<Datum>> + Send>>;
