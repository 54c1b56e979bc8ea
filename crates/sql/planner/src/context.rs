//! The planner's interface to the session: tables, privileges, variables and the current database. No call
//! blocks, and the results do not change while a statement is being planned.

use crate::optimizer_switch::{Optimization, OptimizerSwitches};
use std::cell::RefCell;
use std::sync::Arc;

use ilmenite_catalog::ViewInfo;
use ilmenite_catalog::{IndexInfo, RoutineInfo, RoutineKind};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{BuildOptions, EvalContext, ParameterTypes, UserVariable};
use ilmenite_plan::{
    LockMode, Privilege, PrivilegeChecker, PrivilegeExtent, ProbedRange, Resolutions, ResolvedTable,
    UsedVariables, VirtualTable, WildcardExpansion,
};
use ilmenite_store::Timestamp;
use ilmenite_types::FieldType;
use std::sync::atomic::Ordering;

/// The planner's view of a session, including the privileges of the session's user.
pub trait PlanContext: PrivilegeChecker {
    fn database(&self) -> Option<&str>;

    fn switches(&self) -> OptimizerSwitches {
        OptimizerSwitches::default()
    }

    /// Returns whether the store has a coprocessor, whether or not the session currently uses it.
    fn has_coprocessor(&self) -> bool {
        false
    }

    /// Looks up a table, and returns error 1049 (unknown database) or 1146 (unknown table) if it does not
    /// exist. `in_view` is set for names inside a view definition, which cannot refer to the session's
    /// temporary tables.
    fn table(&self, database: &str, table: &str, in_view: bool) -> Result<&ResolvedTable>;

    /// Returns the user's privileges as they apply inside views, where the session's temporary tables are not
    /// visible.
    fn privileges_in_views(&self) -> &dyn PrivilegeChecker;

    /// Returns the virtual table with this name, such as a table of `information_schema`.
    fn virtual_table(&self, database: &str, table: &str) -> Option<Arc<dyn VirtualTable>>;

    fn has_sequence(&self, _database: &str, _name: &str) -> bool {
        false
    }

    /// Looks up a stored function. Fails if the statement cannot call stored functions.
    fn stored_function(&self, _database: &str, _name: &str) -> Result<Option<Arc<RoutineInfo>>> {
        Ok(None)
    }

    fn user_variable(&self, name: &str) -> Option<&UserVariable>;

    /// Returns the collation of a statement parameter that is known to be a binary string or a string in a
    /// specific character set.
    fn parameter_collation(&self, _parameter: usize) -> Option<ilmenite_types::Collation> {
        None
    }

    /// Returns the parameter index and the type of a stored program's variable, if the statement can see one
    /// with this name. `row` is the qualifier, which can be NEW or OLD.
    fn program_variable(&self, _row: Option<&str>, _name: &str) -> Result<Option<(usize, &FieldType)>> {
        Ok(None)
    }

    /// Returns whether the statement runs in a SERIALIZABLE transaction, in which every read takes locks.
    fn is_serializable(&self) -> bool {
        false
    }

    /// Returns the lock that a query without a locking clause takes on the rows of `table`, if it takes one.
    fn implicit_lock(&self, _table: &ResolvedTable) -> Option<LockMode> {
        None
    }

    /// Receives the name of each rewrite that changes the statement, in order.
    fn note_rewrite(&self, _name: &'static str) {}

    /// Returns the type of a system variable, or error 1193 if the variable does not exist.
    fn system_variable_type(&self, name: &str) -> Result<FieldType>;
}

/// Options that control how a statement is planned.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlanMode {
    /// Whether the statement is planned only to describe its result columns. The `?` parameters have no
    /// values yet.
    pub describing: bool,
    /// Whether the plan will be cached and reused with other parameter values, so that it must not depend on
    /// the current values.
    pub keep: bool,
    /// Whether each operator records the alternative plans that were compared.
    pub weighs: bool,
    /// Whether each table scan records its `ScanNotes`.
    pub explains: bool,
    /// Whether the query's results are stored in variables. If so, quotients and averages keep more decimal
    /// digits than they display.
    pub all_digits: bool,
}

