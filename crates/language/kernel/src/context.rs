//! The evaluation context: the statement's time, SQL mode, session values, parameters and warnings.

use std::collections::HashMap;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ilmenite_base::memory::{LARGE_VALUE_BYTES, MemoryTracker};
use ilmenite_base::rng;
use ilmenite_error::{Error, Result, Warning, WarningLevel};
use ilmenite_types::{Collation, Datum, FieldType};
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::blocking_calls::BlockingCalls;
use crate::mode::SqlMode;
use crate::stored_functions::StoredFunctions;
use crate::types;
use crate::value::text_of;

/// Collects the warnings of a statement. Stores at most `max_error_count` warnings, but counts all of them.
#[derive(Debug)]
pub struct WarningSink {
    kept: Mutex<Vec<Warning>>,
    total: AtomicU64,
    max_kept: usize,
}

impl WarningSink {
    pub(crate) fn new(max_kept: usize) -> Self {
        WarningSink {
            kept: Mutex::new(Vec::new()),
            total: AtomicU64::new(0),
            max_kept,
        }
    }

    pub(crate) fn push(&self, level: WarningLevel, error: Error) {
        self.add(Warning::new(level, error));
    }

    pub fn add(&self, warning: Warning) {
        self.total.fetch_add(1, Ordering::Relaxed);
        let mut kept = self.kept.lock();
        if kept.len() < self.max_kept {
            kept.push(warning);
        }
    }

    /// Returns a marker of the warnings raised so far. `back_to` and `withhold` remove the warnings raised
    /// after the marker.
    pub fn mark(&self) -> (usize, u64) {
        (self.kept.lock().len(), self.count())
    }

    /// Discards the warnings raised since the marker was taken.
    pub fn back_to(&self, (kept, total): &(usize, u64)) {
        self.kept.lock().truncate(*kept);
        self.total.store(*total, Ordering::Relaxed);
    }

    /// Removes and returns the warnings raised since `mark` was taken. Returns `None` if there are none.
    pub fn withhold(self: &Arc<Self>, mark: &(usize, u64)) -> Option<DeferredWarnings> {
        let count = self.count().checked_sub(mark.1).filter(|count| *count > 0)?;
        let list: Vec<Warning> = self.kept.lock().iter().skip(mark.0).cloned().collect();
        self.back_to(mark);
        Some(DeferredWarnings {
            sink: self.clone(),
            warnings: Mutex::new((list, count)),
        })
    }

    /// Removes all warnings, and returns the stored ones.
    pub fn take(&self) -> Vec<Warning> {
        self.total.store(0, Ordering::Relaxed);
        std::mem::take(&mut self.kept.lock())
    }

    /// Returns the total number of warnings raised, including warnings that were not stored.
    pub fn count(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    pub fn list(&self) -> Vec<Warning> {
        self.kept.lock().clone()
    }
}

impl Default for WarningSink {
    fn default() -> Self {
        WarningSink::new(1024)
    }
}

/// Warnings from a speculative evaluation, deferred until its result is known to be needed.
pub struct DeferredWarnings {
    sink: Arc<WarningSink>,
    /// The stored warnings, and the total number raised.
    warnings: Mutex<(Vec<Warning>, u64)>,
}

impl DeferredWarnings {
    /// Adds the deferred warnings to the statement. Later calls have no effect.
    pub fn give(&self) {
        let (list, count) = std::mem::take(&mut *self.warnings.lock());
        self.sink.total.fetch_add(count, Ordering::Relaxed);
        let mut kept = self.sink.kept.lock();
        let room = self.sink.max_kept.saturating_sub(kept.len());
        kept.extend(list.into_iter().take(room));
    }

