//! Implements `Scope` for a query block, so that `ExprBuilder` can resolve the column names, subqueries,
//! parameters and variables in its expressions.

use std::ops::ControlFlow;

use ilmenite_error::{Error, Result};
use ilmenite_expr::{
    AggregateCall, BoundSubquery, ColumnName, Comparer, Expr, ExprUse, Op, Scope, SearchMode, SubqueryId,
    SubqueryUse, UserVariable, WindowCall,
};
use ilmenite_parser::sql::{Expr as Ast, Over, Query, Window, walk_expressions};
use ilmenite_plan::Privilege;
use ilmenite_types::{Datum, FieldType, TypeCode};

use super::defaults::{RowScope, base_column, default_expr};
use super::named_windows::whole_window;
use super::{Binder, Clause};

/// The name resolution scope of one query block, as used by `ExprBuilder`.
pub(super) struct BlockScope<'s, 'a> {
    pub binder: &'s mut Binder<'a>,
    pub level: usize,
    /// Whether the expression being bound is a bare column name.
    pub alone: bool,
    /// For each aggregate being bound, innermost last, the number of outer references that each query block
    /// had before the aggregate's arguments were bound. References added since then are removed if an outer
    /// query computes the aggregate.
    pub read_before: Vec<Vec<usize>>,
    /// The clause that contains the window function being bound.
    pub around_window: Clause,
}

impl Binder<'_> {
    /// Records the user variables that the statement assigns anywhere, because a read of one is not a constant even
    /// if it precedes the assignment.
    fn find_assignments(&mut self) {
        let Some(statement) = self.unsearched.take() else {
            return;
        };
        walk_expressions(statement, &mut |expr| {
            if let Ast::Assign { variable, .. } = expr {
                self.env.note_assigned(&variable.to_lowercase());
            }
            ControlFlow::Continue(())
        });
    }

    pub(super) fn parameter(&self, index: usize) -> Result<Expr> {
        if self.env.mode.describing && self.env.eval.params().is_empty() {
            return Ok(Expr::param(index, FieldType::new(TypeCode::Null)));
        }
        let value = self
            .env
            .eval
            .params()
            .get(index)
            .ok_or_else(|| Error::wrong_arguments("EXECUTE"))?;
        let mut ty = type_of_value(value);
        let collation = self.env.options.collation;
        // Give a string parameter of unknown collation the connection's collation, but only if that character
        // set is stored without conversion. Otherwise a parameter that holds binary data would be converted
        // as if it were text.
        let supposed = Some(collation).filter(|collation| collation.charset().is_kept());
        if let Datum::Bytes(_) = value
            && let Some(collation) = self.env.context.parameter_collation(index).or(supposed)
        {
            ty.collation = collation;
        }
        Ok(Expr::param(index, ty).with_text_form(ilmenite_expr::TextForm::of(value)))
    }
}

fn type_of_variable(variable: &UserVariable) -> FieldType {
    let mut ty = type_of_value(&variable.value);
    if matches!(variable.value, Datum::Bytes(_)) {
        ty.collation = variable.collation;
    }
    ty
}

