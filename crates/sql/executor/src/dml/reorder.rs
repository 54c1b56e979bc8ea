//! Moves rows to new row IDs in the order of the input, for ALTER TABLE … ORDER BY. No value changes, so
//! triggers and foreign keys do not apply.

use ilmenite_error::Result;
use ilmenite_plan::DeletePlan;
use ilmenite_table::{Row, RowChange, WriteOptions};

use super::context::DmlContext;
use super::input::{Input, InputMode};
use super::target::{StoredRow, Target};
use crate::attempt::AttemptResult;

pub(super) async fn run<'a>(cx: &mut DmlContext<'a>, plan: &'a DeletePlan) -> Result<AttemptResult> {
    let mut target = Target::among(cx, &plan.targets, 0)?;
    let table = target.table.clone();
    let (mut input, mut rows) = (Input::new(cx, &plan.rows, InputMode::Buffered)?, Vec::new());
    let mut count = 0;
    while input.next(cx, &mut rows).await? {
        cx.env().statement.turn().await?;
        let first = cx
            .env()
            .catalog
            .alloc_row_ids(table.info().id, rows.len() as u64)
            .await?;
        let mut moves = Vec::with_capacity(rows.len());
        for (row, id) in rows.drain(..).zip(first..) {
            if let Some(old) = StoredRow::of_input(&row, &plan.targets[0])? {
                let mut datums = target.decode(&old)?;
                table
                    .writer
                    .derive_missing(&mut datums, &|at| table.info().columns[at].is_virtual())?;
                moves.push((old, table.handle(&datums, Some(id), None)?, datums));
            }
        }
        let changes = Vec::from_iter(moves.iter().map(|(old, handle, datums)| RowChange {
            old: Some(old.as_old()),
            new: Some(Row { handle, datums }),
        }));
        let options = WriteOptions {
            foreign_keys: false,
            ..target.write.options_utc()
        };
        let mut outcomes = target.apply(cx, &changes, options).await?;
        for (.., datums) in &moves {
            count += u64::from(target.is_written(&outcomes.take()?, datums)?);
        }
        cx.end_batch(count).await?;
    }
    Ok(AttemptResult::Update {
        matched: count,
        changed: count,
    })
}