    /// Returns the approximate memory used by the warnings, in bytes.
    pub fn bytes(&self) -> u64 {
        let warnings = self.warnings.lock();
        let each = |warning: &Warning| (size_of::<Warning>() + warning.message.len()) as u64;
        warnings.0.iter().map(each).sum()
    }
}

/// The value of a user variable (`@x`). A string keeps the collation of the expression that was assigned.
#[derive(Debug, Clone, PartialEq)]
pub struct UserVariable {
    pub value: Datum,
    pub collation: Collation,
}

impl UserVariable {
    /// Creates a variable from a value of type `ty`. Variables hold only numbers and strings, so temporal,
    /// JSON, ENUM and SET values become strings.
    pub fn new(value: Datum, ty: &FieldType) -> Self {
        let value = match value {
            Datum::Bit(bits) => Datum::UInt(bits),
            Datum::Float(number) => Datum::Double(number.into()),
            // Copy a small string, because it may be a slice that would keep a large buffer alive. A large
            // string is not copied, because it is already counted against the memory quota.
            Datum::Bytes(bytes) if bytes.len() < LARGE_VALUE_BYTES => Datum::Bytes(bytes.to_vec().into()),
            value => value,
        };
        let as_text = match value {
            Datum::Time(_) | Datum::Duration(_) | Datum::Json(_) => Some(types::DEFAULT_COLLATION),
            Datum::Enum(_) | Datum::Set(_) => Some(ty.collation),
            _ => None,
        };
        match as_text {
            Some(collation) => UserVariable {
                value: Datum::Bytes(text_of(&value, ty)),
                collation,
            },
            None => UserVariable {
                value,
                collation: ty.collation,
            },
        }
    }
}

/// Access to the session's user variables (`@x`) and system variables (`@@x`).
pub trait Variables: Send + Sync {
    /// Returns the value of the user variable `name` (lower case, without `@`), or NULL if it was never set.
    fn user_variable(&self, name: &str) -> Datum;
    fn set_user_variable(&self, name: &str, variable: UserVariable) -> Result<()>;
    /// Returns the value of the system variable `name` (lower case). Fails with error 1193 if the variable
    /// does not exist.
    fn system_variable(&self, name: &str, global: bool) -> Result<Datum>;
}

/// The named locks used by `GET_LOCK` and related functions.
pub trait UserLocks: Send + Sync {
    /// Tries to acquire the lock for `connection`, and returns whether it was acquired within `timeout`.
    fn get(self: Arc<Self>, name: String, timeout: Duration, connection: u64) -> LockWait<bool>;
    /// Releases the lock if `connection` holds it, and returns whether it did. Returns `None` if no
    /// connection holds the lock.
    fn release(self: Arc<Self>, name: String, connection: u64) -> LockWait<Option<bool>>;
    fn release_all(self: Arc<Self>, connection: u64) -> LockWait<u64>;
    /// Returns the ID of the connection that holds the lock.
    fn holder(self: Arc<Self>, name: String) -> LockWait<Option<u64>>;
}

/// Operations on GTID sets in their text form, and the sets that describe this server. A malformed set fails
/// with error 1772.
pub trait Gtids: Send + Sync {
    fn is_subset(&self, part: &str, whole: &str) -> Result<bool>;
    fn subtract(&self, whole: &str, part: &str) -> Result<String>;
    /// Waits until this server has logged or applied all of `set`, and returns whether it did within
    /// `timeout`.
    fn wait_for(&self, set: &str, timeout: Duration) -> Result<LockWait<bool>>;
    /// Reads the value of `gtid_executed`.
    fn executed(&self) -> LockWait<String>;
    /// Reads the value of `gtid_purged`.
    fn purged(&self) -> LockWait<String>;
}

/// Access to sequence objects. Each sequence is identified by its database and its name.
pub trait Sequences: Send + Sync {
    fn next(self: Arc<Self>, name: [String; 2]) -> SequenceFuture;
    /// Returns the last value that this session took from the sequence, or NULL if it has taken none.
    fn last(&self, name: [String; 2]) -> Result<Datum>;
    /// Advances the sequence to `value`, which is its next value unless it `is_used`. Returns NULL if the sequence is
    /// already past that value.
    fn set(self: Arc<Self>, name: [String; 2], value: i64, is_used: bool) -> SequenceFuture;
}

pub type SequenceFuture = Pin<Box<dyn Future<Output = Result<Datum>> + Send>>;

pub type LockWait<T> = Pin<Box<dyn Future<Output = Result<T>> + Send>>;

/// Identifies a subquery within a statement. The planner assigns the ID, and this crate treats it as opaque.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SubqueryId(pub usize);

/// Supplies subquery results to expressions. The executor implements this trait. Rows are returned in an
/// `Arc` so that an uncorrelated subquery can run once and have its result cached.
pub trait Subqueries: Send + Sync {
    /// Returns the subquery's rows for the outer row that is being evaluated.
    fn rows(&self, id: SubqueryId) -> Result<Arc<Vec<Vec<Datum>>>>;

