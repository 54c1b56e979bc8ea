//! The values of system variables: the global values shared by all nodes, and each session's values.

mod program_settings;
#[cfg(test)]
mod tests;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ahash::AHashMap;
use arc_swap::ArcSwap;
use ilmenite_error::{Error, Result};
use ilmenite_expr::SqlMode;
use ilmenite_parser::Completion;
use ilmenite_planner::{OptimizerSwitches, SafetyLimits};
use ilmenite_types::{Charset, Collation, offset_seconds, time_zone};
use jiff::tz::TimeZone;

use crate::kind::{SetValue, VarDef, VariableKind};

pub use program_settings::ProgramSettings;

/// The definitions of all system variables, sorted by name.
pub static VARIABLES: LazyLock<Vec<VarDef>> = LazyLock::new(|| {
    let mut all = [crate::table::VARIABLES, crate::tidb::VARIABLES].concat();
    all.sort_unstable_by_key(|def| def.name);
    all
});

/// The scope in which a variable is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// `@@x`: the session value if the variable has one, otherwise the global value.
    Any,
    /// `@@session.x`
    Session,
    /// `@@global.x`
    Global,
}

/// Returns the index of a variable in `VARIABLES`, ignoring case.
pub fn position(name: &str) -> Option<usize> {
    static POSITIONS: LazyLock<AHashMap<&str, usize>> =
        LazyLock::new(|| VARIABLES.iter().map(|def| def.name).zip(0..).collect());
    let found = POSITIONS.get(name);
    found
        .or_else(|| POSITIONS.get(&*name.to_ascii_lowercase()))
        .copied()
}

/// Looks up a variable by name, ignoring case and resolving aliases. Fails with error 1193 for an unknown
/// name.
pub fn find(name: &str) -> Result<(usize, &'static VarDef)> {
    let at = position(name).ok_or_else(|| Error::unknown_system_variable(name))?;
    let def = &VARIABLES[at];
    match def.alias_of {
        Some(other) => find(other),
        None => Ok((at, def)),
    }
}

/// MySQL's isolation levels. READ UNCOMMITTED runs as READ COMMITTED.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Isolation {
    ReadUncommitted,
    ReadCommitted,
    #[default]
    RepeatableRead,
    Serializable,
}

impl Isolation {
    pub fn parse(text: &str) -> Option<Isolation> {
        Some(match text.to_ascii_uppercase().replace(' ', "-").as_str() {
            "READ-UNCOMMITTED" => Isolation::ReadUncommitted,
            "READ-COMMITTED" => Isolation::ReadCommitted,
            "REPEATABLE-READ" => Isolation::RepeatableRead,
            "SERIALIZABLE" => Isolation::Serializable,
            _ => return None,
        })
    }
}