/// The environment for planning one statement: the session context and options, and the information collected
/// during binding.
pub struct PlanEnv<'a> {
    pub(crate) context: &'a dyn PlanContext,
    pub(crate) options: BuildOptions,
    /// The context for evaluating constant expressions during planning. It also holds the values of the `?`
    /// parameters.
    pub(crate) eval: EvalContext,
    /// The statement's read timestamp. Indexes that became readable after this timestamp cannot be used.
    pub(crate) read_ts: Timestamp,
    pub(crate) mode: PlanMode,
    /// The variables referenced by the expressions bound so far.
    pub(crate) variables: RefCell<UsedVariables>,
    /// The user variables that the statement assigns, each with its type if it receives a field of LOAD DATA.
    pub(crate) assigned: RefCell<Vec<(String, Option<FieldType>)>>,
    /// The security context of each view being bound, innermost last. An entry holds the definer's
    /// privileges, or `None` if the view uses the invoker's privileges.
    pub(crate) acting: RefCell<Vec<Option<Arc<dyn PrivilegeChecker + Send + Sync>>>>,
    /// The column expansion of each `*`, with its position in the SQL text.
    pub(crate) stars: RefCell<Vec<WildcardExpansion>>,
    /// The view whose own query is the statement.
    pub described_view: Option<&'a ViewInfo>,
    /// See `PlannedStatement::resolutions`.
    pub(crate) resolutions: RefCell<Resolutions>,
    pub(crate) warnings: RefCell<Vec<Error>>,
    pub(crate) parameter_types: RefCell<ParameterTypes>,
    /// See `PlannedStatement::needs_values`.
    pub(crate) needs_values: std::cell::Cell<bool>,
    /// The sizes of key ranges that were read because an earlier plan of the statement depended on them.
    pub probed: &'a [ProbedRange],
    /// Whether a query block with locking reads has been bound.
    pub(crate) has_locking_reads: std::cell::Cell<bool>,
    /// Whether all scans of the statement may take locks, so that their cost includes the locks.
    pub(crate) locks_all_reads: bool,
}

impl<'a> PlanEnv<'a> {
    pub fn new(
        context: &'a dyn PlanContext,
        options: BuildOptions,
        eval: EvalContext,
        read_ts: Timestamp,
        mode: PlanMode,
    ) -> Self {
        PlanEnv {
            context,
            options,
            eval,
            read_ts,
            mode,
            variables: RefCell::default(),
            assigned: RefCell::default(),
            acting: RefCell::default(),
            warnings: RefCell::default(),
            parameter_types: RefCell::default(),
            needs_values: Default::default(),
            probed: &[],
            has_locking_reads: Default::default(),
            locks_all_reads: false,
            stars: RefCell::default(),
            described_view: None,
            resolutions: RefCell::default(),
        }
    }

    pub(crate) fn note_assigned(&self, variable: &str) {
        let mut assigned = self.assigned.borrow_mut();
        if assigned.iter().all(|(known, _)| known != variable) {
            assigned.push((variable.to_owned(), None));
        }
    }

    /// Lets `derive` add to the types of the parameters, if the statement is being described.
    pub(crate) fn type_parameters(&self, derive: impl FnOnce(&mut ParameterTypes)) {
        if self.mode.describing {
            derive(&mut self.parameter_types.borrow_mut());
        }
    }

    /// Returns whether an optimization may use the values of the parameters. If it may not, because the plan will be
    /// cached, each execution is asked to plan the statement again.
    pub(crate) fn asks_for_values(&self) -> bool {
        self.needs_values.set(self.mode.keep);
        !self.mode.keep && !self.mode.describing
    }

    /// Records a planning warning (see `PlannedStatement::warnings`). Duplicates are dropped, because a
    /// view may be merged more than once. At most `MAX_WARNINGS` are recorded.
    pub(crate) fn warn(&self, warning: Error) {
        const MAX_WARNINGS: usize = 64;
        let mut warnings = self.warnings.borrow_mut();
        if warnings.len() < MAX_WARNINGS && warnings.iter().all(|known| known.message != warning.message) {
            self.eval.warn(warning.clone());
            warnings.push(warning);
        }
    }

    /// Calls `ask` with the privileges currently in effect: those of the innermost view definer, or else
    /// those of the session's user.
    fn rights<T>(&self, ask: impl FnOnce(&dyn PrivilegeChecker) -> T) -> T {
        let acting = self.acting.borrow();
        match acting.iter().flatten().last() {
            Some(definer) => ask(&**definer),
            None if acting.is_empty() => ask(self.context),
            None => ask(self.context.privileges_in_views()),
        }
    }

