//! Finds the effects of a schema change on the statements in the statement summaries of all nodes, by planning
//! their sample texts against the schemas before and after the change.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ilmenite_auth::UserPrivileges;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{RoutineKind, SchemaView, TableRef};
use ilmenite_error::{Error, Result, code};
use ilmenite_parser::{Digest, Statement, parse_single};
use ilmenite_plan::{PlannedStatement, PlannedStatementKind};

use super::{
    HypotheticalPlanner, changed_tables, check_written_constants, dropped_routines, missing_columns,
    rows_read,
};
use crate::summary::stored::stored_statements;
use crate::summary::{Sample, SummaryRow};
use crate::{NodeRequest, SessionContext};

/// A statement that has succeeded at least once.
pub struct RecordedStatement {
    database: Option<String>,
    pub sample: Sample,
    pub executions: u64,
    /// The time of the latest execution, in milliseconds since 1970.
    pub last_ms: u64,
    nanos: u64,
    /// Whether the user may see the statement. Another account's statements require PROCESS.
    pub is_visible: bool,
}

/// The effect of a schema change on a recorded statement.
pub enum StatementEffect {
    Fails(Error),
    /// The sample fails because of the values that it writes: one is NULL or too large, or there are fewer values
    /// than columns.
    ValuesFail(Error),
    /// The query returns other columns, or columns of other types.
    OtherColumns,
    /// The statement gets another plan. The fields are the estimated rows read before and after the change.
    OtherPlan(f64, f64),
}

/// The result of planning a sample: its plan, if it has one, or its failure.
type Trial = std::result::Result<Option<PlannedStatement>, StatementEffect>;

pub struct RecordedStatements {
    /// The statements, in descending order of total execution time.
    pub statements: Vec<RecordedStatement>,
    /// The addresses of the nodes that did not report their statements.
    pub silent_nodes: Vec<String>,
    /// The time at which the recording began, or `None` if the statement summary is disabled.
    pub since_ms: Option<u64>,
    stored: Arc<SchemaView>,
    /// A context with all privileges and the global variables, because other sessions ran the statements.
    ctx: Box<SessionContext>,
}

impl RecordedStatements {
    /// Collects the statements of all nodes, and those that earlier processes have stored.
    pub async fn collect(ctx: &SessionContext) -> Result<RecordedStatements> {
        let own = ctx.engine.summary.statements(None);
        let (is_disabled, mut since_ms) = (own.since_ms.is_none(), own.since_ms);
        let (mut silent_nodes, mut rows, mut merged) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (node, report) in ctx.ask_all(own, NodeRequest::Statements(None)).await? {
            silent_nodes.extend(report.is_none().then_some(node));
            rows.extend(report.into_iter().flat_map(|report| report.rows));
        }
        if !is_disabled {
            let identity = |row: &SummaryRow| {
                row.checked_key()
                    .map(|key| (key.database.clone(), key.digest, key.account.clone()))
            };
            let known = BTreeSet::from_iter(rows.iter().map(identity));
            let stored = stored_statements(&ctx.engine.store).await?;
            rows.extend(stored.into_iter().filter(|row| !known.contains(&identity(row))));
        }
        for row in rows {
            let Some(key) = row.checked_key().cloned() else {
                continue;
            };
            since_ms = since_ms.map(|ms| ms.min(row.sample.at_ms));
            let is_visible = ctx.only_account().is_none_or(|account| account == key.account);
            let all = merged
                .entry((key.database.clone(), key.digest, is_visible))
                .or_insert(RecordedStatement {
                    database: key.database,
                    sample: row.sample,
                    executions: 0,
                    last_ms: 0,
                    nanos: 0,
                    is_visible,
                });
            all.executions += row.totals.count;
            all.last_ms = all.last_ms.max(row.totals.last_ms);
            all.nanos += row.totals.nanos;
        }
        let mut statements: Vec<RecordedStatement> = merged.into_values().collect();
        statements.sort_by_key(|statement| Reverse(statement.nanos));
        let stored = ctx.engine.catalog.view();
        let mut ctx = ctx.simulating(stored.clone());
        ctx.reset();
        ctx.act_as(UserPrivileges::internal());
        Ok(RecordedStatements {
            statements,
            silent_nodes,
            since_ms,
            stored,
            ctx,
        })
    }

    /// Returns the position of each statement that the change from `before` to `after` affects, with the effect.
    pub async fn effects(
        &mut self,
        before: &Arc<SchemaView>,
        after: &Arc<SchemaView>,
    ) -> Result<Vec<(usize, StatementEffect)>> {
        let mut names = Vec::from_iter(changed_tables(before, after).iter().map(|(_, table)| &table.name));
        names.extend(
            dropped_routines(before, after)
                .iter()
                .map(|(_, routine)| &routine.name),
        );
        let mut effects = Vec::new();
        for at in 0..self.statements.len() {
            let statement = &self.statements[at];
            let reads = |name: &str| statement.sample.tables.iter().any(|table| table.ends_with(name));
            if names
                .iter()
                .any(|name| reads(&name.original) || statement.mentions(&name.original))
            {
                effects.extend(self.effect(at, before, after).await?.map(|effect| (at, effect)));
            }
        }
        Ok(effects)
    }