/// Parsed values of the variables that are read on every statement.
#[derive(Debug, Clone)]
pub struct TypedVars {
    pub autocommit: bool,
    pub isolation: Isolation,
    pub transaction_read_only: bool,
    /// Whether `tidb_txn_mode` is pessimistic, so that rows are locked when written and not at commit.
    pub pessimistic: bool,
    pub lock_wait_timeout: Duration,
    /// The value of `lock_wait_timeout`, which applies to table locks. Row locks use
    /// `innodb_lock_wait_timeout`.
    pub table_lock_wait_timeout: Duration,
    pub time_zone: TimeZone,
    pub sql_mode: SqlMode,
    /// The statement timeout. 0 means no limit.
    pub max_execution_time_ms: u64,
    /// The per-statement memory quota. `u64::MAX` means that only the server's per-client limit applies.
    pub mem_quota_query_bytes: u64,
    pub sql_select_limit: u64,
    pub sql_notes: bool,
    pub sql_require_primary_key: bool,
    pub foreign_key_checks: bool,
    pub cte_max_recursion_depth: u64,
    /// The minimum row count for vectorized execution, from `ilmenite_vectorized_min_rows`. It is `u64::MAX`
    /// if `tidb_enable_vectorized_expression` is off.
    pub columns_min_rows: u64,
    /// The value of `tidb_executor_concurrency`.
    pub executor_concurrency: usize,
    pub vector_target_recall: f64,
    pub vector_as_text: bool,
    /// The value of `ilmenite_enable_pushdown`.
    pub pushdown: bool,
    pub group_concat_max_len: u64,
    pub max_allowed_packet: u64,
    pub wait_timeout: Duration,
    pub div_precision_increment: u8,
    pub default_week_format: u8,
    pub auto_increment_increment: u64,
    pub auto_increment_offset: u64,
    /// The value of `character_set_client`.
    pub client_charset: &'static Charset,
    /// The value of `character_set_results`. `None` means that results keep their columns' character sets.
    pub results_charset: Option<&'static Charset>,
    pub collation_connection: Collation,
    /// The value of `default_collation_for_utf8mb4`.
    pub utf8mb4_collation: Collation,
    /// The value of `ilmenite_slow_statement_ms`, or `u64::MAX` if that is 0.
    pub slow_statement_nanos: u64,
    /// The value of `long_query_time`.
    pub long_query_nanos: u64,
    pub min_examined_row_limit: u64,
    /// The limits set by `sql_safe_updates`, `max_join_size` and `sql_big_selects`.
    pub guards: SafetyLimits,
    /// The flags of `optimizer_switch`.
    pub switches: OptimizerSwitches,
    /// The value of `tidb_enable_non_prepared_plan_cache`.
    pub keeps_text_plans: bool,
    /// The value of `completion_type`.
    pub completion: Completion,
    /// The maximum wait for the next part of a packet from the client.
    pub net_read_timeout: Duration,
    /// The maximum wait for the client to accept data sent to it.
    pub net_write_timeout: Duration,
    /// The maximum number of warnings retained per statement.
    pub max_error_count: usize,
    /// The time that NOW() returns after `SET timestamp = …`, in seconds since the Unix epoch.
    pub fixed_timestamp: Option<f64>,
    /// The next AUTO_INCREMENT value after `SET insert_id = …`. It applies to one statement.
    pub insert_id: Option<u64>,
}

impl TypedVars {
    fn of(value: impl Fn(&str) -> Arc<str>) -> Self {
        let number = |name: &str| value(name).parse::<u64>().unwrap_or(0);
        let flag = |name: &str| &*value(name) == "ON";
        TypedVars {
            autocommit: flag("autocommit"),
            isolation: Isolation::parse(&value("transaction_isolation")).unwrap_or_default(),
            transaction_read_only: flag("transaction_read_only"),
            pessimistic: &*value("tidb_txn_mode") != "optimistic",
            lock_wait_timeout: Duration::from_secs(number("innodb_lock_wait_timeout")),
            table_lock_wait_timeout: Duration::from_secs(number("lock_wait_timeout")),
            time_zone: time_zone(&value("time_zone")).unwrap_or(TimeZone::UTC),
            sql_mode: SqlMode::parse(&value("sql_mode")).unwrap_or_default(),
            max_execution_time_ms: number("max_execution_time"),
            mem_quota_query_bytes: quota(&value("tidb_mem_quota_query")),
            sql_select_limit: number("sql_select_limit"),
            sql_notes: flag("sql_notes"),
            sql_require_primary_key: flag("sql_require_primary_key"),
            foreign_key_checks: flag("foreign_key_checks"),
            cte_max_recursion_depth: number("cte_max_recursion_depth"),
            columns_min_rows: match flag("tidb_enable_vectorized_expression") {
                true => number("ilmenite_vectorized_min_rows"),
                false => u64::MAX,
            },
            vector_as_text: flag("ilmenite_vector_as_text"),
            vector_target_recall: value("ilmenite_vector_target_recall").parse().unwrap_or(1.0),
            executor_concurrency: number("tidb_executor_concurrency") as usize,
            pushdown: flag("ilmenite_enable_pushdown"),
            group_concat_max_len: number("group_concat_max_len"),
            max_allowed_packet: number("max_allowed_packet"),
            wait_timeout: Duration::from_secs(number("wait_timeout")),
            div_precision_increment: number("div_precision_increment") as u8,
            default_week_format: number("default_week_format") as u8,
            auto_increment_increment: number("auto_increment_increment"),
            auto_increment_offset: number("auto_increment_offset"),
            client_charset: Charset::by_name(&value("character_set_client"))
                .unwrap_or(Collation::UTF8MB4_BIN.charset()),
            results_charset: Charset::by_name(&value("character_set_results")),
            collation_connection: Collation::by_name(&value("collation_connection"))
                .unwrap_or(Collation::UTF8MB4_BIN),
            utf8mb4_collation: Collation::by_name(&value("default_collation_for_utf8mb4"))
                .unwrap_or(Collation::UTF8MB4_BIN),
            slow_statement_nanos: match number("ilmenite_slow_statement_ms") {
                0 => u64::MAX,
                millis => millis.saturating_mul(1_000_000),
            },
            long_query_nanos: (value("long_query_time").parse().unwrap_or(f64::MAX) * 1e9) as u64,
            min_examined_row_limit: number("min_examined_row_limit"),
            keeps_text_plans: flag("tidb_enable_non_prepared_plan_cache"),
            switches: switches(&value("optimizer_switch")),
            guards: SafetyLimits {
                safe_updates: flag("sql_safe_updates"),
                max_join_size: match flag("sql_big_selects") {
                    true => u64::MAX,
                    false => number("max_join_size"),
                },
            },
            completion: Completion {
                chain: Some(&*value("completion_type") == "CHAIN"),
                release: Some(&*value("completion_type") == "RELEASE"),
            },
            net_read_timeout: Duration::from_secs(number("net_read_timeout")),
            net_write_timeout: Duration::from_secs(number("net_write_timeout")),
            max_error_count: number("max_error_count") as usize,
            fixed_timestamp: value("timestamp").parse().ok().filter(|t: &f64| *t > 0.0),
            insert_id: Some(number("insert_id")).filter(|id| *id != 0),
        }
    }
}

