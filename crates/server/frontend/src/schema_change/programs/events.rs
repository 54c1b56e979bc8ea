//! Translates CREATE EVENT and ALTER EVENT. The expressions of a schedule are evaluated once, in the session's
//! time zone.

use ilmenite_alter::{EventChange, ProgramAction, TableName};
use ilmenite_catalog::{EventInfo, EventInterval, EventSchedule, EventStatus, EventUnit, Name};
use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::Expr;
use ilmenite_parser::{self as parser, AlterEvent, CreateEvent, EventOptions};
use ilmenite_planner::same_name;
use ilmenite_session::SessionContext;
use ilmenite_session::statement::evaluate;
use ilmenite_types::{DateFlags, Datum, Time, TimeKind};
use ilmenite_vars::Scope;
use jiff::tz::{Offset, TimeZone};

use super::definition::{check_comment, context, new_name};

const MAX_COMMENT_CHARS: usize = 2048;
const MAX_INTERVAL_COUNT: u64 = 1_000_000_000;
/// The latest time that MySQL accepts in a schedule, 3001-01-18 23:59:59 UTC.
const MAX_SECONDS: i64 = 32_536_771_199;

pub(super) async fn create(
    ctx: &mut SessionContext,
    database: &str,
    create: &CreateEvent,
) -> Result<ProgramAction> {
    let (name, options) = (new_name(&create.name.name)?, &create.options);
    check_comment(
        "event",
        &name.original,
        options.comment.as_deref(),
        MAX_COMMENT_CHARS,
    )?;
    let context = context(ctx, database, create.definer.as_ref(), Some(&create.body))?;
    let (schedule, time_zone) = schedule(ctx, &create.schedule).await?;
    let preserve = options.preserve.unwrap_or(false);
    let status = match preserve && has_ended(ctx, &schedule) {
        true => status_after_end(ctx, options),
        false => status(options).unwrap_or(EventStatus::Enabled),
    };
    let event = EventInfo {
        id: 0,
        revision: 0,
        name,
        schedule,
        status,
        preserve,
        time_zone,
        recovered_seconds: None,
        originator: ctx.variable("server_id", Scope::Any)?.parse().unwrap_or(0),
        comment: options.comment.clone().unwrap_or_default(),
        body: create.body.text.clone(),
        context,
    };
    Ok(ProgramAction::CreateEvent {
        event,
        if_not_exists: create.if_not_exists,
    })
}

/// Translates ALTER EVENT. As in MySQL, the statement always replaces the definer, by default with the current
/// account. Otherwise the EVENT privilege would suffice to run any statement as another event's definer.
pub(super) async fn alter(
    ctx: &mut SessionContext,
    database: &str,
    alter: &AlterEvent,
) -> Result<ProgramAction> {
    let (name, options) = (&alter.name.name, &alter.options);
    check_comment("event", name, options.comment.as_deref(), MAX_COMMENT_CHARS)?;
    let rename = match &alter.rename_to {
        Some(to) if same_name(ctx.database_of(to)?, database) && same_name(&to.name, name) => {
            return Err(Error::event_same_name());
        }
        Some(to) => Some(TableName {
            schema: Name::new(ctx.database_of(to)?),
            table: new_name(&to.name)?,
        }),
        None => None,
    };
    let old = ctx.schema().event(database, name).cloned();
    let old = old.ok_or_else(|| Error::unknown_event(name))?;
    let mut change = EventChange {
        rename,
        schedule: None,
        preserve: options.preserve,
        status: status(options),
        comment: options.comment.clone(),
        body: alter.body.as_ref().map(|body| body.text.clone()),
        context: context(ctx, database, alter.definer.as_ref(), alter.body.as_ref())?,
    };
    if let Some(clause) = &alter.schedule {
        let (schedule, time_zone) = schedule(ctx, clause).await?;
        if has_ended(ctx, &schedule) {
            if !options.preserve.unwrap_or(old.preserve) {
                return Err(Error::event_altered_to_past());
            }
            change.status = Some(status_after_end(ctx, options));
        }
        change.schedule = Some((schedule, time_zone));
    }
    Ok(ProgramAction::AlterEvent {
        name: Name::new(name),
        change,
    })
}

/// Returns whether the schedule is in the past. A replica applies its source's decision instead, because the
/// statement may be old.
fn has_ended(ctx: &SessionContext, schedule: &EventSchedule) -> bool {
    !ctx.is_replicating && schedule.has_ended(ctx.now().as_second())
}

fn status(options: &EventOptions) -> Option<EventStatus> {
    options.status.map(|status| match status {
        parser::EventStatus::Enabled => EventStatus::Enabled,
        parser::EventStatus::Disabled => EventStatus::Disabled,
        parser::EventStatus::ReplicaSideDisabled => EventStatus::ReplicaSideDisabled,
    })
}