    /// Returns the effect of the change from `before` to `after` on the statement at this position.
    pub async fn effect(
        &mut self,
        at: usize,
        before: &Arc<SchemaView>,
        after: &Arc<SchemaView>,
    ) -> Result<Option<StatementEffect>> {
        use StatementEffect::{Fails, OtherColumns, OtherPlan, ValuesFail};
        Ok(
            match (self.trial(at, before).await?, self.trial(at, after).await?) {
                (Ok(_), Err(failure)) | (Err(ValuesFail(_)), Err(failure @ Fails(_))) => Some(failure),
                (Ok(Some(old)), Ok(Some(new))) if loses_result_column(&old, &new) => Some(OtherColumns),
                (Ok(Some(old)), Ok(Some(new))) if old.digest() != new.digest() => {
                    Some(OtherPlan(rows_read(&old), rows_read(&new)))
                }
                _ => None,
            },
        )
    }

    async fn trial(&mut self, at: usize, schema: &Arc<SchemaView>) -> Result<Trial> {
        let statement = &self.statements[at];
        self.ctx.simulated_schema = Some(schema.clone());
        self.ctx.database.clone_from(&statement.database);
        let error = match statement.plan(&self.ctx, &self.stored).await {
            Ok(planned) => return Ok(Ok(planned)),
            Err(error) if error.class() == ErrorClass::Transient => return Err(error),
            Err(error) => error,
        };
        self.ctx.statement.check()?;
        let is_of_values = match error.code {
            code::column_cannot_be_null | code::out_of_range | code::data_too_long => true,
            code::column_count_mismatch => statement.tables(&self.stored).all(|(database, old)| {
                let new = schema.table(database, &old.name.lower);
                new.is_some_and(|new| new.public_columns().count() >= old.public_columns().count())
            }),
            _ => false,
        };
        Ok(Err(match is_of_values {
            true => StatementEffect::ValuesFail(error),
            false => StatementEffect::Fails(error),
        }))
    }
}

impl RecordedStatement {
    /// Returns whether the statement looks like a part of an earlier migration. It has run once, and writes rows that
    /// no value from a client selects or supplies.
    pub fn is_one_time_write(&self) -> bool {
        let text = &self.sample.digest_text;
        let filter = text.split_once(" where ").map_or("", |(_, filter)| filter);
        let is_bulk_write = match text.split(' ').next() {
            Some("update" | "delete") => true,
            Some("insert" | "replace") => text.contains(" select ") && text.contains(" from "),
            _ => false,
        };
        self.executions == 1 && is_bulk_write && !filter.contains(['?', '('])
    }

    /// Returns whether `name` occurs in the normalized text, whose tokens are separated by spaces.
    fn mentions(&self, name: &str) -> bool {
        let text = &self.sample.digest_text;
        text.match_indices(&name.to_ascii_lowercase()).any(|(at, _)| {
            text[..at].ends_with(' ') && matches!(text.as_bytes().get(at + name.len()), None | Some(b' '))
        })
    }

    /// Returns the tables of the recorded plan that `schema` has, each with its database.
    pub fn tables<'a>(&'a self, schema: &'a SchemaView) -> impl Iterator<Item = (&'a str, &'a TableRef)> {
        let names = self.sample.tables.iter().filter_map(|name| name.split_once('.'));
        names.filter_map(|(database, table)| Some((database, schema.table(database, table)?)))
    }

    async fn plan(&self, ctx: &SessionContext, stored: &SchemaView) -> Result<Option<PlannedStatement>> {
        // A sample is cut at a character boundary.
        let is_whole = self.sample.text.len() + 4 <= Digest::TEXT_BYTES;
        let parsed = parse_single(self.sample.text.as_bytes(), ctx.lex_mode()).ok();
        let Some(parsed) = parsed.filter(|_| is_whole) else {
            return self.check_names(stored, &ctx.schema()).map(|()| None);
        };
        match &parsed.statement {
            Statement::Query(query) | Statement::QueryInto { query, .. } => {
                let planned = HypotheticalPlanner::new(ctx, query, parsed.params > 0)
                    .await?
                    .plan()
                    .await?;
                check_written_constants(ctx, &planned)?;
                Ok(Some(planned))
            }
            Statement::Call(call) => ctx.check_procedure_exists(&call.name).map(|()| None),
            _ => Ok(None),
        }
    }

    /// Checks a truncated sample, which cannot be planned, by the names of its tables and their columns.
    fn check_names(&self, stored: &SchemaView, schema: &SchemaView) -> Result<()> {
        for (database, old) in self.tables(stored) {
            let new = schema.table(database, &old.name.lower);
            let new = new.ok_or_else(|| Error::no_such_table(database, &old.name))?;
            if let Some(column) = missing_columns(old, new).find(|name| self.mentions(&name.original)) {
                return Err(Error::unknown_column(column, &old.name));
            }
        }
        Ok(())
    }
}

impl SessionContext {
    /// Fails with error 1305 unless the session's schema has this procedure.
    pub fn check_procedure_exists(&self, name: &ilmenite_parser::TableName) -> Result<()> {
        let (database, name) = (self.database_of(name)?, &name.name);
        match self.schema().routine(database, RoutineKind::Procedure, name) {
            Some(_) => Ok(()),
            None => Err(Error::does_not_exist("PROCEDURE", format!("{database}.{name}"))),
        }
    }
}

/// Returns whether the result of `new` lacks a column of `old`, or has it with another type.
fn loses_result_column(old: &PlannedStatement, new: &PlannedStatement) -> bool {
    use PlannedStatementKind::Query;
    let (Query { plan: old, .. }, Query { plan: new, .. }) = (&old.kind, &new.kind) else {
        return false;
    };
    old.columns.iter().any(|old| {
        !new.columns
            .iter()
            .any(|new| new.name == old.name && new.field_type.tp == old.field_type.tp)
    })
}