impl TypedVars {
    /// Returns the collation to use when only a character set is specified.
    pub fn collation_of(&self, charset: &Charset) -> Collation {
        charset.collation_beside(self.utf8mb4_collation)
    }
}

pub fn switches(text: &str) -> OptimizerSwitches {
    OptimizerSwitches::default().changed(text).unwrap_or_default().0
}

/// Parses `tidb_mem_quota_query` as bytes. 0 and -1 mean no limit and become `u64::MAX`.
pub fn quota(text: &str) -> u64 {
    text.parse().ok().filter(|bytes| *bytes > 0).unwrap_or(u64::MAX)
}

/// An immutable snapshot of the global variable values.
#[derive(Debug)]
pub(crate) struct GlobalValues {
    /// The values, indexed like `VARIABLES`.
    values: Vec<Arc<str>>,
    typed: TypedVars,
}

impl GlobalValues {
    fn new(values: Vec<Arc<str>>) -> Self {
        let typed = TypedVars::of(|name| match position(name) {
            Some(at) => values[at].clone(),
            None => Arc::from(""),
        });
        GlobalValues { values, typed }
    }
}

/// This node's view of the global variables. It combines the defaults, values fixed at process start, and
/// values stored by SET GLOBAL.
pub struct Globals {
    current: ArcSwap<GlobalValues>,
    /// The built-in defaults and the values fixed at process start, before the values stored by SET GLOBAL
    /// are applied.
    base: Vec<Arc<str>>,
}

impl Globals {
    /// Creates the globals. `fixed` holds the values that describe this process, such as `port` and
    /// `version`.
    pub fn new(fixed: &[(&str, String)]) -> Self {
        let mut base: Vec<Arc<str>> = VARIABLES.iter().map(|def| Arc::from(def.default)).collect();
        for (name, value) in fixed {
            if let Some(at) = position(name) {
                base[at] = value.as_str().into();
            }
        }
        Globals {
            current: ArcSwap::from_pointee(GlobalValues::new(base.clone())),
            base,
        }
    }

    pub(crate) fn snapshot(&self) -> Arc<GlobalValues> {
        self.current.load_full()
    }

    /// Returns a variable's global value, or an empty string if there is no such variable.
    pub fn get(&self, name: &str) -> Arc<str> {
        match find(name) {
            Ok((at, _)) => self.current.load().values[at].clone(),
            Err(_) => Arc::from(""),
        }
    }