    /// Evaluates `left IN (subquery)` without scanning the rows. Returns `None` if no such shortcut is
    /// available.
    fn contains(&self, _id: SubqueryId, _left: &[Datum], _ctx: &EvalContext) -> Option<Result<Option<bool>>> {
        None
    }
}

/// The user identity of a session.
#[derive(Debug, Default)]
pub struct UserNames {
    /// The `user@host` that the client connected as.
    pub user: String,
    /// The `user@host` of the account that the client was authenticated as.
    pub account: String,
    /// The active roles, or `NONE`.
    pub roles: String,
}

/// State that applies to a whole statement. The session builds it once, and all evaluation in the statement
/// shares it.
pub struct StatementFacts {
    /// The statement's start time, in microseconds since the Unix epoch. `NOW()` returns this time throughout
    /// the statement.
    pub now_micros: i64,
    pub time_zone: TimeZone,
    pub sql_mode: SqlMode,
    /// Whether the statement writes rows. If so, strict mode turns a lossy conversion into an error instead
    /// of a warning.
    pub writes: bool,
    /// Whether the statement has the IGNORE modifier, which downgrades errors about invalid values to
    /// warnings.
    pub ignore: AtomicBool,
    pub connection_id: u64,
    pub users: Arc<UserNames>,
    pub database: Option<String>,
    pub version: &'static str,
    /// The string that `tidb_version()` returns.
    pub version_detail: &'static str,
    /// The value that `LAST_INSERT_ID()` returns.
    pub last_insert_id: AtomicU64,
    /// Whether `LAST_INSERT_ID(n)` set `last_insert_id`. If so, the session adopts the value when the
    /// statement ends.
    pub sets_last_insert_id: AtomicBool,
    pub row_count: i64,
    pub found_rows: u64,
    pub max_allowed_packet: u64,
    pub group_concat_max_len: u64,
    pub div_precision_increment: u8,
    pub default_week_format: u8,
    pub warnings: Arc<WarningSink>,
    pub cancel: CancellationToken,
    /// The tracker of the client connection's memory, to which large values are charged.
    pub memory: Arc<MemoryTracker>,
    /// The session's variables. Set after planning, because they are copied only if the statement refers to a
    /// variable.
    pub variables: OnceLock<Arc<dyn Variables>>,
    pub locks: Option<Arc<dyn UserLocks>>,
    pub sequences: Option<Arc<dyn Sequences>>,
    pub gtids: Option<Arc<dyn Gtids>>,
    /// The provider of subquery results. Set after planning.
    pub subqueries: OnceLock<Arc<dyn Subqueries>>,
    /// The runner of stored functions. Set after planning, and only if the statement calls one.
    pub functions: OnceLock<Arc<dyn StoredFunctions>>,
    /// The 1-based number of the row being written, for error messages.
    pub row_number: AtomicU64,
    /// The state of blocking function calls, such as `SLEEP` and `GET_LOCK`. It is empty when the statement
    /// starts.
    pub waits: BlockingCalls,
    /// The generator state for `RAND(n)`.
    pub random: Mutex<RandomState>,
    pub prepared: crate::prepared_values::PreparedValues,
    /// The context in which this statement evaluates expressions from table definitions, such as generated
    /// columns. [`EvalContext::of_tables`] creates it on first use.
    pub of_tables: OnceLock<EvalContext>,
}

/// The seeded random number generators of one statement.
#[derive(Default)]
pub struct RandomState {
    /// One generator for each `RAND(n)` call in the statement.
    seeded: HashMap<usize, SeededRandom>,
}

/// The generator for `RAND(n)`. It uses the same two linear congruences as MySQL, so that a seed produces the
/// same sequence.
struct SeededRandom {
    a: u64,
    b: u64,
}

impl SeededRandom {
    const MODULUS: u64 = 0x3FFF_FFFF;

    fn new(seed: u32) -> Self {
        SeededRandom {
            a: u64::from(seed.wrapping_mul(0x10001).wrapping_add(55_555_555)) % Self::MODULUS,
            b: u64::from(seed.wrapping_mul(0x1000_0001)) % Self::MODULUS,
        }
    }

