//! Executes INSERT and REPLACE: builds table rows from a VALUES list or a query, and passes them to `Inserter`.

use std::sync::atomic::Ordering;

use ilmenite_error::Result;
use ilmenite_expr::{EvalContext, Expr};
use ilmenite_plan::{EvalRequirements, InsertPlan, InsertSource, LiteralRows, QueryPlan};
use ilmenite_types::{Datum, FieldType};

use super::auto_increment::count_missing_ids;
use super::chunk::{ChunkInsert, ChunkKind, ChunkReader, ChunkWork, InputRows, SourceTypes};
use super::column_values::{constant_default, converted, default_value, omitted_value, waits};
use super::context::DmlContext;
use super::duplicates::DuplicateUpdate;
use super::input::{Input, InputMode};
use super::insert::{DuplicateKeyAction, Inserter};
use super::not_null::{NotNullRules, omitted_columns};
use super::target::Target;
use super::visibility::{is_affected, scans_in};
use crate::attempt::AttemptResult;
use crate::result::Row;

pub(crate) async fn run<'a>(cx: &mut DmlContext<'a>, plan: &'a InsertPlan) -> Result<AttemptResult> {
    let target = Target::new(cx, &plan.table, plan.partitions.as_deref())?;
    let count = match &plan.source {
        InsertSource::Values(rows, literals) => Some(
            rows.len()
                + literals
                    .as_ref()
                    .map_or(0, |rows| rows.values.len() / plan.columns.len().max(1)),
        ),
        InsertSource::Query(_) => None,
    };
    let action = match &plan.on_duplicate {
        Some(update) => {
            DuplicateKeyAction::Update(Box::new(DuplicateUpdate::new(&target, update, count > Some(1))?))
        }
        None if plan.replace => DuplicateKeyAction::Replace,
        None => DuplicateKeyAction::Refuse,
    };
    let mut nulls = NotNullRules {
        refuses_null: count == Some(1),
        warns_once: true,
        ignore_keeps_row: count.is_none(),
        ..NotNullRules::default()
    };
    if plan.columns.len() < target.table.public {
        nulls.omitted = omitted_columns(&target.table, &plan.defaults, |at| plan.columns.contains(&at));
    }
    // The subqueries of VALUES and of a CHECK OPTION see the rows that the statement has already inserted.
    let is_observed = (count.is_some() || !plan.checks.is_empty())
        && scans_in(None, &plan.subqueries)
            .iter()
            .any(|scan| is_affected(scan, &plan.table.info));
    let mut builder = RowBuilder {
        plan,
        eval: target.write.eval,
        inserter: Inserter::new(cx, target, action, nulls, is_observed),
        defaults_wait: waits(&plan.defaults),
        rows: 0,
    };
    builder.inserter.checks = &plan.checks;
    builder.inserter.summary.several = count != Some(1);
    match &plan.source {
        InsertSource::Values(rows, literals) => {
            builder.inserter.expect_ids(count.unwrap_or(0) as u64);
            let computed = builder.push_values(cx, rows).await;
            match literals.as_deref().filter(|_| computed.is_ok()) {
                Some(literals) => Box::pin(builder.insert_literals(cx, literals)).await?,
                None => builder.inserter.flush(cx, computed).await?,
            }
        }
        InsertSource::Query(query) => Box::pin(builder.insert_query(cx, query)).await?,
    }
    Ok(AttemptResult::Insert(builder.inserter.summary))
}

struct RowBuilder<'a> {
    plan: &'a InsertPlan,
    eval: &'a EvalContext,
    inserter: Inserter<'a>,
    /// Whether a default may have to wait, for example to fetch a sequence value.
    defaults_wait: bool,
    /// The number of rows so far.
    rows: usize,
}

impl<'a> RowBuilder<'a> {
    async fn push_values(&mut self, cx: &mut DmlContext<'_>, rows: &[Vec<Option<Expr>>]) -> Result<()> {
        let (plan, eval) = (self.plan, self.eval);
        for exprs in rows {
            let mut row = self.begin_row(cx).await?;
            self.show_defaults(exprs, &mut row);
            for (&column, expr) in plan.columns.iter().zip(exprs) {
                row[column] = match expr {
                    Some(expr) => {
                        let needs = EvalRequirements::of([expr]);
                        let value = cx.evaluate(&needs, &row, || expr.eval_exact(&row, eval)).await?;
                        self.value(column, value, expr.field_type())?
                    }
                    None if plan.late_defaults.contains(&column) => Datum::Null,
                    None => self.default(column, &row).await?,
                };
            }
            self.end_row(cx, row, Row::new()).await?;
        }
        Ok(())
    }

    async fn insert_literals(&mut self, cx: &mut DmlContext<'a>, literals: &'a LiteralRows) -> Result<()> {
        let input = Input::of_literals(&literals.values, self.plan.columns.len());
        self.insert_rows(cx, input, &SourceTypes::of_literals(literals.text_types.clone()))
            .await
    }

    /// Gives the listed columns their defaults, if an expression may read one before it is assigned.
    fn show_defaults(&self, exprs: &[Option<Expr>], row: &mut Row) {
        let plan = self.plan;
        let may_read = |(column, expr): (&usize, &Option<Expr>)| {
            let expr = expr.as_ref().or(plan.defaults[*column].as_ref());
            expr.is_some_and(|expr| expr.const_value().is_none())
        };
        if !plan.columns.iter().zip(exprs).any(may_read) {
            return;
        }
        for &column in &plan.columns {
            let ty = &plan.table.info.columns[column].field_type;
            row[column] = match &plan.defaults[column] {
                Some(default) => constant_default(default, ty).cloned().unwrap_or(Datum::Null),
                None if !ty.has_implicit_default() => Datum::Null,
                None => Datum::implicit_default(ty),
            };
        }
    }