    /// Returns the names of the variables whose values can differ between nodes. None of them holds a secret.
    pub fn of_node(&self) -> impl Iterator<Item = &'static str> {
        let all = VARIABLES.iter().zip(&self.base);
        // Read-only instance variables (the listen address and port) are normally omitted, because the node's
        // command-line flags already report them.
        all.filter(|(def, base)| (def.instance && !def.read_only) || &base[..] != def.default)
            .map(|(def, _)| def.name)
    }

    pub fn flag(&self, name: &str) -> bool {
        &*self.get(name) == "ON"
    }

    /// Returns a variable's value as an unsigned integer, or 0 if it is not one.
    pub fn number(&self, name: &str) -> u64 {
        self.get(name).parse().unwrap_or(0)
    }

    pub fn fraction(&self, name: &str) -> f64 {
        self.get(name).parse().unwrap_or(0.0)
    }

    /// Applies all values stored in the catalog. Variables with no stored value revert to their base value.
    /// Unknown names, which another release may have stored, are ignored.
    pub fn load_stored<'a>(&self, stored: impl IntoIterator<Item = (&'a str, &'a str)>) {
        let stored: Vec<(usize, Arc<str>)> = stored
            .into_iter()
            .filter_map(|(name, value)| Some((position(name)?, Arc::from(value))))
            .filter(|(at, _)| !VARIABLES[*at].read_only && !VARIABLES[*at].instance)
            // An earlier release may have stored a value that never had an effect.
            .filter(|(at, _)| VARIABLES[*at].effect != crate::VariableEffect::Fixed)
            .collect();
        self.current.rcu(|old| {
            let mut values = self.base.clone();
            for (at, def) in VARIABLES.iter().enumerate() {
                if def.instance {
                    values[at] = old.values[at].clone();
                }
            }
            for (at, value) in &stored {
                values[*at] = value.clone();
            }
            GlobalValues::new(values)
        });
    }

    /// Sets a global value on this node only. The caller is responsible for persisting it.
    pub fn set_local(&self, at: usize, value: &str) {
        self.current.rcu(|old| {
            let mut values = old.values.clone();
            values[at] = value.into();
            GlobalValues::new(values)
        });
    }

    /// Sets a global value by name on this node only, without persisting it. Intended for variables that have
    /// a separate value on each node.
    pub fn set_local_by_name(&self, name: &str, value: &str) {
        if let Some(at) = position(name) {
            self.set_local(at, value);
        }
    }

    /// Returns the value that `SET GLOBAL x = DEFAULT` assigns.
    pub fn default_of(&self, at: usize) -> Arc<str> {
        self.base[at].clone()
    }
}

/// A session's variables: a snapshot of the global values at session start, plus the values that the session
/// has set.
#[derive(Debug, Clone)]
pub struct SessionVars {
    base: Arc<GlobalValues>,
    own: AHashMap<usize, Arc<str>>,
    typed: TypedVars,
}

impl std::ops::Deref for SessionVars {
    type Target = TypedVars;

    fn deref(&self) -> &TypedVars {
        &self.typed
    }
}

impl SessionVars {
    pub fn new(globals: &Globals) -> Self {
        let base = globals.snapshot();
        SessionVars {
            own: AHashMap::new(),
            typed: base.typed.clone(),
            base,
        }
    }

    /// Returns the session value of the variable at index `at` in `VARIABLES`.
    pub(crate) fn session_value(&self, at: usize) -> Arc<str> {
        match self.own.get(&at) {
            Some(value) => value.clone(),
            None => self.base.values[at].clone(),
        }
    }

    /// Returns a variable's value with secrets masked. Fails with error 1193 for an unknown name, and 1238 if
    /// the variable has no value in that scope.
    pub fn get(&self, globals: &Globals, name: &str, scope: Scope) -> Result<Arc<str>> {
        let (at, def) = find(name)?;
        let value = self.get_raw(globals, at, def, scope)?;
        Ok(match def.kind {
            VariableKind::StorageUri => ilmenite_base::redact::redact_uri(&value).into(),
            VariableKind::WebhookUrl if !value.is_empty() => {
                crate::webhook_target::WebhookTarget::shown(&value).into()
            }
            _ => value,
        })
    }

    fn get_raw(&self, globals: &Globals, at: usize, def: &VarDef, scope: Scope) -> Result<Arc<str>> {
        match scope {
            Scope::Session if !def.has_session() && !def.session_readable => {
                Err(Error::wrong_variable_scope(def.name, "GLOBAL"))
            }
            Scope::Global if !def.has_global() => Err(Error::wrong_variable_scope(def.name, "SESSION")),
            Scope::Any | Scope::Session if def.has_session() => Ok(self.session_value(at)),
            _ => Ok(globals.current.load().values[at].clone()),
        }
    }

    /// Sets a session value, which must already be normalized.
    pub fn set(&mut self, at: usize, value: impl Into<Arc<str>>) {
        self.own.insert(at, value.into());
        self.update_typed();
    }

