//! What evaluation needs beyond the row: the statement's time, modes, session facts, parameters, warnings.

use std::collections::HashMap;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ilmenite_base::memory::{LARGE_VALUE_BYTES, Tracker};
use ilmenite_base::rng;
use ilmenite_error::{Error, Result, Warning, WarningLevel};
use ilmenite_types::{Collation, Datum, FieldType};
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::mode::SqlMode;
use crate::types;
use crate::value::text_of;
use crate::wait::Waits;

/// The warnings of a statement: as many as `max_error_count` are kept, all are counted.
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
        self.total.fetch_add(1, Ordering::Relaxed);
        let mut kept = self.kept.lock();
        if kept.len() < self.max_kept {
            kept.push(Warning {
                level,
                code: error.code,
                message: error.message,
            });
        }
    }

    /// What there is so far, to come back to.
    pub fn mark(&self) -> (usize, u64) {
        (self.kept.lock().len(), self.count())
    }

    /// Forgets what came after.
    pub fn back_to(&self, (kept, total): &(usize, u64)) {
        self.kept.lock().truncate(*kept);
        self.total.store(*total, Ordering::Relaxed);
    }

    /// Takes out what came after, if anything did.
    pub fn withhold(self: &Arc<Self>, mark: &(usize, u64)) -> Option<Withheld> {
        let count = self.count().checked_sub(mark.1).filter(|count| *count > 0)?;
        let list: Vec<Warning> = self.kept.lock().iter().skip(mark.0).cloned().collect();
        self.back_to(mark);
        Some(Withheld {
            sink: self.clone(),
            warnings: Mutex::new((list, count)),
        })
    }

    fn clear(&self) {
        self.kept.lock().clear();
        self.total.store(0, Ordering::Relaxed);
    }

    /// All that happened, kept or not.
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

/// Warnings of something that was computed before it is known to be wanted.
pub struct Withheld {
    sink: Arc<WarningSink>,
    /// Those that are kept, and how many there were.
    warnings: Mutex<(Vec<Warning>, u64)>,
}

impl Withheld {
    /// They are the statement's after all; once, however often that is said.
    pub fn give(&self) {
        let (list, count) = std::mem::take(&mut *self.warnings.lock());
        self.sink.total.fetch_add(count, Ordering::Relaxed);
        let mut kept = self.sink.kept.lock();
        let room = self.sink.max_kept.saturating_sub(kept.len());
        kept.extend(list.into_iter().take(room));
    }

    /// What they take, about.
    pub fn bytes(&self) -> u64 {
        let warnings = self.warnings.lock();
        let each = |warning: &Warning| (size_of::<Warning>() + warning.message.len()) as u64;
        warnings.0.iter().map(each).sum()
    }
}

/// What `@x` holds. A string compares as that which was assigned.
#[derive(Debug, Clone, PartialEq)]
pub struct UserVariable {
    pub value: Datum,
    pub collation: Collation,
}