/// Returns the status of a preserved event whose schedule is in the past.
fn status_after_end(ctx: &mut SessionContext, options: &EventOptions) -> EventStatus {
    match status(options) {
        None | Some(EventStatus::Enabled) => {
            ctx.warnings.note(&Error::event_disabled_in_past());
            EventStatus::Disabled
        }
        Some(disabled) => disabled,
    }
}

/// Evaluates an ON SCHEDULE clause. Returns the schedule and the name of the session's time zone.
async fn schedule(
    ctx: &mut SessionContext,
    clause: &parser::EventSchedule,
) -> Result<(EventSchedule, String)> {
    let schedule = match clause {
        parser::EventSchedule::At(at) => EventSchedule::Once {
            at_seconds: instant(ctx, at, |text| Error::wrong_value("AT", text)).await?,
        },
        parser::EventSchedule::Every {
            count,
            unit,
            starts,
            ends,
        } => {
            let unit = EventUnit::parse(unit).ok_or_else(|| Error::not_supported_yet("MICROSECOND"))?;
            let interval = interval(&evaluate(ctx, count, &[]).await?, unit)?;
            let starts_seconds = match starts {
                Some(starts) => instant(ctx, starts, |text| Error::wrong_value("STARTS", text)).await?,
                None => ctx.now().as_second(),
            };
            let ends_seconds = match ends {
                Some(ends) => Some(instant(ctx, ends, |_| Error::event_ends_before_starts()).await?),
                None => None,
            };
            if ends_seconds.is_some_and(|ends| ends <= starts_seconds) {
                return Err(Error::event_ends_before_starts());
            }
            EventSchedule::Recurring {
                interval,
                starts_seconds,
                ends_seconds,
            }
        }
    };
    Ok((schedule, ctx.variable("time_zone", Scope::Session)?.to_string()))
}

/// Formats a value for parsing and for error messages.
fn text_of(value: &Datum) -> String {
    match value {
        Datum::Int(number) => number.to_string(),
        Datum::UInt(number) | Datum::Bit(number) => number.to_string(),
        Datum::Float(number) => number.to_string(),
        Datum::Double(number) => number.to_string(),
        Datum::Decimal(number) => number.to_string(),
        Datum::Bytes(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Datum::Time(time) => time.to_string(),
        _ => "NULL".to_owned(),
    }
}

/// Evaluates a point in time to seconds since the Unix epoch. `invalid` builds the error from the value's text.
async fn instant(ctx: &mut SessionContext, expr: &Expr, invalid: fn(&str) -> Error) -> Result<i64> {
    let text = text_of(&evaluate(ctx, expr, &[]).await?);
    let parsed = Time::parse(text.as_bytes(), TimeKind::DateTime, 6, DateFlags::STRICT);
    let micros = parsed.ok().and_then(|parsed| {
        let zone = match parsed.offset_seconds {
            Some(seconds) => TimeZone::fixed(Offset::from_seconds(seconds).ok()?),
            None => ctx.vars.time_zone.clone(),
        };
        let time = parsed.time.after_skipped(&zone).unwrap_or(parsed.time);
        time.to_unix_micros(&zone).ok()
    });
    let seconds = micros.map(|micros| micros / 1_000_000);
    let seconds = seconds.filter(|seconds| (1..=MAX_SECONDS).contains(seconds));
    seconds.ok_or_else(|| invalid(&text))
}

/// Converts the value of EVERY. The fields of a compound unit are separated by any other characters than
/// digits, and the leading fields may be omitted.
fn interval(value: &Datum, unit: EventUnit) -> Result<EventInterval> {
    let (text, minor_fields) = (text_of(value), unit.minor_fields());
    let groups = text
        .split(|c: char| !c.is_ascii_digit())
        .filter(|digits| !digits.is_empty());
    let fields: Vec<u64> = groups.map(|digits| digits.parse().unwrap_or(u64::MAX)).collect();
    let count = match value {
        Datum::Null => return Err(Error::wrong_value("INTERVAL", text)),
        _ if text.trim_start().starts_with('-') => 0,
        Datum::Decimal(_) | Datum::Double(_) if minor_fields.is_empty() && unit != EventUnit::Second => {
            text.parse().map_or(0, |number: f64| number.round() as u64)
        }
        _ if minor_fields.is_empty() => fields.first().copied().unwrap_or(0),
        _ => match EventInterval::of_fields(&fields, unit) {
            Some(interval) => interval.count,
            None => return Err(Error::wrong_value("INTERVAL", text)),
        },
    };
    match (1..=MAX_INTERVAL_COUNT).contains(&count) {
        true => Ok(EventInterval { count, unit }),
        false => Err(Error::event_interval_invalid()),
    }
}
