//! What the names in an expression mean: the planner's side of building.

use std::fmt;

use ilmenite_error::{Error, Result};
use ilmenite_types::FieldType;
use sqlparser::ast::{Query, WindowSpec, WindowType};

use crate::agg::call::AggregateCall;
use crate::context::SubqueryId;
use crate::kernel::compare::Comparer;
use crate::node::{Coercibility, Expr, SubqueryUse};
use crate::types;
use crate::window::WindowCall;

/// A column as written: `[[schema.]table.]column`, in the writer's case.
#[derive(Debug, Clone, Copy)]
pub struct ColumnName<'a> {
    pub schema: Option<&'a str>,
    pub table: Option<&'a str>,
    pub column: &'a str,
}

impl fmt::Display for ColumnName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in [self.schema, self.table].into_iter().flatten() {
            write!(f, "{part}.")?;
        }
        f.write_str(self.column)
    }
}

/// A subquery the planner took over.
#[derive(Debug, Clone)]
pub struct BoundSubquery {
    pub id: SubqueryId,
    /// The type of each column, and how much its collation counts.
    pub columns: Vec<(FieldType, Coercibility)>,
    /// It has the same rows for every outer row.
    pub fixed: bool,
    /// See [`Expr::has_effect`].
    pub has_effect: bool,
    /// About so many.
    pub rows: usize,
}

/// What the names in an expression mean. The planner implements it; what it does not offer is an error.
pub trait Scope {
    /// The column (`Expr::column`, `Expr::outer`, or what an alias stands for); 1054 or 1052 when there is not exactly one.
    fn column(&mut self, name: &ColumnName<'_>) -> Result<Expr>;

    /// `VALUES(col)` of ON DUPLICATE KEY UPDATE: the slot of the value that would have been inserted.
    fn inserted_value(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        Err(Error::unknown_column(name, "field list"))
    }

    /// `DEFAULT(col)`.
    fn default_value(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        Err(Error::unknown_column(name, "field list"))
    }

    fn subquery(&mut self, _query: &Query, _usage: SubqueryUse) -> Result<BoundSubquery> {
        Err(Error::not_supported_yet("a subquery here"))
    }

    /// A subquery's rows are compared in these ways, and are wanted as `columns` make them of its own.
    fn compared(
        &mut self,
        _id: SubqueryId,
        _usage: SubqueryUse,
        _columns: Vec<Expr>,
        _comparers: &[Comparer],
    ) {
    }

    /// The arguments of an aggregate come next.
    fn aggregate_begins(&mut self) {}

    /// An aggregate call with compiled arguments; gives what stands for its result (`Expr::aggregate` or `Expr::column`).
    fn aggregate(&mut self, _call: AggregateCall) -> Result<Expr> {
        Err(Error::invalid_group_func())
    }

    /// `GROUPING(…)` of these; 1111 where nothing is rolled up.
    fn grouping(&mut self, _args: Vec<Expr>) -> Result<Expr> {
        Err(Error::invalid_group_func())
    }

    /// What window `over` says, all of it in one place; names in it come next. 3593 where no window function may stand.
    fn window_begins(&mut self, function: &str, _over: &WindowType) -> Result<WindowSpec> {
        Err(Error::window_function_misplaced(function))
    }

    /// A window function, compiled; gives what stands for its result (`Expr::window`).
    fn window(&mut self, _call: WindowCall) -> Result<Expr> {
        Err(Error::bug("a window function where none may stand"))
    }

    /// The `index`th `?`: `Expr::param` with the bound value's type, or the value itself as a constant.
    fn parameter(&mut self, _index: usize) -> Result<Expr> {
        Err(Error::syntax("'?'"))
    }

    /// An error as soon as the statement is to end: long texts take long to compile.
    fn check_cancelled(&self) -> Result<()> {
        Ok(())
    }

    /// The type of user variable `name`'s value, and whether the statement assigns to it.
    fn user_variable(&mut self, _name: &str) -> (FieldType, bool) {
        (types::string(types::MAX_TEXT, types::DEFAULT_COLLATION), false)
    }

    /// `@name := …`, a value of that type.
    fn assign_variable(&mut self, _name: &str, _ty: &FieldType) -> Result<()> {
        Err(Error::not_supported_yet("an assignment to a variable here"))
    }

    /// May a function read this sequence here, or move it?
    fn check_sequence(&mut self, _database: &str, _name: &str, _moves: bool) -> Result<()> {
        Ok(())
    }

    /// The type of a system variable; 1193 when there is none.
    fn system_variable(&mut self, name: &str, _global: bool) -> Result<FieldType> {
        Err(Error::unknown_system_variable(name))
    }
}

/// A scope without columns: for SET, LIMIT, VALUES without a table.
pub struct NoColumns;

impl Scope for NoColumns {
    fn column(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        Err(Error::unknown_column(name, "field list"))
    }
}