impl UserVariable {
    /// Of a value of that type: a number or a string, which is what times, documents and members become.
    pub fn new(value: Datum, ty: &FieldType) -> Self {
        let value = match value {
            Datum::Bit(bits) => Datum::UInt(bits),
            // It may be a part of something large, which the variable would keep. A large one is counted as it is.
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

/// `@x` and `@@x`, which the session owns.
pub trait Variables: Send + Sync {
    /// The value of user variable `name` (without the `@`, lower case); NULL when never set.
    fn user_variable(&self, name: &str) -> Datum;
    fn set_user_variable(&self, name: &str, variable: UserVariable) -> Result<()>;
    /// The value of system variable `name` (lower case); 1193 when there is none.
    fn system_variable(&self, name: &str, global: bool) -> Result<Datum>;
}

/// GET_LOCK and its kin.
pub trait UserLocks: Send + Sync {
    /// Whether the connection had the lock within `timeout`.
    fn get(self: Arc<Self>, name: String, timeout: Duration, connection: u64) -> LockWait<bool>;
    /// `None` when nobody holds it, else whether it was this connection's and is now free.
    fn release(self: Arc<Self>, name: String, connection: u64) -> LockWait<Option<bool>>;
    fn release_all(self: Arc<Self>, connection: u64) -> LockWait<u64>;
    /// The connection that holds it.
    fn holder(self: Arc<Self>, name: String) -> LockWait<Option<u64>>;
}

/// Sequences of the schema, each by database and name.
pub trait Sequences: Send + Sync {
    fn next(self: Arc<Self>, name: [String; 2]) -> SequenceValue;
    /// NULL: the session has had none.
    fn last(&self, name: [String; 2]) -> Result<Datum>;
    /// NULL: it is beyond that value already.
    fn set(self: Arc<Self>, name: [String; 2], value: i64) -> SequenceValue;
}

pub type SequenceValue = Pin<Box<dyn Future<Output = Result<Datum>> + Send>>;

pub type LockWait<T> = Pin<Box<dyn Future<Output = Result<T>> + Send>>;

/// Names one subquery of a statement; given by the planner, opaque here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SubqueryId(pub usize);

/// Runs subqueries for expressions; the executor implements it. A subquery that does not depend on the outer row should be run once and
/// its rows kept, which is why they are shared.
pub trait Subqueries: Send + Sync {
    /// For the row that is being evaluated.
    fn rows(&self, id: SubqueryId) -> Result<Arc<Vec<Vec<Datum>>>>;

    /// `left IN (subquery)`, where that can be told without going through the rows.
    fn contains(&self, _id: SubqueryId, _left: &[Datum], _ctx: &EvalContext) -> Option<Result<Option<bool>>> {
        None
    }
}

/// Whom a session belongs to.
#[derive(Debug, Default)]
pub struct UserNames {
    /// `user@host` as the client gave it.
    pub user: String,
    /// `user@host` of the account it was let in as.
    pub account: String,
    /// The active roles, or `NONE`.
    pub roles: String,
}

/// What holds for a whole statement. Built once by the session, shared by all who evaluate.
pub struct StatementFacts {
    /// The statement's time: microseconds since 1970-01-01 00:00:00 UTC. `NOW()` is this throughout.
    pub now_micros: i64,
    pub time_zone: TimeZone,
    pub sql_mode: SqlMode,
    /// The statement writes rows: in strict mode a value that does not fit is then an error, not a warning.
    pub writes: bool,
    /// INSERT IGNORE and its kin: errors of values are warnings.
    pub ignore: AtomicBool,
    pub connection_id: u64,
    pub users: Arc<UserNames>,
    pub database: Option<String>,
    pub version: &'static str,
    /// The text of `tidb_version()`.
    pub version_detail: &'static str,
    /// What `LAST_INSERT_ID()` gives.
    pub last_insert_id: AtomicU64,
    /// `LAST_INSERT_ID(n)` gave it that; the session takes it over when the statement ends.
    pub sets_last_insert_id: AtomicBool,
    pub row_count: i64,
    pub found_rows: u64,
    pub max_allowed_packet: u64,
    pub group_concat_max_len: u64,
    pub div_precision_increment: u8,
    /// `default_week_format`.
    pub default_week_format: u8,
    pub warnings: Arc<WarningSink>,
    pub cancel: CancellationToken,
    /// What the client holds, large values among it.
    pub memory: Arc<Tracker>,
    /// Known once the statement is planned, since a copy of them is made only when it names some.
    pub variables: OnceLock<Arc<dyn Variables>>,
    pub locks: Option<Arc<dyn UserLocks>>,
    pub sequences: Option<Arc<dyn Sequences>>,
    /// Known once the statement is planned.
    pub subqueries: OnceLock<Arc<dyn Subqueries>>,
    /// The row being written, from 1, for messages.
    pub row_number: AtomicU64,
    /// Empty, as the next, when the statement begins.
    pub waits: Waits,
    /// Behind `RAND(n)`.
    pub random: Mutex<RandomState>,
    /// See [`EvalContext::of_tables`].
    pub of_tables: OnceLock<EvalContext>,
}

/// The generators that `RAND(n)` of one statement has started.
#[derive(Default)]
pub struct RandomState {
    /// One generator for each `RAND(n)` of the statement.
    seeded: HashMap<usize, SeededRandom>,
}

/// The generator behind `RAND(n)`: two linear congruences, MySQL's, so that a seed gives MySQL's sequence.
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
            subqueries: OnceLock::new(),
            row_number: AtomicU64::new(1),
            waits: Waits::default(),
            random: Mutex::new(RandomState::default()),
            of_tables: OnceLock::new(),
        }
    }
}

