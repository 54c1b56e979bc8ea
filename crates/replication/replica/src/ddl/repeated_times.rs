//! Refuses the statements whose result on the source is unknown because a local time occurs twice when the
//! clocks go back. In the `SYSTEM` time zone, MySQL and MariaDB choose the occurrence by the season in which
//! the server was started, which the log does not say.

use std::ops::Range;

use ilmenite_alter::{AlterAction, TableName};
use ilmenite_catalog::{SchemaView, TableInfo};
use ilmenite_error::Result;
use ilmenite_parser::{AlterAction as Clause, Ddl, PartitionChange, SourceTokenKind, TypeName};
use ilmenite_types::{TypeCode, identifier};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::steps::database_of;
use super::{Follower, cannot_follow};
use crate::Flavor;
use crate::system_zone::offset_changes;

/// Returns the local times that occur twice. Each range starts half a second early, because of rounding.
fn repeated_times(zone: &TimeZone) -> Vec<Range<String>> {
    let local = |instant: i64, offset: i32, early_millis: i64| {
        let time = Timestamp::from_millisecond((instant + i64::from(offset)) * 1000 - early_millis).ok()?;
        Some(time.strftime("%F %T%.f").to_string())
    };
    let (mut before, mut ranges) = (zone.to_offset(Timestamp::UNIX_EPOCH).seconds(), Vec::new());
    for (instant, after) in offset_changes(zone) {
        if let (Some(start), Some(end)) = (local(instant, after, 500), local(instant, before, 0))
            && after < before
        {
            ranges.push(start..end);
        }
        before = after;
    }
    ranges
}

/// Returns the condition that the value of `column` is in one of `ranges`.
fn is_repeated(column: &str, ranges: &[Range<String>]) -> String {
    let value = format!("CAST({} AS DATETIME(6))", identifier(column));
    let is_within =
        |Range { start, end }: &Range<String>| format!("({value} >= '{start}' AND {value} < '{end}')");
    ranges.iter().map(is_within).collect::<Vec<_>>().join(" OR ")
}

/// Returns whether MySQL applies the clause without ALGORITHM = COPY.
fn runs_in_place(clause: &Clause) -> bool {
    match clause {
        Clause::AddColumn { column, .. } => column.generated.is_none(),
        Clause::Options(options) => options.engine.is_none(),
        Clause::Partitions(change) => matches!(
            change,
            PartitionChange::Add(_) | PartitionChange::Drop(_) | PartitionChange::Truncate(_)
        ),
        _ => matches!(
            clause,
            Clause::DropColumn { .. }
                | Clause::RenameColumn { .. }
                | Clause::SetDefault { .. }
                | Clause::DropDefault { .. }
                | Clause::AddIndex(_)
                | Clause::DropIndex { .. }
                | Clause::RenameIndex { .. }
                | Clause::IndexVisibility { .. }
                | Clause::DropForeignKey { .. }
                | Clause::Nothing
        ),
    }
}

impl Follower<'_> {
    /// Fails if the source may have moved a TIMESTAMP to the other occurrence of its local time. MySQL does
    /// that even to an unchanged column, because it copies a table through local times.
    pub(super) async fn check_copied_times(&self, step: &Ddl, view: &SchemaView) -> Result<()> {
        let Ddl::AlterTable { table, actions, .. } = step else {
            return Ok(());
        };
        let may_copy = !actions.iter().all(runs_in_place)
            || self.text.requests_copy()
            || self.text.contains(&["DEFAULT", "("]);
        // The source logs the zone only if the statement has used it.
        let has_used_zone = self.statement.query.status.time_zone.is_some();
        let zone = self
            .settings
            .zone()
            .filter(|_| may_copy && has_used_zone && self.settings.flavor == Flavor::Mysql);
        let ranges = zone.map(|zone| repeated_times(&zone)).unwrap_or_default();
        let Some(info) = view
            .table(database_of(table), &table.name)
            .filter(|_| !ranges.is_empty())
        else {
            return Ok(());
        };
        // A column whose type changes to another one keeps its local time.
        let is_converted = |name: &str| {
            actions.iter().any(|clause| {
                matches!(clause, Clause::ModifyColumn { name: old, column, .. }
                    if old.eq_ignore_ascii_case(name) && column.data_type.name != TypeName::Timestamp)
            })
        };
        let name = TableName::new(database_of(table), &table.name);
        for column in info.public_columns().collect::<Vec<_>>() {
            if column.field_type.tp == TypeCode::Timestamp
                && !is_converted(&column.name.original)
                && self
                    .has_row(&name, &is_repeated(&column.name.original, &ranges))
                    .await?
            {
                return Err(cannot_follow(format!(
                    "Column '{}' has a local time that occurs twice, which the source may have moved when it \
                     copied the table. Copy table {name} again",
                    column.name
                )));
            }
        }
        Ok(())
    }

    /// Fails if the actions make a TIMESTAMP from a local time that occurs twice in the `SYSTEM` zone.
    pub(super) async fn check_repeated_times(
        &self,
        name: &TableName,
        table: &TableInfo,
        actions: &[AlterAction],
    ) -> Result<()> {
        let ranges = self
            .settings
            .zone()
            .filter(|_| self.settings.is_system_zone)
            .map(|zone| repeated_times(&zone));
        let Some(ranges) = ranges.filter(|ranges| !ranges.is_empty()) else {
            return Ok(());
        };
        for action in actions {
            let (column, condition) = match action {
                AlterAction::AddColumn { column, .. } if column.field_type.tp == TypeCode::Timestamp => {
                    let strings = self.text.tokens.iter();
                    let mut strings = strings.filter(|token| token.kind == SourceTokenKind::String);
                    if !strings.any(|default| ranges.iter().any(|range| range.contains(&default.text))) {
                        continue;
                    }
                    (column, "TRUE".to_owned())
                }
                AlterAction::ModifyColumn { name, column, .. }
                    if column.field_type.tp == TypeCode::Timestamp =>
                {
                    let kept = (TypeCode::Timestamp, column.field_type.decimal.max(0));
                    let was = table.column(&name.lower).map(|old| &old.field_type);
                    if was.is_none_or(|was| (was.tp, was.decimal.max(0)) == kept) {
                        continue;
                    }
                    (column, is_repeated(&name.original, &ranges))
                }
                _ => continue,
            };
            if self.has_row(name, &condition).await? {
                return Err(cannot_follow(format!(
                    "Column '{}' gets a local time that occurs twice in the source's SYSTEM time zone, so \
                     its TIMESTAMP on the source is unknown. Copy table {name} again",
                    column.name
                )));
            }
        }
        Ok(())
    }
}