/// Infers a type for an untyped value, such as a parameter or a user variable.
pub fn type_of_value(value: &Datum) -> FieldType {
    let mut ty = FieldType::new(match value {
        Datum::Null => TypeCode::Null,
        Datum::Int(_) | Datum::UInt(_) | Datum::Enum(_) | Datum::Set(_) => TypeCode::LongLong,
        Datum::Bit(_) => TypeCode::Bit,
        Datum::Float(_) => TypeCode::Float,
        Datum::Double(_) => TypeCode::Double,
        Datum::Decimal(_) => TypeCode::NewDecimal,
        Datum::Bytes(_) => TypeCode::VarString,
        Datum::Time(time) => match time.kind() {
            ilmenite_types::TimeKind::Date => TypeCode::Date,
            _ => TypeCode::DateTime,
        },
        Datum::Duration(_) => TypeCode::Duration,
        Datum::Json(_) => TypeCode::Json,
    });
    match value {
        Datum::UInt(_) | Datum::Enum(_) | Datum::Set(_) => {
            ty.flags.set(ilmenite_types::FieldFlags::UNSIGNED, true);
            ty.flen = 20;
        }
        Datum::Int(_) => ty.flen = 20,
        Datum::Bit(_) => ty.flen = 64,
        Datum::Decimal(d) => {
            ty.flen = i32::from(d.precision());
            ty.decimal = i32::from(d.scale());
        }
        Datum::Bytes(bytes) => ty.flen = i32::try_from(bytes.len()).unwrap_or(i32::MAX),
        Datum::Time(time) => ty.decimal = i32::from(time.fsp()),
        Datum::Duration(duration) => ty.decimal = i32::from(duration.fsp()),
        _ => {}
    }
    ty
}

impl BlockScope<'_, '_> {
    fn clause(&self) -> Clause {
        self.binder.blocks[self.level].clause
    }

    fn unknown(&self, name: &ColumnName<'_>) -> Error {
        Error::unknown_column(name, self.clause().as_str())
    }
}

impl Scope for BlockScope<'_, '_> {
    fn column(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        self.binder.named(self.level, name, self.alone)
    }

    fn usage(&self) -> ExprUse {
        match self.binder.env.eval.is_strict() {
            true => ExprUse::StrictWrite,
            false => ExprUse::Query,
        }
    }

    fn indexed_metric(&self, column: &Expr) -> Option<ilmenite_vector::Metric> {
        let (_, index) = self.binder.blocks[self.level].vector_indexes(column).next()?;
        Some(index.vector_metric()?.distance())
    }

    fn inserted_value(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        // Outside ON DUPLICATE KEY UPDATE, VALUES() returns NULL, as in MySQL.
        Ok(self
            .binder
            .inserted_value(self.level, name)?
            .unwrap_or_else(Expr::null))
    }

    fn default_value(&mut self, name: &ColumnName<'_>) -> Result<Expr> {
        let (source, column) = self
            .binder
            .find_in_block(self.level, name, self.clause())?
            .ok_or_else(|| self.unknown(name))?;
        let named = &self.binder.blocks[self.level].sources[source];
        self.binder.check_readable(named, [column].into_iter())?;
        let (info, column) = base_column(
            &self.binder.shared,
            &self.binder.blocks[self.level],
            (source, column),
        )
        .ok_or_else(|| Error::no_default_for_field(name.column))?;
        let row = &mut RowScope {
            table: info,
            read: &mut |_| Err(Error::default_function_of_expression()),
        };
        default_expr(self.binder.env, row, column)
    }

    fn subquery(&mut self, query: &Query, usage: SubqueryUse) -> Result<BoundSubquery> {
        self.binder.subquery(self.level, query, usage)
    }

    fn compared(&mut self, id: SubqueryId, _: SubqueryUse, columns: Vec<Expr>, comparers: &[Comparer]) {
        let block = &mut self.binder.blocks[self.level];
        let Some(at) = block.subquery_position(id) else {
            return;
        };
        block.subqueries[at].comparers = comparers.to_vec();
        let is_unchanged =
            |(at, column): (usize, &Expr)| matches!(column.op, Op::Column { slot, .. } if slot == at);
        if !columns.iter().enumerate().all(is_unchanged) {
            block.subqueries[at].conversions = columns;
        }
    }

