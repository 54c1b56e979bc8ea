//! Moves rows to row IDs in the order of the input, for ALTER TABLE … ORDER BY. No value changes, so triggers
//! and foreign keys do not apply.
//!
//! The rows move to unused IDs first, and from there to the IDs that they have freed. The table thus keeps its
//! set of IDs, which become the values of an AUTO_INCREMENT column that is added later.

use ilmenite_codec::Handle;
use ilmenite_error::{Error, Result};
use ilmenite_plan::DeletePlan;
use ilmenite_table::{OldRow, Row, RowChange, WriteOptions};
use ilmenite_types::Datum;

use super::context::DmlContext;
use super::input::{Input, InputMode};
use super::target::{StoredRow, Target};
use crate::attempt::AttemptResult;
use crate::row_queue::RowQueue;

pub(super) async fn run<'a>(cx: &mut DmlContext<'a>, plan: &'a DeletePlan) -> Result<AttemptResult> {
    let mut target = Target::among(cx, &plan.targets, 0)?;
    let table = target.table.clone();
    let (mut input, mut rows) = (Input::new(cx, &plan.rows, InputMode::Buffered)?, Vec::new());
    let (mut moved, mut freed) = (RowQueue::new(cx.env()), Vec::new());
    let (mut memory, mut count) = (target.write.eval.memory.empty_reservation(), 0);
    while input.next(cx, &mut rows).await? {
        let first = cx
            .env()
            .catalog
            .alloc_row_ids(table.info().id, rows.len() as u64)
            .await?;
        memory.grow((rows.len() * 2 * size_of::<i64>()) as u64)?;
        let mut moves = Vec::with_capacity(rows.len());
        for (row, id) in rows.drain(..).zip(first..) {
            moves.extend(StoredRow::of_input(&row, &plan.targets[0])?.map(|old| (old, id)));
        }
        count += moves.len() as u64;
        move_rows(cx, &mut target, &moves, count).await?;
        // Two partitions may have the same ID, so their rows keep the new ones.
        for (old, id) in moves.into_iter().filter(|_| table.info().partition.is_none()) {
            if let Handle::Int(old_id) = old.handle {
                freed.push(old_id);
                moved.push(old.appended_to(vec![Datum::Int(id)]))?;
            }
        }
    }
    freed.sort_unstable();
    let mut freed = freed.into_iter();
    while moved.pop(&mut rows)? {
        let mut moves = Vec::with_capacity(rows.len());
        for (mut row, id) in rows.drain(..).zip(&mut freed) {
            let mut old = StoredRow::pop(&mut row)?;
            let Some(Datum::Int(current)) = row.pop() else {
                return Err(Error::bug("a queued row has no row ID"));
            };
            old.handle = Handle::Int(current);
            moves.push((old, id));
        }
        move_rows(cx, &mut target, &moves, count).await?;
    }
    Ok(AttemptResult::Update {
        matched: count,
        changed: count,
    })
}

/// Moves each row to the ID that accompanies it. `count` is the statement's progress in rows.
async fn move_rows(
    cx: &mut DmlContext<'_>,
    target: &mut Target<'_>,
    moves: &[(StoredRow, i64)],
    count: u64,
) -> Result<()> {
    cx.env().statement.turn().await?;
    let table = target.table.clone();
    let mut new = Vec::with_capacity(moves.len());
    for (old, id) in moves {
        let mut datums = target.decode(old)?;
        table
            .writer
            .derive_missing(&mut datums, &|at| table.info().columns[at].is_virtual())?;
        new.push((table.handle(&datums, Some(*id), None)?, datums));
    }
    let changes = Vec::from_iter(
        moves
            .iter()
            .zip(&new)
            .map(|((old, _), (handle, datums))| RowChange {
                old: Some(OldRow {
                    stored: None,
                    ..old.as_old()
                }),
                new: Some(Row { handle, datums }),
            }),
    );
    let options = WriteOptions {
        foreign_keys: false,
        ..target.write.options_utc()
    };
    let mut outcomes = target.apply(cx, &changes, options).await?;
    for (_, datums) in &new {
        target.is_written(&outcomes.take()?, datums)?;
    }
    cx.end_batch(count).await
}
