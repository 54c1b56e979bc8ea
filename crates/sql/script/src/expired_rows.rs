//! Finds and counts the rows of a table that its TTL has expired, and builds the statement that deletes them.

use std::sync::Arc;

use ilmenite_catalog::{
    EventInterval, EventPeriod, EventUnit, Name, SchemaState, SchemaView, TableId, TableInfo,
};
use ilmenite_error::{Error, Result};
use ilmenite_executor::Row;
use ilmenite_parser::{LexMode, Statement, parse_single};
use ilmenite_session::statement::{CollectingSink, run_query_or_dml};
use ilmenite_session::{NodeServices, SessionContext};
use ilmenite_types::{Datum, identifier};
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Span, Timestamp};

pub struct ExpiredRows {
    /// The quoted and qualified name of the table.
    table: String,
    /// The index hint and the WHERE clause.
    filter: String,
    is_referenced: bool,
}

impl ExpiredRows {
    /// Returns a session for these statements. It overrides the global defaults that would affect them.
    pub fn session(engine: &Arc<NodeServices>) -> Box<SessionContext> {
        let mut ctx = Box::new(SessionContext::internal(engine));
        ctx.renew_statement(Arc::default());
        ctx.vars.set_all_by_name(&[
            ("character_set_client", "utf8mb4"),
            ("autocommit", "ON"),
            ("foreign_key_checks", "ON"),
            ("max_execution_time", "0"),
        ]);
        ctx
    }

    /// Describes the rows of `table` whose `column` is older than `lifetime`, at the time and in the time zone of the
    /// session. Returns `None` if no date is that old.
    pub fn new(
        ctx: &SessionContext,
        (database, table): (&Name, &TableInfo),
        column: &Name,
        lifetime: EventInterval,
    ) -> Option<ExpiredRows> {
        let cutoff = cutoff(ctx.now(), &ctx.vars.time_zone, lifetime)?;
        let cutoff = cutoff.strftime("%Y-%m-%d %H:%M:%S%.6f");
        let index = table.indexes.iter().find(|index| {
            let is_complete = index.state == SchemaState::Public && index.condition.is_empty();
            is_complete && !index.invisible && index.columns[0].name.lower == column.lower
        });
        let quoted = |name: &Name| identifier(&name.original);
        // The statistics may still count the rows that the previous job has deleted.
        let hint = index.map_or(String::new(), |index| {
            format!("FORCE INDEX ({}) ", quoted(&index.name))
        });
        let column = quoted(column);
        Some(ExpiredRows {
            table: format!("{}.{}", quoted(database), quoted(&table.name)),
            // Applications use the zero date for "never", and adding an interval to it gives NULL.
            filter: format!("{hint}WHERE {column} > '0000-00-00 00:00:00' AND {column} < '{cutoff}'"),
            is_referenced: !table.foreign_keys.referred_by.is_empty(),
        })
    }

    /// Describes the expired rows of the table `id`, unless it is gone or has no enabled TTL.
    pub fn of_table(ctx: &SessionContext, view: &SchemaView, id: TableId) -> Option<ExpiredRows> {
        let (database, table) = view.schema_of(id).zip(view.table_by_id(id))?;
        let expiry = table.enabled_expiry()?;
        ExpiredRows::new(ctx, (&database.name, table), &expiry.column, expiry.lifetime)
    }

    pub async fn exist(&self, ctx: &mut SessionContext) -> Result<bool> {
        Ok(self.first_row(ctx, "1").await?.is_some())
    }

    pub async fn count(&self, ctx: &mut SessionContext) -> Result<u64> {
        match self.first_row(ctx, "COUNT(*)").await?.as_deref() {
            Some([Datum::Int(count)]) => Ok(count.unsigned_abs()),
            _ => Err(Error::bug("COUNT returned no number")),
        }
    }

    async fn first_row(&self, ctx: &mut SessionContext, value: &str) -> Result<Option<Row>> {
        let sql = format!("SELECT {value} FROM {} {} LIMIT 1", self.table, self.filter);
        let Statement::Query(query) = parse_single(sql.as_bytes(), LexMode::default())?.statement else {
            return Err(Error::bug("the search for expired rows is no query"));
        };
        let mut result = CollectingSink::default();
        run_query_or_dml(ctx, &query, &[], &mut result).await?;
        Ok(result.rows.pop())
    }

    /// Returns the DELETE statement. It skips a row that a foreign key protects.
    pub fn deletion(&self) -> String {
        let ignore = if self.is_referenced { "IGNORE " } else { "" };
        format!("DELETE {ignore}{0} FROM {0} {1}", self.table, self.filter)
    }
}

/// Returns the local time before which values have expired. Days and months follow the calendar, and shorter units are
/// elapsed time, so that a change of the clocks expires no row early.
fn cutoff(now: Timestamp, zone: &TimeZone, lifetime: EventInterval) -> Option<DateTime> {
    let duration = |seconds| i64::try_from(seconds).ok().map(SignedDuration::from_secs);
    let local = match lifetime.period() {
        EventPeriod::Months(months) => {
            let months = Span::new().try_months(i64::try_from(months).ok()?).ok()?;
            zone.to_datetime(now).checked_sub(months).ok()?
        }
        EventPeriod::Seconds(seconds) if matches!(lifetime.unit, EventUnit::Day | EventUnit::Week) => {
            zone.to_datetime(now).checked_sub(duration(seconds)?).ok()?
        }
        EventPeriod::Seconds(seconds) => zone.to_datetime(now.checked_sub(duration(seconds)?).ok()?),
    };
    // Within a repeated hour, an earlier local time can be a later moment.
    let repeated = match zone.to_ambiguous_timestamp(local).offset() {
        AmbiguousOffset::Fold { before, after } => before.duration_since(after),
        _ => SignedDuration::ZERO,
    };
    local
        .checked_sub(repeated)
        .ok()
        .filter(|cutoff| cutoff.year() > 0)
}

#[cfg(test)]
#[test]
fn a_change_of_the_clocks_expires_no_row_early() {
    let berlin = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    for (utc, count, unit, expected) in [
        (
            "2027-03-28T01:10Z",
            30,
            EventUnit::Minute,
            Some("2027-03-28T01:40:00"),
        ),
        (
            "2027-03-28T10:00Z",
            1,
            EventUnit::Day,
            Some("2027-03-27T12:00:00"),
        ),
        (
            "2027-10-31T01:10Z",
            30,
            EventUnit::Minute,
            Some("2027-10-31T01:40:00"),
        ),
        (
            "2027-03-31T10:00Z",
            1,
            EventUnit::Month,
            Some("2027-02-28T12:00:00"),
        ),
        ("2027-03-31T10:00Z", 3000, EventUnit::Year, None),
        ("2027-03-31T10:00Z", u64::MAX, EventUnit::Second, None),
    ] {
        let found = cutoff(utc.parse().unwrap(), &berlin, EventInterval { count, unit });
        let found = found.map(|cutoff| cutoff.to_string());
        assert_eq!(found.as_deref(), expected, "{utc}");
    }
}
