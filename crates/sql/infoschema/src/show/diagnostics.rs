//! Implements SHOW WARNINGS, SHOW ERRORS, their COUNT(*) forms, and SHOW ENGINE INNODB STATUS.

use std::fmt::Write as _;

use ilmenite_error::{Result, WarningLevel};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::RowSet;
use ilmenite_types::Datum;

use super::columns;

/// Executes SHOW WARNINGS or SHOW ERRORS. `limit` is (offset, count).
pub(super) fn warnings(ctx: &SessionContext, errors_only: bool, limit: Option<(u64, u64)>) -> RowSet {
    let (offset, count) = limit.unwrap_or((0, u64::MAX));
    let mut found = RowSet::new(columns(&[
        ("Level", "varchar(7) not null"),
        ("Code", "int unsigned not null"),
        ("Message", "varchar(512) not null"),
    ]));
    found.rows = ctx
        .warnings
        .kept()
        .iter()
        .filter(|warning| !errors_only || warning.level == WarningLevel::Error)
        .skip(usize::try_from(offset).unwrap_or(usize::MAX))
        .take(usize::try_from(count).unwrap_or(usize::MAX))
        .map(|warning| {
            vec![
                Datum::text(warning.level.as_str()),
                Datum::UInt(warning.code.into()),
                Datum::text(&warning.message),
            ]
        })
        .collect();
    found
}

pub(super) fn count(ctx: &SessionContext, errors_only: bool) -> RowSet {
    let (name, count) = if errors_only {
        let kept = ctx.warnings.kept().iter();
        let errors = kept.filter(|warning| warning.level == WarningLevel::Error);
        ("@@session.error_count", errors.count() as u64)
    } else {
        ("@@session.warning_count", ctx.warnings.count())
    };
    let mut found = RowSet::new(columns(&[(name, "bigint unsigned not null")]));
    found.rows.push(vec![Datum::UInt(count)]);
    found
}

/// Returns a section's heading in InnoDB's layout, by which tools split the status text.
fn heading(title: &str) -> String {
    let rule = "-".repeat(title.len());
    format!("{rule}\n{title}\n{rule}\n")
}

/// Executes SHOW ENGINE INNODB STATUS. It shows this node's latest deadlock, and its running statements,
/// longest-running first.
pub(super) fn engine_status(ctx: &SessionContext) -> Result<RowSet> {
    ctx.check(Privilege::Process, "", "")?;
    let sessions = ctx.engine.registry.all();
    let mut working: Vec<_> = sessions.iter().map(|session| session.process()).collect();
    working.retain(|process| process.statement.is_some());
    working.sort_by_key(|process| std::cmp::Reverse(process.seconds));
    let mut text = format!(
        "Ilmenite is not InnoDB: it has no InnoDB buffer pool or InnoDB counters.\nSessions on this node: \
         {}, active: {}\n",
        sessions.len(),
        working.len()
    );
    if let Some(report) = ctx
        .engine
        .row_locks
        .latest_deadlock(&|index| index.is_readable_by(ctx))
    {
        text += &heading("LATEST DETECTED DEADLOCK");
        text += &report;
    }
    text += &heading("TRANSACTIONS");
    for process in working {
        let _ = writeln!(
            text,
            "---\nsession {}, {}@{}, {} seconds {}\n{}",
            process.id,
            process.user,
            process.host,
            process.seconds,
            process.state,
            process.statement.unwrap_or_default()
        );
    }
    let mut found = RowSet::new(columns(&[
        ("Type", "varchar(10) not null"),
        ("Name", "varchar(512) not null"),
        ("Status", "longtext not null"),
    ]));
    found
        .rows
        .push(vec![Datum::text("InnoDB"), Datum::text(""), Datum::text(text)]);
    Ok(found)
}