    fn relevance(&mut self, columns: &[ColumnName<'_>], text: Expr, mode: SearchMode) -> Result<Expr> {
        self.binder.relevance(self.level, columns, text, mode)
    }

    fn aggregate_begins(&mut self) {
        let read = self.binder.blocks.iter().map(|block| block.outer.len());
        self.read_before.push(read.collect());
        self.binder.blocks[self.level].in_aggregate = true;
    }

    fn aggregate(&mut self, call: AggregateCall) -> Result<Expr> {
        self.binder
            .env
            .type_parameters(|types| types.derive_aggregate(&call));
        let read_before = self.read_before.pop().unwrap_or_default();
        self.binder.blocks[self.level].in_aggregate = !self.read_before.is_empty();
        self.binder.aggregate(self.level, call, &read_before)
    }

    fn grouping(&mut self, args: Vec<Expr>) -> Result<Expr> {
        let block = &self.binder.blocks[self.level];
        match block.rollup && block.clause.may_aggregate() {
            true => Ok(Expr::grouping(args)),
            false => Err(Error::invalid_group_func()),
        }
    }

    fn window_begins(&mut self, function: &str, over: &Over) -> Result<Window> {
        let block = &mut self.binder.blocks[self.level];
        if !block.groups || !matches!(block.clause, Clause::Fields | Clause::OrderBy) {
            return Err(Error::window_function_misplaced(function));
        }
        self.around_window = std::mem::replace(&mut block.clause, Clause::Window);
        whole_window(&block.named_windows, over)
    }

    fn window(&mut self, call: WindowCall) -> Result<Expr> {
        self.binder
            .env
            .type_parameters(|types| types.derive_window(&call));
        let block = &mut self.binder.blocks[self.level];
        block.clause = self.around_window;
        let (ty, name) = (call.field_type().clone(), call.to_string());
        block.windows.push(call);
        Ok(Expr::window(block.windows.len() - 1, ty, &name))
    }

    fn parameter(&mut self, index: usize) -> Result<Expr> {
        self.binder.parameter(index)
    }

    fn check_cancelled(&self) -> Result<()> {
        self.binder.env.eval.check_cancelled()
    }

    fn user_variable(&mut self, name: &str) -> (FieldType, bool) {
        self.binder.find_assignments();
        let env = self.binder.env;
        env.variables.borrow_mut().user = true;
        let assigned = env.assigned.borrow();
        let assigned = assigned.iter().find(|(known, _)| known == name);
        let ty = match assigned {
            Some((_, Some(ty))) => Some(ty.clone()),
            // As in MySQL, the variable keeps the type that it had when the statement began.
            _ => env.context.user_variable(name).map(type_of_variable),
        };
        // A user variable that has no value yet has no known type. Treat it as a string, because the
        // statement may assign a value to it.
        let ty = ty.unwrap_or_else(|| FieldType::new(TypeCode::LongBlob));
        (ty, assigned.is_some())
    }

    fn assign_variable(&mut self, name: &str) -> Result<()> {
        self.binder.env.variables.borrow_mut().user = true;
        self.binder.env.note_assigned(name);
        Ok(())
    }

    /// Checks the privilege on a sequence that is used inside a view, in the view's security context. The
    /// session user's own privilege is checked at execution time.
    fn check_sequence(&mut self, database: &str, name: &str, moves: bool) -> Result<()> {
        let privilege = if moves {
            Privilege::Insert
        } else {
            Privilege::Select
        };
        match self.binder.views.is_empty() {
            true => Ok(()),
            false => self.binder.env.check(privilege, database, name),
        }
    }

    fn has_sequence(&self, database: &str, name: &str) -> bool {
        self.binder.env.context.has_sequence(database, name)
    }

    fn overrides_built_in(&mut self, name: &str) -> bool {
        self.binder.overrides_built_in(name)
    }

    fn stored_function(
        &mut self,
        database: Option<&str>,
        name: &str,
        args: Vec<Expr>,
    ) -> Result<Option<Expr>> {
        self.binder.stored_function(database, name, args).map(Some)
    }

    fn system_variable(&mut self, name: &str, global: bool) -> Result<FieldType> {
        let mut variables = self.binder.env.variables.borrow_mut();
        let used = (name.to_owned(), global);
        if !variables.system.contains(&used) {
            variables.system.push(used);
        }
        drop(variables);
        self.binder.env.context.system_variable_type(name)
    }
}
