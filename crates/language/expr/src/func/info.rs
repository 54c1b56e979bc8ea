//! Session and server information functions, named locks, and miscellaneous functions such as `SLEEP`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::context::{LockWait, UserLocks};
use ilmenite_kernel::types;
use ilmenite_types::Datum;

use super::args::{arg, int, text};
use super::define::{ResultType, of_statement, pure, t_bool, t_int, t_system, t_uint, volatile, waiting};
use crate::node::{Args, Expr, FuncDef};
use crate::options::BuildOptions;
use crate::typing::cast;

pub(super) static FUNCTIONS: &[FuncDef] = &[
    of_statement("VERSION", 0, 0, t_system, version),
    of_statement("TIDB_VERSION", 0, 0, t_system, tidb_version),
    of_statement("DATABASE", 0, 0, t_system, database),
    of_statement("SCHEMA", 0, 0, t_system, database),
    of_statement("USER", 0, 0, t_system, user),
    of_statement("SESSION_USER", 0, 0, t_system, user),
    of_statement("SYSTEM_USER", 0, 0, t_system, user),
    of_statement("CURRENT_USER", 0, 0, t_system, current_user),
    of_statement("CURRENT_ROLE", 0, 0, t_system, current_role),
    of_statement("CONNECTION_ID", 0, 0, t_uint, connection_id),
    volatile("LAST_INSERT_ID", 1, 1, t_uint, last_insert_id),
    of_statement("ROW_COUNT", 0, 0, t_int, row_count),
    of_statement("FOUND_ROWS", 0, 0, t_uint, found_rows),
    pure("CHARSET", 1, 1, t_system, charset),
    pure("COLLATION", 1, 1, t_system, collation),
    pure("COERCIBILITY", 1, 1, t_int, coercibility),
    waiting("BENCHMARK", 2, 2, t_bool, benchmark),
    waiting("SLEEP", 1, 1, t_int, sleep),
    waiting("GET_LOCK", 2, 2, t_bool, get_lock),
    waiting("RELEASE_LOCK", 1, 1, t_bool, release_lock),
    waiting("RELEASE_ALL_LOCKS", 0, 0, t_uint, release_all_locks),
    waiting("IS_FREE_LOCK", 1, 1, t_bool, is_free_lock),
    waiting("IS_USED_LOCK", 1, 1, t_uint, is_used_lock),
    pure("ANY_VALUE", 1, 1, t_any_value, any_value),
    pure(
        "VALIDATE_PASSWORD_STRENGTH",
        1,
        1,
        t_int,
        validate_password_strength,
    ),
];

fn t_any_value(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    args[0] = cast::members_to_text(args[0].clone());
    Ok((types::without_key_flags(&args[0].ty), args[0].coercibility))
}

/// Returns 0, as MySQL does when the `validate_password` component is not installed.
fn validate_password_strength(a: &Args<'_>) -> Result<Datum> {
    arg!(a.text(0));
    int(0)
}

fn version(a: &Args<'_>) -> Result<Datum> {
    text(a.ctx.version.to_owned())
}

fn tidb_version(a: &Args<'_>) -> Result<Datum> {
    text(a.ctx.version_detail.to_owned())
}

fn database(a: &Args<'_>) -> Result<Datum> {
    match &a.ctx.database {
        Some(db) => text(db.clone()),
        None => Ok(Datum::Null),
    }
}

fn user(a: &Args<'_>) -> Result<Datum> {
    text(a.ctx.users.user.clone())
}

fn current_user(a: &Args<'_>) -> Result<Datum> {
    text(a.ctx.users.account.clone())
}

fn current_role(a: &Args<'_>) -> Result<Datum> {
    text(a.ctx.users.roles.clone())
}

fn connection_id(a: &Args<'_>) -> Result<Datum> {
    Ok(Datum::UInt(a.ctx.connection_id))
}

/// `LAST_INSERT_ID()` without an argument. This form has no side effect, so the planner can use it in an
/// index lookup.
pub(super) static READ_LAST_INSERT_ID: FuncDef = of_statement("LAST_INSERT_ID", 0, 0, t_uint, last_insert_id);

fn last_insert_id(a: &Args<'_>) -> Result<Datum> {
    if a.len() == 0 {
        return Ok(Datum::UInt(a.ctx.last_insert_id.load(Ordering::Relaxed)));
    }
    let id = a.bits(0)?;
    a.ctx.sets_last_insert_id.store(true, Ordering::Relaxed);
    a.ctx.last_insert_id.store(id.unwrap_or(0), Ordering::Relaxed);
    Ok(id.map_or(Datum::Null, Datum::UInt))
}