    async fn insert_query(&mut self, cx: &mut DmlContext<'a>, query: &'a QueryPlan) -> Result<()> {
        let plan = self.plan;
        let mode = if !cx.observes_writes {
            InputMode::unobserved(cx, (&query.root, &plan.subqueries), false)?
        } else if scans_in(Some(&query.root), &plan.subqueries)
            .iter()
            .any(|scan| scan.table.id == plan.table.info.id)
        {
            InputMode::Buffered
        } else {
            InputMode::Interleaved
        };
        let input = Input::of_insert(cx, &query.root, mode)?;
        let types = query.columns.iter().map(|column| column.field_type.clone());
        self.insert_rows(cx, input, &SourceTypes::of_query(types.collect()))
            .await
    }

    async fn insert_rows(
        &mut self,
        cx: &mut DmlContext<'a>,
        input: Input<'a>,
        types: &SourceTypes,
    ) -> Result<()> {
        let (plan, mut input) = (self.plan, ChunkReader::new(input, self.rows as u64));
        let id_column = self.inserter.target.table.auto_increment;
        let id_position = plan.columns.iter().position(|column| Some(*column) == id_column);
        while let Some(rows) = input.next(cx, |cx| self.chunk_work(cx, types)).await? {
            let is_query = matches!(plan.source, InsertSource::Query(_));
            let rows = match rows {
                InputRows::Plain(mut rows) => {
                    if is_query {
                        cx.env().statement.detach_retained(&mut rows);
                        self.inserter
                            .expect_ids(count_missing_ids(rows.iter(), id_position, self.eval));
                    }
                    rows
                }
                InputRows::Chunk(mut chunk, work) => {
                    let (inserter, earlier_rows) = (&mut self.inserter, self.rows as u64);
                    if is_query {
                        inserter.expect_ids(chunk.input_rows as u64);
                    }
                    if Box::pin(inserter.number_chunk(cx, (&mut chunk, &work), earlier_rows)).await? {
                        self.rows += chunk.input_rows;
                        Box::pin(inserter.write_chunk(cx, (*chunk, &work), earlier_rows)).await?;
                        continue;
                    }
                    chunk.input
                }
            };
            let computed = async {
                for mut values in rows {
                    let extra = values.split_off(plan.columns.len());
                    let mut row = self.begin_row(cx).await?;
                    for (at, (&column, value)) in plan.columns.iter().zip(values).enumerate() {
                        let from = types.of(at, &value);
                        row[column] = self.value(column, value, from)?;
                    }
                    self.end_row(cx, row, extra).await?;
                }
                Ok(())
            }
            .await;
            self.inserter.flush(cx, computed).await?;
        }
        self.inserter.flush(cx, Ok(())).await
    }

    fn chunk_work(&self, cx: &mut DmlContext<'_>, types: &SourceTypes) -> Option<ChunkWork> {
        let target = &self.inserter.target;
        let insert =
            ChunkInsert::new(self.plan, &target.table, types).filter(|_| !self.inserter.is_observed())?;
        ChunkWork::new(cx, target, ChunkKind::Insert(insert))
    }

    /// Returns a row with the defaults of the columns that the statement does not list.
    async fn begin_row(&mut self, cx: &DmlContext<'_>) -> Result<Row> {
        cx.env().statement.turn_at(self.rows).await?;
        self.rows += 1;
        let (plan, table, eval) = (self.plan, &self.inserter.target.table, self.eval);
        eval.row_number.store(self.rows as u64, Ordering::Relaxed);
        let fill = || {
            let mut row = vec![Datum::Null; table.public];
            if plan.columns.len() < table.public {
                for column in 0..table.public {
                    if !plan.columns.contains(&column) && !plan.late_defaults.contains(&column) {
                        row[column] = omitted_value(table, column, &plan.defaults[column], &row, eval)?;
                    }
                }
            }
            Ok(row)
        };
        match self.defaults_wait {
            true => Box::pin(eval.waiting(fill)).await,
            false => fill(),
        }
    }

    fn value(&mut self, column: usize, value: Datum, from: &FieldType) -> Result<Datum> {
        let Inserter { target, nulls, .. } = &mut self.inserter;
        let value = converted(&target.table, column, value, from, self.eval)?;
        nulls.assigned(target, column, value)
    }

    async fn default(&self, column: usize, row: &[Datum]) -> Result<Datum> {
        let value = || {
            default_value(
                &self.inserter.target.table,
                column,
                &self.plan.defaults[column],
                row,
                self.eval,
            )
        };
        match self.defaults_wait {
            true => Box::pin(self.eval.waiting(value)).await,
            false => value(),
        }
    }

    /// Fills in the defaults that read other columns, and passes the row on.
    async fn end_row(&mut self, cx: &mut DmlContext<'_>, mut row: Row, extra: Row) -> Result<()> {
        for &column in &self.plan.late_defaults {
            row[column] = self.default(column, &row).await?;
        }
        self.inserter.push(cx, row, extra).await
    }
}