/// The statement's context plus what changes within it: parameter values and the outer row of a correlated subquery.
/// Cloning copies two or three pointers.
#[derive(Clone)]
pub struct EvalContext {
    statement: Arc<StatementFacts>,
    params: Arc<[Datum]>,
    outer: Arc<[Datum]>,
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
            statement: Arc::new(statement),
            params: Arc::new([]),
            outer: Arc::new([]),
        }
    }

    /// For the expressions that tables have: generated columns, conditions. What they give must not depend on who asks, so
    /// nothing of the session is in it, neither its time nor its zone, which is UTC. What does not fit becomes the nearest
    /// that does, and nobody is told.
    pub fn for_tables() -> Self {
        EvalContext::new(StatementFacts {
            warnings: Arc::new(WarningSink::new(0)),
            ..StatementFacts::default()
        })
    }

    /// The same while the statement writes rows: where it is strict, what does not fit is its error, and otherwise a warning
    /// of its own.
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

    /// The same with the values of the `?` of a prepared statement, in order.
    pub fn with_params(mut self, params: Vec<Datum>) -> Self {
        self.params = params.into();
        self
    }

    /// The same inside a correlated subquery, whose `Outer` slots read from `row`.
    pub fn with_outer(&self, row: &[Datum]) -> Self {
        EvalContext {
            outer: row.into(),
            ..self.clone()
        }
    }

    pub fn params(&self) -> &[Datum] {
        &self.params
    }

    pub(crate) fn outer(&self) -> &[Datum] {
        &self.outer
    }
}

impl StatementFacts {
    /// Remembers a warning.
    pub fn warn(&self, error: Error) {
        self.warnings.push(WarningLevel::Warning, error);
    }

    pub(crate) fn note(&self, error: Error) {
        self.warnings.push(WarningLevel::Note, error);
    }

    /// INSERT IGNORE and its kin.
    pub fn ignores(&self) -> bool {
        self.ignore.load(Ordering::Relaxed)
    }

    /// Another attempt begins, of which nothing has happened yet.
    pub fn start_over(&self) {
        self.warnings.clear();
        self.sets_last_insert_id.store(false, Ordering::Relaxed);
        self.row_number.store(1, Ordering::Relaxed);
        *self.random.lock() = RandomState::default();
    }

    /// Whether a value that does not fit ends the statement.
    pub fn is_strict(&self) -> bool {
        self.writes && !self.ignores() && self.sql_mode.is_strict()
    }

    /// A value lost something on conversion: an error in a strict write, else a warning.
    pub fn lossy(&self, error: Error) -> Result<()> {
        if self.is_strict() {
            return Err(error);
        }
        self.warn(error);
        Ok(())
    }

    /// A division by zero: silent, a warning or an error, by mode. The result is NULL.
    pub(crate) fn division_by_zero(&self) -> Result<()> {
        if self.sql_mode.has(SqlMode::ERROR_FOR_DIVISION_BY_ZERO) {
            return self.lossy(Error::division_by_zero());
        }
        Ok(())
    }

    /// A value that was just made: a large one is counted for as long as anyone has it.
    #[inline]
    pub(crate) fn made(&self, value: Datum) -> Result<Datum> {
        Ok(match value {
            Datum::Bytes(bytes) if bytes.len() >= LARGE_VALUE_BYTES => {
                Datum::Bytes(self.memory.counted(bytes)?)
            }
            Datum::Json(json) if json.as_slice().len() >= LARGE_VALUE_BYTES => {
                Datum::Json(json.try_keep(|bytes| self.memory.counted(bytes))?)
            }
            other => other,
        })
    }

    /// 1317 when somebody ended the statement. Cheap enough for every batch.
    pub fn check_cancelled(&self) -> Result<()> {
        if self.cancel.is_cancelled() {
            return Err(Error::query_interrupted());
        }
        Ok(())
    }

    /// The row a message speaks of.
    pub fn row_number(&self) -> u64 {
        self.row_number.load(Ordering::Relaxed)
    }

    pub(crate) fn random(&self) -> f64 {
        rng::fraction()
    }

    /// The next of the sequence that `RAND(seed)` at place `call` of the statement gives.
    pub(crate) fn seeded_random(&self, call: usize, seed: u32, constant_seed: bool) -> f64 {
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
    fn a_variable_does_not_keep_what_its_string_is_a_part_of() {
        let whole = Bytes::from(vec![b'x'; LARGE_VALUE_BYTES]);
        let part = Datum::Bytes(whole.slice(..3));
        let variable = UserVariable::new(part, &FieldType::new(TypeCode::VarString));
        assert!(whole.is_unique());
        assert_eq!(variable.value, Datum::text("xxx"));
    }
}