    fn update_typed(&mut self) {
        let typed = TypedVars::of(|name| match position(name) {
            Some(at) => self.session_value(at),
            None => Arc::from(""),
        });
        self.typed = typed;
    }

    /// Returns whether a user has assigned the variable in this session or globally, even if to its default value.
    /// An assignment of DEFAULT does not count.
    pub fn is_assigned(&self, globals: &Globals, name: &str) -> bool {
        // A built-in default is only ever shared, and never copied.
        position(name).is_some_and(|at| !Arc::ptr_eq(&self.session_value(at), &globals.base[at]))
    }

    /// Returns the names and values of the session variables that do not have their built-in default.
    pub fn assigned(&self, globals: &Globals) -> Vec<(String, String)> {
        let own = VARIABLES.iter().enumerate().filter(|(_, def)| def.has_session());
        own.map(|(at, def)| (at, def, self.session_value(at)))
            .filter(|(at, _, value)| !Arc::ptr_eq(value, &globals.base[*at]))
            .map(|(_, def, value)| (def.name.to_owned(), value.to_string()))
            .collect()
    }

    /// Recreates a session's variables from the result of `assigned`, whatever the global values are now.
    pub fn from_assigned(globals: &Globals, assigned: &[(String, String)]) -> Self {
        let mut vars = SessionVars::new(globals);
        let defaults = globals.base.iter().cloned().enumerate();
        vars.own
            .extend(defaults.filter(|(at, _)| VARIABLES[*at].has_session()));
        let known = assigned
            .iter()
            .filter_map(|(name, value)| Some((position(name)?, value.as_str().into())));
        vars.own.extend(known);
        vars.update_typed();
        vars
    }

    /// Adjusts the effective values for one batch of a backfill that began at `now_seconds`. Unless the batch `waits`,
    /// it fails at the first locked row.
    pub fn for_batch(&mut self, now_seconds: f64, waits: bool) {
        self.typed.isolation = crate::Isolation::ReadCommitted;
        self.typed.fixed_timestamp = Some(now_seconds);
        if !waits {
            self.typed.lock_wait_timeout = std::time::Duration::ZERO;
        }
    }

    /// Turns `sql_safe_updates` off for a batch, whose statement has passed it as a whole.
    pub fn allow_unsafe_updates(&mut self) {
        self.typed.guards.safe_updates = false;
    }

    /// Sets a session value by name, without validating it.
    pub fn set_by_name(&mut self, name: &str, value: &str) {
        self.set_all_by_name(&[(name, value)]);
    }

    pub fn set_all_by_name(&mut self, values: &[(&str, &str)]) {
        let known = values
            .iter()
            .filter_map(|(name, value)| Some((position(name)?, Arc::from(*value))));
        self.own.extend(known);
        self.update_typed();
    }

    /// Returns the value that `SET x = DEFAULT` assigns: the current global value, or the built-in default
    /// for a session-only variable.
    pub fn default_of(&self, globals: &Globals, at: usize) -> Arc<str> {
        if VARIABLES[at].has_global() {
            globals.current.load().values[at].clone()
        } else {
            Arc::from(VARIABLES[at].default)
        }
    }
}

/// Normalizes a time zone name. `SYSTEM` and UTC offsets are put in canonical form. Fails with error 1298 for
/// an unknown zone.
pub(crate) fn time_zone_text(text: &str) -> Result<String> {
    time_zone(text).ok_or_else(|| Error::unknown_time_zone(text))?;
    if text.eq_ignore_ascii_case("SYSTEM") {
        return Ok("SYSTEM".into());
    }
    if let Some(seconds) = offset_seconds(text) {
        let sign = if seconds < 0 { '-' } else { '+' };
        let minutes = seconds.abs() / 60;
        return Ok(format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60));
    }
    Ok(text.into())
}

/// Normalizes a `sql_mode` given as MySQL's bit mask or as a list of names. Combination modes are expanded.
pub(crate) fn sql_mode_text(value: &SetValue) -> Result<String> {
    let mode = match value {
        SetValue::Int(bits) => SqlMode::parse(&SqlMode(*bits as u64).to_string())?,
        SetValue::UInt(bits) => SqlMode::parse(&SqlMode(*bits).to_string())?,
        other => SqlMode::parse(&other.text())?,
    };
    Ok(mode.to_string())
}