fn row_count(a: &Args<'_>) -> Result<Datum> {
    int(a.ctx.row_count)
}

fn found_rows(a: &Args<'_>) -> Result<Datum> {
    Ok(Datum::UInt(a.ctx.found_rows))
}

fn charset(a: &Args<'_>) -> Result<Datum> {
    text(a.ty(0).charset().name)
}

fn collation(a: &Args<'_>) -> Result<Datum> {
    text(a.ty(0).collation.name())
}

fn coercibility(a: &Args<'_>) -> Result<Datum> {
    int(a.expr.args[0].coercibility as i64)
}

fn benchmark(a: &Args<'_>) -> Result<Datum> {
    let count = arg!(a.int(0));
    if count < 0 {
        a.ctx
            .lossy(Error::wrong_value_for_function("count", count, "benchmark"))?;
        return Ok(Datum::Null);
    }
    a.ctx
        .repeat(a.expr.place(), count, || a.expr.args[1].eval(a.row, a.ctx))?;
    int(0)
}

/// Implements `SLEEP`. The result is 0 if the full time elapsed, and 1 if the sleep was interrupted.
fn sleep(a: &Args<'_>) -> Result<Datum> {
    let seconds = match a.real(0)? {
        Some(seconds) if seconds >= 0.0 => seconds,
        _ => return Err(Error::wrong_arguments("sleep")),
    };
    let length = Duration::try_from_secs_f64(seconds).unwrap_or(FOR_EVER);
    let cancel = a.ctx.cancel.clone();
    Err(a.ctx.wait(a.expr.place(), async move {
        let interrupted = tokio::select! {
            biased;
            () = cancel.cancelled() => true,
            () = tokio::time::sleep(length) => false,
        };
        Ok(Some(Datum::Int(i64::from(interrupted))))
    }))
}

/// An effectively infinite timeout that is still small enough not to overflow clock arithmetic.
pub(super) const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The maximum length of a lock name, in characters.
const MAX_LOCK_NAME: usize = 64;

fn lock_name(a: &Args<'_>) -> Result<String> {
    let name = a.string(0)?.unwrap_or_default();
    if name.is_empty() || name.chars().count() > MAX_LOCK_NAME {
        return Err(Error::lock_name_wrong(name));
    }
    Ok(name.to_lowercase())
}

fn locks(a: &Args<'_>) -> Result<std::sync::Arc<dyn UserLocks>> {
    let locks = a.ctx.locks.clone();
    locks.ok_or_else(|| Error::not_supported_yet("user-level locks in this context"))
}

/// Suspends the call until the operation `answer` completes. `show` converts the operation's result to the
/// call's value.
pub(super) fn answered<T: 'static>(a: &Args<'_>, answer: LockWait<T>, show: fn(T) -> Datum) -> Result<Datum> {
    let cancel = a.ctx.cancel.clone();
    Err(a.ctx.wait(a.expr.place(), async move {
        tokio::select! {
            answer = answer => Ok(Some(show(answer?))),
            () = cancel.cancelled() => Err(Error::query_interrupted()),
        }
    }))
}

fn get_lock(a: &Args<'_>) -> Result<Datum> {
    let name = lock_name(a)?;
    let seconds = arg!(a.real(1));
    // A negative timeout means no limit.
    let timeout = Duration::try_from_secs_f64(seconds).map_or(FOR_EVER, |timeout| timeout.min(FOR_EVER));
    let had = locks(a)?.get(name, timeout, a.ctx.connection_id);
    answered(a, had, |had| Datum::Int(had.into()))
}

fn release_lock(a: &Args<'_>) -> Result<Datum> {
    let own = locks(a)?.release(lock_name(a)?, a.ctx.connection_id);
    answered(a, own, |own| {
        own.map_or(Datum::Null, |own| Datum::Int(own.into()))
    })
}

fn release_all_locks(a: &Args<'_>) -> Result<Datum> {
    answered(a, locks(a)?.release_all(a.ctx.connection_id), Datum::UInt)
}

fn is_free_lock(a: &Args<'_>) -> Result<Datum> {
    let holder = locks(a)?.holder(lock_name(a)?);
    answered(a, holder, |holder| Datum::Int(holder.is_none().into()))
}

fn is_used_lock(a: &Args<'_>) -> Result<Datum> {
    let holder = locks(a)?.holder(lock_name(a)?);
    answered(a, holder, |holder| holder.map_or(Datum::Null, Datum::UInt))
}

fn any_value(a: &Args<'_>) -> Result<Datum> {
    Ok(a.datum(0)?.into_owned())
}
