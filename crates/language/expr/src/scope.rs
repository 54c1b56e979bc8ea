//! The name resolution interface between the expression builder and the planner.

use std::fmt;

use ilmenite_error::{Error, Result};
use ilmenite_fulltext::SearchMode;
use ilmenite_kernel::compare::Comparer;
use ilmenite_kernel::context::SubqueryId;
use ilmenite_kernel::types;
use ilmenite_parser::sql::{ColumnRef, Over, Query, Span, Window};
use ilmenite_types::FieldType;

use crate::agg::call::AggregateCall;
use crate::node::{Coercibility, Expr, SubqueryUse};
use crate::options::ExprUse;
use crate::window::WindowCall;

/// A column name of the form `[[schema.]table.]column`, in the letter case used in the statement.
#[derive(Debug, Clone, Copy)]
pub struct ColumnName<'a> {
    pub schema: Option<&'a str>,
    pub table: Option<&'a str>,
    pub column: &'a str,
    pub span: Span,
}

impl<'a> From<&'a ColumnRef> for ColumnName<'a> {
    fn from(column: &'a ColumnRef) -> Self {
        ColumnName {
            schema: column.database.as_deref(),
            table: column.table.as_deref(),
            column: &column.name,
            span: column.span,
        }
    }
}

impl fmt::Display for ColumnName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in [self.schema, self.table].into_iter().flatten() {
            write!(f, "{part}.")?;
        }
        f.write_str(self.column)
    }
}

/// The planner's description of a subquery that it has bound.
#[derive(Debug, Clone)]
pub struct BoundSubquery {
    pub id: SubqueryId,
    /// The type and collation coercibility of each output column.
    pub columns: Vec<(FieldType, Coercibility)>,
    /// The output columns that are constants, with their positions.
    pub constants: Vec<(usize, Expr)>,
    pub has_tables: bool,
    /// Whether the subquery returns the same rows for every outer row.
    pub fixed: bool,
    /// Whether the subquery has side effects. See [`Expr::has_effect`].
    pub has_effect: bool,
    /// The estimated number of rows that the subquery returns.
    pub rows: usize,
}

/// Resolves the names, subqueries and aggregates in an expression. The planner implements this trait. Most
/// default methods reject the construct with an error.
pub trait Scope {
    /// Resolves a name to an `Expr::column`, an `Expr::outer` or the expression of an alias. Fails with error
    /// 1054 if the name is unknown, or 1052 if it is ambiguous.
    fn column(&mut self, name: &ColumnName<'_>) -> Result<Expr>;

    fn usage(&self) -> ExprUse {
        ExprUse::Query
    }

    /// Returns the distance of a VECTOR index on `column`, if that is a column of a table.
    fn indexed_metric(&self, _column: &Expr) -> Option<ilmenite_vector::Metric> {
        None
    }

    /// Resolves `VALUES(col)` in ON DUPLICATE KEY UPDATE to the slot of the value that would have been
    /// inserted.
    fn inserted_value(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        Err(Error::unknown_column(name, "field list"))
    }

    /// Resolves `DEFAULT(col)`.
    fn default_value(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        Err(Error::unknown_column(name, "field list"))
    }

    fn subquery(&mut self, _query: &Query, _usage: SubqueryUse) -> Result<BoundSubquery> {
        Err(Error::not_supported_yet("a subquery in this context"))
    }

    /// Tells the scope how a subquery's rows will be compared. `columns` are expressions that convert the
    /// subquery's output columns to the types that `comparers` expect.
    fn compared(
        &mut self,
        _id: SubqueryId,
        _usage: SubqueryUse,
        _columns: Vec<Expr>,
        _comparers: &[Comparer],
    ) {
    }

    /// Resolves `MATCH (columns) AGAINST (text)` to an `Expr::relevance`.
    fn relevance(&mut self, _columns: &[ColumnName<'_>], _text: Expr, _mode: SearchMode) -> Result<Expr> {
        Err(Error::not_supported_yet("MATCH outside a query on a table"))
    }

    /// Notifies the scope that the arguments of an aggregate are about to be compiled.
    fn aggregate_begins(&mut self) {}

    /// Registers a compiled aggregate call, and returns the expression for its result: an `Op::Aggregate`
    /// placeholder or a column.
    fn aggregate(&mut self, _call: AggregateCall) -> Result<Expr> {
        Err(Error::invalid_group_func())
    }

    /// Resolves `GROUPING(…)` with these arguments. Fails with error 1111 if the query has no ROLLUP.
    fn grouping(&mut self, _args: Vec<Expr>) -> Result<Expr> {
        Err(Error::invalid_group_func())
    }

    /// Resolves `over` to a complete window specification, expanding named windows. The builder compiles the
    /// specification's expressions next. Fails with error 3593 where window functions are not allowed.
    fn window_begins(&mut self, function: &str, _over: &Over) -> Result<Window> {
        Err(Error::window_function_misplaced(function))
    }

    /// Registers a compiled window function call, and returns the placeholder for its result
    /// (`Expr::window`).
    fn window(&mut self, _call: WindowCall) -> Result<Expr> {
        Err(Error::bug(
            "a window function was compiled in a clause that does not allow window functions",
        ))
    }

    /// Resolves the `index`th `?` placeholder, either to an `Expr::param` with the bound value's type or to
    /// the value itself as a constant.
    fn parameter(&mut self, _index: usize) -> Result<Expr> {
        Err(Error::syntax("'?'"))
    }

    /// Fails if the statement was cancelled. The builder calls this periodically, because long statements
    /// take a long time to compile.
    fn check_cancelled(&self) -> Result<()> {
        Ok(())
    }

    /// Returns the type of the user variable `name`, and whether the statement assigns to the variable.
    fn user_variable(&mut self, _name: &str) -> (FieldType, bool) {
        (types::string(types::MAX_TEXT, types::DEFAULT_COLLATION), false)
    }

    /// Records that the statement assigns to a user variable (`@name := …`).
    fn assign_variable(&mut self, _name: &str) -> Result<()> {
        Err(Error::not_supported_yet(
            "assignment to a user variable in this context",
        ))
    }

    fn has_sequence(&self, _database: &str, _name: &str) -> bool {
        false
    }

    /// Checks that this sequence may be read here, or modified if `moves` is set.
    fn check_sequence(&mut self, _database: &str, _name: &str, _moves: bool) -> Result<()> {
        Ok(())
    }

    /// Returns whether an unqualified call of `name`, a built-in function that MySQL lacks, refers to a stored
    /// function instead.
    fn overrides_built_in(&mut self, _name: &str) -> bool {
        false
    }

    /// Binds a call of a function that is not built in. The database and the name are as written. Returns
    /// `None` if the scope has no stored functions.
    fn stored_function(
        &mut self,
        _database: Option<&str>,
        _name: &str,
        _args: Vec<Expr>,
    ) -> Result<Option<Expr>> {
        Ok(None)
    }

    /// Returns the type of a system variable. Fails with error 1193 if the variable does not exist.
    fn system_variable(&mut self, name: &str, _global: bool) -> Result<FieldType> {
        Err(Error::unknown_system_variable(name))
    }
}

/// A scope without columns, for SET, LIMIT and VALUES without a table.
pub struct NoColumns;

impl Scope for NoColumns {
    fn column(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        Err(Error::unknown_column(name, "field list"))
    }
}