    fn next(&mut self) -> f64 {
        self.a = (self.a * 3 + self.b) % Self::MODULUS;
        self.b = (self.a + self.b + 33) % Self::MODULUS;
        self.a as f64 / Self::MODULUS as f64
    }
}

impl Default for StatementFacts {
    fn default() -> Self {
        StatementFacts {
            now_micros: 0,
            time_zone: TimeZone::UTC,
            sql_mode: SqlMode::default(),
            writes: false,
            ignore: AtomicBool::new(false),
            connection_id: 0,
            users: Arc::default(),
            database: None,
            version: "",
            version_detail: "",
            last_insert_id: AtomicU64::new(0),
            sets_last_insert_id: AtomicBool::new(false),
            row_count: -1,
            found_rows: 0,
            max_allowed_packet: 64 << 20,
            group_concat_max_len: 1024,
            div_precision_increment: 4,
            default_week_format: 0,
            warnings: Arc::default(),
            cancel: CancellationToken::new(),
            memory: Arc::default(),
            variables: OnceLock::new(),
            locks: None,
            sequences: None,
            gtids: None,
            subqueries: OnceLock::new(),
            functions: OnceLock::new(),
            row_number: AtomicU64::new(1),
            waits: BlockingCalls::default(),
            random: Mutex::new(RandomState::default()),
            prepared: Default::default(),
            of_tables: OnceLock::new(),
        }
    }
}

/// The statement's shared state, plus the values that vary within a statement: parameters and the outer row
/// of a correlated subquery. Cloning is cheap because it copies only pointers.
#[derive(Clone)]
pub struct EvalContext {
    statement: Arc<StatementFacts>,
    params: Arc<[Datum]>,
    outer: Arc<[Datum]>,
    stores_result: bool,
    /// The zone of local times. It is the statement's, except in a table's expression that has a zone of its own.
    pub time_zone: TimeZone,
}

impl Deref for EvalContext {
    type Target = StatementFacts;

    fn deref(&self) -> &StatementFacts {
        &self.statement
    }
}

impl Default for EvalContext {
    fn default() -> Self {
        EvalContext::new(StatementFacts::default())
    }
}

impl EvalContext {
    pub fn new(statement: StatementFacts) -> Self {
        EvalContext {
            time_zone: statement.time_zone.clone(),
            statement: Arc::new(statement),
            params: Arc::new([]),
            outer: Arc::new([]),
            stores_result: false,
        }
    }

    /// Returns a context for expressions in table definitions, such as generated columns and conditions.
    ///
    /// Their results must not depend on the session, so the context has no session state or statement time,
    /// and its time zone is UTC. Values that do not fit are clamped, and warnings are discarded.
    pub fn for_tables() -> Self {
        EvalContext::new(StatementFacts {
            warnings: Arc::new(WarningSink::new(0)),
            ..StatementFacts::default()
        })
    }

    /// Returns the context in which this statement evaluates expressions from table definitions, such as
    /// generated columns, while it writes rows. Unlike with `for_tables`, a value that does not fit fails the
    /// statement in strict mode, and otherwise adds a warning to the statement.
    pub fn of_tables(&self) -> &EvalContext {
        self.of_tables.get_or_init(|| {
            EvalContext::new(StatementFacts {
                writes: self.is_strict(),
                warnings: self.warnings.clone(),
                memory: self.memory.clone(),
                cancel: self.cancel.clone(),
                ..StatementFacts::default()
            })
        })
    }

    /// Returns a context with its own warnings and row number, in which another task can evaluate the statement's
    /// expressions that have no effects, no subqueries and no waits.
    pub fn with_own_warnings(&self) -> Self {
        let facts = StatementFacts {
            time_zone: self.statement.time_zone.clone(),
            ignore: self.ignores().into(),
            users: self.users.clone(),
            database: self.database.clone(),
            last_insert_id: self.last_insert_id.load(Ordering::Relaxed).into(),
            sets_last_insert_id: false.into(),
            warnings: Arc::new(WarningSink::new(usize::MAX)),
            cancel: self.cancel.clone(),
            memory: self.memory.clone(),
            variables: self.variables.clone(),
            locks: self.locks.clone(),
            sequences: self.sequences.clone(),
            gtids: self.gtids.clone(),
            subqueries: OnceLock::new(),
            functions: OnceLock::new(),
            row_number: 1.into(),
            waits: BlockingCalls::default(),
            random: Mutex::default(),
            prepared: Default::default(),
            of_tables: OnceLock::new(),
            ..*self.statement
        };
        EvalContext {
            statement: Arc::new(facts),
            ..self.clone()
        }
    }

    /// Sets the values of a prepared statement's `?` placeholders, in order.
    pub fn with_params(mut self, params: Vec<Datum>) -> Self {
        self.params = params.into();
        self
    }

    /// Returns a copy of the context for a correlated subquery, in which `Op::Outer` reads from `row`.
    pub fn with_outer(&self, row: &[Datum]) -> Self {
        EvalContext {
            outer: row.into(),
            ..self.clone()
        }
    }

