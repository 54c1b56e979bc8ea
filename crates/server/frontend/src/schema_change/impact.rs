//! Builds the EXPLAIN rows for the views, stored programs and recorded statements that a schema change affects.

use std::sync::Arc;

use ilmenite_catalog::SchemaView;
use ilmenite_error::{Result, WarningLevel, code};
use ilmenite_explain::preview::{BrokenObject, FindingKind, PreviewRow, span};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::simulation::{RecordedStatements, StatementEffect, changed_tables, dropped_routines};

use super::dependents::broken_objects;

/// The maximum number of statements that are listed for another plan or result. Those with the highest total
/// execution time are chosen. Failing statements are all listed.
const CHANGED_STATEMENTS_MAX: usize = 50;

#[derive(Default)]
pub(crate) struct ImpactFinder {
    /// The recorded statements, which are collected when a change first needs them.
    recorded: Option<RecordedStatements>,
}

impl ImpactFinder {
    /// Describes the recorded statements against which the changes were checked, if they were.
    pub(crate) fn coverage(&self) -> Option<String> {
        let recorded = self.recorded.as_ref()?;
        let age = span(ilmenite_base::clock::wall_ms().saturating_sub(recorded.since_ms?) as f64 / 1e3);
        Some(format!(
            "Recorded statements that were checked: {}, from the last {age}",
            recorded.statements.len()
        ))
    }

    /// Returns the rows for the change from `before` to `after`. Changed plans are listed if `lists_plans` is set.
    pub(super) async fn rows(
        &mut self,
        ctx: &mut SessionContext,
        before: &Arc<SchemaView>,
        after: &Arc<SchemaView>,
        lists_plans: bool,
    ) -> Result<Vec<PreviewRow>> {
        if changed_tables(before, after).is_empty() && dropped_routines(before, after).is_empty() {
            return Ok(Vec::new());
        }
        let mut rows = broken_objects(ctx, before, after).await?;
        let recorded = match &mut self.recorded {
            Some(recorded) => recorded,
            None => self.recorded.insert(collect(ctx, &mut rows).await?),
        };
        let mut hidden = Vec::new();
        for (at, effect) in recorded.effects(before, after).await? {
            let (statement, fails) = (
                &recorded.statements[at],
                matches!(effect, StatementEffect::Fails(_)),
            );
            let fails = fails && !statement.is_one_time_write();
            if !statement.is_visible {
                hidden.extend(fails.then_some(at));
                continue;
            }
            let row = |how, info: &str| {
                let info = format!("{info}; executions so far: {}", statement.executions);
                PreviewRow::new(&*statement.sample.digest_text, how, info)
            };
            // An estimate of rows reveals the tables' statistics.
            let may_read = statement.tables(before).all(|(database, table)| {
                ctx.check(Privilege::Select, database, &table.name.original)
                    .is_ok()
            });
            let age = span(ilmenite_base::clock::wall_ms().saturating_sub(statement.last_ms) as f64 / 1e3);
            rows.push(match effect {
                StatementEffect::Fails(error) | StatementEffect::ValuesFail(error) => PreviewRow {
                    finding: fails.then_some(FindingKind::Breaks),
                    broken: Some(BrokenObject::Statements(vec![at])),
                    ..row("fails", &format!("{}; last run {age} ago", error.message))
                },
                _ if rows.len() >= CHANGED_STATEMENTS_MAX => continue,
                StatementEffect::OtherColumns => row(
                    "gets other columns",
                    "a column of its result is removed, renamed or gets another type",
                ),
                StatementEffect::OtherPlan(now, then) if lists_plans && may_read => PreviewRow {
                    rows: Some(then.ceil() as u64),
                    ..row(
                        "gets another plan",
                        &format!("{then:.0} rows read instead of {now:.0}"),
                    )
                },
                StatementEffect::OtherPlan(..) => continue,
            });
        }
        if !hidden.is_empty() {
            let info = "listing the statements that would fail requires the PROCESS privilege";
            rows.push(PreviewRow {
                broken: Some(BrokenObject::Statements(hidden)),
                ..PreviewRow::new("statements of other users", "fails", info).found(FindingKind::Breaks)
            });
        }
        Ok(rows)
    }

    /// Revises the rows of a change to the schema `before`, once the script's final schema `last` is known. An
    /// object that later statements repair or drop is no longer a finding.
    pub(crate) async fn note_repairs(
        &mut self,
        ctx: &SessionContext,
        rows: &mut [PreviewRow],
        before: &Arc<SchemaView>,
        last: &Arc<SchemaView>,
    ) -> Result<()> {
        let dependents = broken_objects(ctx, before, last).await?;
        for row in rows.iter_mut().filter(|row| row.broken.is_some()) {
            let mut is_broken = dependents.iter().any(|other| other.broken == row.broken);
            if let (Some(BrokenObject::Statements(positions)), Some(recorded)) =
                (&row.broken, &mut self.recorded)
            {
                for at in positions {
                    let effect = recorded.effect(*at, before, last).await?;
                    is_broken |= matches!(
                        effect,
                        Some(StatementEffect::Fails(_) | StatementEffect::ValuesFail(_))
                    );
                }
            }
            if !is_broken {
                let info = "it fails until a later statement repairs or drops it";
                *row = PreviewRow::new(&*row.change, "is interrupted", info);
            }
        }
        Ok(())
    }
}

/// Collects the recorded statements, and reports those that are unavailable.
async fn collect(ctx: &mut SessionContext, rows: &mut Vec<PreviewRow>) -> Result<RecordedStatements> {
    let recorded = RecordedStatements::collect(ctx).await?;
    if recorded.since_ms.is_none() {
        let message = "No recorded statements were checked, because tidb_enable_stmt_summary is OFF";
        ctx.warnings
            .push(WarningLevel::Note, code::unknown, message.to_owned());
    }
    rows.extend(recorded.silent_nodes.iter().map(|node| {
        let change = format!("statements of node {node}");
        PreviewRow::new(change, "not checked", "the node did not respond").found(FindingKind::Unchecked)
    }));
    Ok(recorded)
}
