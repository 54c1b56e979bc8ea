//! Defines the stored form of events. The time of an event's last execution is stored separately, because it
//! changes without a new schema version.

use ilmenite_types::{Time, TimeKind, time_zone};
use serde::{Deserialize, Serialize};

use super::{Name, ProgramContext, ProgramId};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventStatus {
    Enabled,
    Disabled,
    /// The event was replicated. It does not run here, because the source replicates its effects.
    ReplicaSideDisabled,
}

impl EventStatus {
    pub fn as_str(self) -> &'static str {
        match self {
            EventStatus::Enabled => "ENABLED",
            EventStatus::Disabled => "DISABLED",
            EventStatus::ReplicaSideDisabled => "REPLICA_SIDE_DISABLED",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventUnit {
    Year,
    Quarter,
    Month,
    Week,
    Day,
    Hour,
    Minute,
    Second,
    YearMonth,
    DayHour,
    DayMinute,
    DaySecond,
    HourMinute,
    HourSecond,
    MinuteSecond,
}

impl EventUnit {
    const ALL: [EventUnit; 15] = [
        EventUnit::Year,
        EventUnit::Quarter,
        EventUnit::Month,
        EventUnit::Week,
        EventUnit::Day,
        EventUnit::Hour,
        EventUnit::Minute,
        EventUnit::Second,
        EventUnit::YearMonth,
        EventUnit::DayHour,
        EventUnit::DayMinute,
        EventUnit::DaySecond,
        EventUnit::HourMinute,
        EventUnit::HourSecond,
        EventUnit::MinuteSecond,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            EventUnit::Year => "YEAR",
            EventUnit::Quarter => "QUARTER",
            EventUnit::Month => "MONTH",
            EventUnit::Week => "WEEK",
            EventUnit::Day => "DAY",
            EventUnit::Hour => "HOUR",
            EventUnit::Minute => "MINUTE",
            EventUnit::Second => "SECOND",
            EventUnit::YearMonth => "YEAR_MONTH",
            EventUnit::DayHour => "DAY_HOUR",
            EventUnit::DayMinute => "DAY_MINUTE",
            EventUnit::DaySecond => "DAY_SECOND",
            EventUnit::HourMinute => "HOUR_MINUTE",
            EventUnit::HourSecond => "HOUR_SECOND",
            EventUnit::MinuteSecond => "MINUTE_SECOND",
        }
    }

    pub fn parse(name: &str) -> Option<EventUnit> {
        let mut all = EventUnit::ALL.into_iter();
        all.find(|unit| unit.as_str().eq_ignore_ascii_case(name))
    }

    /// Describes the fields of a compound unit after its first field. Each has the separator that precedes
    /// it, and the number of its units that make one unit of the preceding field.
    pub fn minor_fields(self) -> &'static [(char, u64)] {
        match self {
            EventUnit::YearMonth => &[('-', 12)],
            EventUnit::DayHour => &[(' ', 24)],
            EventUnit::DayMinute => &[(' ', 24), (':', 60)],
            EventUnit::DaySecond => &[(' ', 24), (':', 60), (':', 60)],
            EventUnit::HourMinute | EventUnit::MinuteSecond => &[(':', 60)],
            EventUnit::HourSecond => &[(':', 60), (':', 60)],
            _ => &[],
        }
    }
}

/// The interval of `EVERY` or of a table's TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventInterval {
    /// The length, counted in the smallest field of `unit`. For `'1:30' HOUR_MINUTE` it is 90.
    pub count: u64,
    pub unit: EventUnit,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventPeriod {
    Months(u64),
    Seconds(u64),
}

impl EventInterval {
    /// Returns the interval with the numbers `fields`, of which the last is the smallest field of `unit`. Returns
    /// `None` if the unit has fewer fields.
    pub fn of_fields(fields: &[u64], unit: EventUnit) -> Option<EventInterval> {
        let minor_fields = unit.minor_fields();
        let bases = minor_fields.iter().rev().map(|(_, base)| *base).chain([1]);
        let (mut count, mut weight) = (0u64, 1);
        for (field, base) in fields.iter().rev().zip(bases) {
            count = count.saturating_add(field.saturating_mul(weight));
            weight *= base;
        }
        (fields.len() <= minor_fields.len() + 1).then_some(EventInterval { count, unit })
    }