    /// Returns a copy of the context for a part of a query whose result is stored, such as a value for a
    /// program's variable. Strict mode applies to it as to a write.
    pub fn for_stored_result(&self) -> Self {
        EvalContext {
            stores_result: true,
            ..self.clone()
        }
    }

    /// Returns a copy of the context whose local times are in `zone`.
    pub fn in_zone(&self, zone: &TimeZone) -> Self {
        EvalContext {
            time_zone: zone.clone(),
            ..self.clone()
        }
    }

    /// Returns whether a value that does not fit fails the statement.
    pub fn is_strict(&self) -> bool {
        (self.writes || self.stores_result) && !self.ignores() && self.sql_mode.is_strict()
    }

    /// Reports a lossy conversion: as an error if the context [is strict](Self::is_strict), and otherwise as
    /// a warning.
    pub fn lossy(&self, error: Error) -> Result<()> {
        if self.is_strict() {
            return Err(error);
        }
        self.warn(error);
        Ok(())
    }

    /// Reports a division by zero. Depending on the SQL mode, it is ignored, a warning or an error. Unless it
    /// is an error, the result of the division is NULL.
    pub(crate) fn division_by_zero(&self) -> Result<()> {
        if self.sql_mode.has(SqlMode::ERROR_FOR_DIVISION_BY_ZERO) {
            return self.lossy(Error::division_by_zero());
        }
        Ok(())
    }

    pub fn params(&self) -> &[Datum] {
        &self.params
    }

    pub fn outer(&self) -> &[Datum] {
        &self.outer
    }
}

impl StatementFacts {
    /// Records a warning.
    pub fn warn(&self, error: Error) {
        self.warnings.push(WarningLevel::Warning, error);
    }

    pub(crate) fn note(&self, error: Error) {
        self.warnings.push(WarningLevel::Note, error);
    }

    /// Returns whether the statement has the IGNORE modifier, as in `INSERT IGNORE`.
    pub fn ignores(&self) -> bool {
        self.ignore.load(Ordering::Relaxed)
    }

    /// Resets the per-attempt state before the statement is retried.
    pub fn start_over(&self) {
        self.warnings.take();
        self.sets_last_insert_id.store(false, Ordering::Relaxed);
        self.row_number.store(1, Ordering::Relaxed);
        *self.random.lock() = RandomState::default();
    }

    /// Charges a newly computed value to the memory tracker if it is large. The charge lasts until the last
    /// reference to the value is dropped.
    #[inline]
    pub fn made(&self, value: Datum) -> Result<Datum> {
        Ok(match value {
            Datum::Bytes(bytes) if bytes.len() >= LARGE_VALUE_BYTES => {
                Datum::Bytes(self.memory.track_if_large(bytes)?)
            }
            Datum::Json(json) if json.as_slice().len() >= LARGE_VALUE_BYTES => {
                Datum::Json(json.try_keep(|bytes| self.memory.track_if_large(bytes))?)
            }
            other => other,
        })
    }

    /// Fails with error 1317 if the statement was cancelled. Cheap enough to call for every batch.
    pub fn check_cancelled(&self) -> Result<()> {
        if self.cancel.is_cancelled() {
            return Err(Error::query_interrupted());
        }
        Ok(())
    }

    /// Returns the row number to use in error messages.
    pub fn row_number(&self) -> u64 {
        self.row_number.load(Ordering::Relaxed)
    }

    pub fn random(&self) -> f64 {
        rng::fraction()
    }

    /// Returns the next value of `RAND(seed)` at the call site `call`. A non-constant seed restarts the
    /// generator on every call.
    pub fn seeded_random(&self, call: usize, seed: u32, constant_seed: bool) -> f64 {
        if !constant_seed {
            return SeededRandom::new(seed).next();
        }
        let mut state = self.random.lock();
        state
            .seeded
            .entry(call)
            .or_insert_with(|| SeededRandom::new(seed))
            .next()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ilmenite_types::TypeCode;

    use super::*;

    #[test]
    fn user_variable_does_not_retain_the_buffer_of_a_string_slice() {
        let whole = Bytes::from(vec![b'x'; LARGE_VALUE_BYTES]);
        let part = Datum::Bytes(whole.slice(..3));
        let variable = UserVariable::new(part, &FieldType::new(TypeCode::VarString));
        assert!(whole.is_unique());
        assert_eq!(variable.value, Datum::text("xxx"));
    }
}
