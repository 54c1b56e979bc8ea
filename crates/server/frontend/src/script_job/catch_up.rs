//! Fills a column in the rows that applications insert between a file's UPDATE and its NOT NULL.

use ilmenite_error::{Result, code};
use ilmenite_parser::sql::{self, ColumnRef, Expr, IsTest, LogicalOp, Update};
use ilmenite_parser::{AlterAction, Ddl, ParsedStatement, Statement};

use super::backfill_plan::BackfillPlan;
use super::runner::Runner;

/// The number of times that the UPDATE is repeated. Further rows mean that an application still writes NULLs.
const ROUNDS: usize = 2;

pub(super) fn update_in(parsed: &ParsedStatement) -> Option<&Update> {
    let statement = match &parsed.statement {
        Statement::Query(statement) => statement,
        Statement::Batch(batch) => &batch.statement,
        _ => return None,
    };
    match statement {
        sql::Statement::Update(update) => Some(update),
        _ => None,
    }
}

/// Returns the part of `update` that assigns `column`, for the rows in which that is NULL.
fn filling(update: &Update, column: &str) -> Option<sql::Statement> {
    let mut filling = update.clone();
    filling
        .assignments
        .retain(|assignment| assignment.column.name.to_lowercase() == column.to_lowercase());
    let column: ColumnRef = filling.assignments.first()?.column.clone();
    let is_null = Expr::Is {
        operand: Box::new(Expr::Column(column)),
        negated: false,
        test: IsTest::Null,
    };
    filling.filter = Some(match filling.filter.take() {
        Some(filter) => Expr::Logical {
            op: LogicalOp::And,
            operands: vec![is_null, Expr::Parenthesized(Box::new(filter))],
        },
        None => is_null,
    });
    Some(sql::Statement::Update(filling.into()))
}

impl Runner {
    /// Runs a schema change. If NULLs make it fail, it repeats the last of `updates` that has filled their column.
    pub(super) async fn change_schema(
        &mut self,
        parsed: &ParsedStatement,
        ddl: &Ddl,
        updates: &[(usize, ParsedStatement)],
    ) -> Result<()> {
        for round in 0.. {
            let mut error = match self.execute(parsed).await {
                Err(error) if matches!(error.code, code::invalid_use_of_null | code::data_truncated) => error,
                result => return result.map(drop),
            };
            self.session.ctx.warnings.clear();
            let fillings = self.fillings(ddl, updates).await?;
            if fillings.is_empty() {
                return Err(error);
            } else if round == ROUNDS {
                error.message += ". The file's UPDATE was repeated, but NULLs remain. Either it does not fill every row, \
                                  or the application still writes NULLs; deploy code that sets the column first";
                return Err(error);
            }
            for (update, plan) in fillings {
                Box::pin(self.backfill(update, plan, self.task.job.reorg.batch_size as usize)).await?;
            }
            self.mark_statement().await?;
        }
        Ok(())
    }

    /// Returns a backfill for each nullable column that `ddl` makes NOT NULL and that one of `updates` assigns.
    async fn fillings<'u>(
        &mut self,
        ddl: &Ddl,
        updates: &'u [(usize, ParsedStatement)],
    ) -> Result<Vec<(&'u ParsedStatement, BackfillPlan)>> {
        let Ddl::AlterTable { table, actions, .. } = ddl else {
            return Ok(Vec::new());
        };
        let ctx = &self.session.ctx;
        let id = ctx
            .schema()
            .table(ctx.database_of(table)?, &table.name)
            .map(|table| table.id);
        let mut fillings = Vec::new();
        for action in actions {
            let AlterAction::ModifyColumn { name, column, .. } = action else {
                continue;
            };
            for (_, parsed) in updates.iter().rev().filter(|_| column.nullable == Some(false)) {
                let Some(statement) = update_in(parsed).and_then(|update| filling(update, name)) else {
                    continue;
                };
                // A later statement can have dropped a column that the UPDATE reads.
                match self
                    .plan_backfill(async |ctx| BackfillPlan::new(ctx, &statement).await)
                    .await
                {
                    Ok(Ok(plan)) if Some(plan.table.id) != id => continue,
                    Ok(Ok(plan)) => fillings.push((parsed, plan)),
                    Err(error) if error.class() != ilmenite_base::ErrorClass::User => return Err(error),
                    _ => {}
                }
                break;
            }
        }
        Ok(fillings)
    }
}