    pub(crate) fn extent(
        &self,
        privilege: Privilege,
        database: &str,
        table: &str,
    ) -> Result<PrivilegeExtent> {
        self.rights(|rights| rights.extent(privilege, database, table))
    }

    pub(crate) fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()> {
        self.rights(|rights| rights.check(privilege, database, table))
    }

    /// Checks the EXECUTE privilege on a stored function. Returns the user and host of the view definer that
    /// calls the function, or `None` if the session's user calls it.
    pub(crate) fn check_execute(&self, database: &str, function: &str) -> Result<Option<(String, String)>> {
        self.rights(|rights| {
            rights.check_routine(Privilege::Execute, database, RoutineKind::Function, function)?;
            let (user, host) = rights.user();
            let is_definer = self.acting.borrow().iter().any(Option::is_some)
                && (user, host) != self.context.privileges_in_views().user();
            Ok(is_definer.then(|| (user.to_owned(), host.to_owned())))
        })
    }

    /// Checks that the user has the privilege on the given columns. If `columns` is empty, the privilege on
    /// the table or on any one column is sufficient.
    pub(crate) fn check_columns(
        &self,
        privilege: Privilege,
        table: &ResolvedTable,
        columns: impl IntoIterator<Item = usize>,
    ) -> Result<()> {
        let (database, name) = (&table.database, &table.info.name.original);
        if self.extent(privilege, database, name)? == PrivilegeExtent::Table {
            return Ok(());
        }
        columns.into_iter().try_for_each(|column| {
            let column = &table.info.columns[column].name.original;
            self.rights(|rights| rights.check_column(privilege, database, name, column))
        })
    }

    /// Returns error 1142 unless the user has a privilege that permits locking reads of the table: UPDATE,
    /// DELETE or LOCK TABLES.
    pub(crate) fn check_may_lock(&self, table: &ResolvedTable) -> Result<()> {
        let (database, name) = (&table.database, &table.info.name.original);
        let enough = [Privilege::Update, Privilege::Delete, Privilege::LockTables];
        if enough.iter().any(|one| self.extent(*one, database, name).is_ok()) {
            return Ok(());
        }
        self.rights(|rights| {
            let (user, host) = rights.user();
            let what = "SELECT with locking clause";
            Err(Error::table_access_denied(what, user, host, name))
        })
    }

    /// Returns error 1142 unless the user has the privilege on every column that `*` stands for.
    pub(crate) fn check_all_columns(&self, privilege: Privilege, table: &ResolvedTable) -> Result<()> {
        let all = table.info.listed_columns().map(|column| column.offset);
        self.check_columns(privilege, table, all).map_err(|_| {
            self.rights(|rights| {
                let (user, host) = rights.user();
                Error::table_access_denied(privilege.as_str(), user, host, &table.info.name.original)
            })
        })
    }

    /// Accounts for a copy of part of the plan that an optimization needs. Returns `false`, with a warning, if the
    /// statement's copies would exceed its memory quota.
    pub(crate) fn may_copy(&self, bytes: usize) -> bool {
        const FREE_BYTES: u64 = 1 << 20;
        // The copy is counted twice, because it also becomes operators.
        let total = self
            .options
            .copied_bytes
            .load(Ordering::Relaxed)
            .saturating_add(2 * bytes as u64);
        if total > FREE_BYTES && self.options.memory.hold(total).is_err() {
            self.warn(Error::not_supported_yet(
                "fully optimizing a statement of this size within the memory quota",
            ));
            return false;
        }
        self.options.copied_bytes.store(total, Ordering::Relaxed);
        true
    }

    pub(crate) fn may(&self, optimization: Optimization) -> bool {
        self.context.switches().has(optimization)
    }

    /// Returns the current database, or error 1046 if none is selected.
    pub(crate) fn current_database(&self) -> Result<&str> {
        self.context.database().ok_or_else(Error::no_database_selected)
    }

    /// Returns whether the index exists for the optimizer and for hints.
    pub(crate) fn is_visible(&self, index: &IndexInfo) -> bool {
        index.state == ilmenite_catalog::SchemaState::Public
            && (!index.invisible || self.may(Optimization::InvisibleIndexes))
    }

    /// Returns whether the index can be used at the statement's snapshot. An index built after the snapshot
    /// lacks entries for row versions that the snapshot sees.
    pub(crate) fn may_read(&self, index: &IndexInfo) -> bool {
        index.readable_since <= self.read_ts.0
    }
}