    pub fn period(&self) -> EventPeriod {
        use EventUnit::*;
        let times = |factor: u64| self.count.saturating_mul(factor);
        match self.unit {
            Year => EventPeriod::Months(times(12)),
            Quarter => EventPeriod::Months(times(3)),
            Month | YearMonth => EventPeriod::Months(self.count),
            Week => EventPeriod::Seconds(times(7 * 86_400)),
            Day => EventPeriod::Seconds(times(86_400)),
            Hour | DayHour => EventPeriod::Seconds(times(3600)),
            Minute | DayMinute | HourMinute => EventPeriod::Seconds(times(60)),
            Second | DaySecond | HourSecond | MinuteSecond => EventPeriod::Seconds(self.count),
        }
    }

    /// Returns the literal that precedes the unit in `EVERY`, such as `2` or `'1:30'`.
    pub fn value_text(&self) -> String {
        let (mut major, mut minor) = (self.count, String::new());
        for (separator, base) in self.unit.minor_fields().iter().rev() {
            minor = format!("{separator}{}{minor}", major % base);
            major /= base;
        }
        match minor.is_empty() {
            true => major.to_string(),
            false => format!("'{major}{minor}'"),
        }
    }
}

/// The times at which an event runs, in seconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventSchedule {
    Once {
        at_seconds: i64,
    },
    Recurring {
        interval: EventInterval,
        starts_seconds: i64,
        ends_seconds: Option<i64>,
    },
}

impl EventSchedule {
    /// Returns whether the schedule has ended before the given time.
    pub fn has_ended(&self, now_seconds: i64) -> bool {
        match *self {
            EventSchedule::Once { at_seconds } => at_seconds < now_seconds,
            EventSchedule::Recurring { ends_seconds, .. } => {
                ends_seconds.is_some_and(|ends| ends < now_seconds)
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventInfo {
    /// The id, which ALTER EVENT does not change.
    pub id: ProgramId,
    /// An id of this version of the definition, which changes with every ALTER EVENT.
    pub revision: ProgramId,
    pub name: Name,
    pub schedule: EventSchedule,
    pub status: EventStatus,
    /// Whether the event is disabled instead of dropped after its last execution (ON COMPLETION PRESERVE).
    pub preserve: bool,
    /// The value of `time_zone` with which the schedule was defined.
    pub time_zone: String,
    /// The `server_id` of the server on which the event was created.
    pub originator: u32,
    pub comment: String,
    pub body: String,
    pub context: ProgramContext,
    /// The Unix time at which FLASHBACK or RESTORE brought the event back under a new id. The recurring
    /// occurrences up to that second may have run under the old id, and are skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered_seconds: Option<i64>,
}

impl EventInfo {
    /// Converts seconds since the Unix epoch to the event's time zone. UTC is used if this node does not know
    /// that zone. Returns `None` if the time is outside the range of DATETIME.
    pub fn local_time(&self, seconds: i64) -> Option<Time> {
        let zone = time_zone(&self.time_zone).or_else(|| time_zone("+00:00"))?;
        let time = Time::from_unix_micros(seconds.checked_mul(1_000_000)?, &zone, TimeKind::DateTime, 0);
        time.ok()
    }

    /// Returns the statement that SHOW CREATE EVENT prints. It must be parsed in the event's `sql_mode` and
    /// time zone.
    pub fn create_statement(&self) -> String {
        let time = |seconds| {
            let time = self.local_time(seconds);
            time.map_or("NULL".to_owned(), |time| format!("'{time}'"))
        };
        let schedule = match self.schedule {
            EventSchedule::Once { at_seconds } => format!("AT {}", time(at_seconds)),
            EventSchedule::Recurring {
                interval,
                starts_seconds,
                ends_seconds,
            } => {
                let (value, unit) = (interval.value_text(), interval.unit.as_str());
                let ends = ends_seconds.map_or(String::new(), |ends| format!(" ENDS {}", time(ends)));
                format!("EVERY {value} {unit} STARTS {}{ends}", time(starts_seconds))
            }
        };
        let completion = if self.preserve { "PRESERVE" } else { "NOT PRESERVE" };
        let status = match self.status {
            EventStatus::Enabled => "ENABLE",
            EventStatus::Disabled => "DISABLE",
            EventStatus::ReplicaSideDisabled => "DISABLE ON REPLICA",
        };
        let comment = match self.comment.is_empty() {
            true => String::new(),
            false => format!(" COMMENT {}", self.context.literal(&self.comment)),
        };
        format!(
            "{} ON SCHEDULE {schedule} ON COMPLETION {completion} {status}{comment} DO {}",
            self.context.statement_head("EVENT", &self.name),
            self.body
        )
    }
}
