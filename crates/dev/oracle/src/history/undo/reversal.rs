//! The model of an undo: which definitions result from it, or why it must be refused.

use super::rows::Change;
use super::schema::{Column, ColumnDefault, Id, Key, KeyKind, PRIMARY, Schema, Table, ensure, validate};
use super::value::DataType;

type Refusable<T = ()> = Result<T, &'static str>;

/// Returns the change that undoes `job`, followed by the changes that may replace it if rows violate the
/// constraints of a restored column.
pub(super) fn reverse(job: &Change, now: &Schema, id: Id) -> Refusable<Vec<Change>> {
    ensure(job.emptied.is_none(), "partition dropped or truncated")?;
    let mut undo = Change {
        id,
        before: now.clone(),
        after: now.clone(),
        undoes: Some(job.id),
        ..job.clone()
    };
    let mut reversal = Reversal::default();
    for ((old, new), table) in job.before.iter().zip(&job.after).zip(&mut undo.after) {
        ensure(
            job.table.is_some() || old.name == new.name || table.name == new.name,
            "changed since",
        )?;
        revert(&old.name, &new.name, &mut table.name)?;
    }
    let Some(at) = job.table else {
        return validate(&undo.after).map(|()| vec![undo]);
    };
    let (old, new, table) = (&job.before[at], &job.after[at], &mut undo.after[at]);
    revert(&old.comment, &new.comment, &mut table.comment)?;
    revert(&old.collation, &new.collation, &mut table.collation)?;
    revert(
        &old.counter_change,
        &new.counter_change,
        &mut table.counter_change,
    )?;
    ensure(
        old.partitioning == new.partitioning || table.partitioning == new.partitioning,
        "changed since",
    )?;
    revert(&old.partitioning, &new.partitioning, &mut table.partitioning)?;
    reversal.columns(old, new, table, &job.moved)?;
    reversal.keys(old, new, table)?;
    let optional = reversal.restore_keys(old, new, table, now)?;
    table.complete(&now[at]);
    ensure(!reversal.skipped || undo.after != *now, "nothing left to undo")?;
    validate(&undo.after)?;
    let mut alternatives = vec![undo.clone()];
    let is_violable = |key: &&Key| {
        let is_check = matches!(key.kind, KeyKind::Check(_)) && key.is_active;
        optional.contains(&key.id) && (key.is_unique() || key.is_foreign() || is_check)
    };
    for omitted in undo.after[at].keys.iter().filter(is_violable) {
        for mut fallback in alternatives.clone() {
            fallback.after[at].keys.retain(|key| key.id != omitted.id);
            alternatives.push(fallback);
        }
    }
    alternatives.retain(|change| validate(&change.after).is_ok());
    Ok(alternatives)
}

/// Returns the position in `now` that follows the nearest predecessor that `id` had in `old`.
fn former_position(id: Id, old: &[Id], now: &[Id]) -> usize {
    let predecessors = old.iter().take_while(|other| **other != id);
    predecessors
        .filter_map(|before| now.iter().position(|other| other == before))
        .last()
        .map_or(0, |at| at + 1)
}

fn column_ids(table: &Table) -> Vec<Id> {
    table.columns.iter().map(|column| column.id).collect()
}

#[derive(Default)]
struct Reversal {
    /// Whether an object that the job added or changed no longer exists.
    skipped: bool,
    restored_columns: Vec<Id>,
}

impl Reversal {
    fn columns(&mut self, old: &Table, new: &Table, table: &mut Table, moved: &[Id]) -> Refusable {
        // An undo can find its columns already in place. It then has no move that a later undo could reverse.
        let shared = |table: &Table, other: &Table| {
            Vec::from_iter(
                column_ids(table)
                    .into_iter()
                    .filter(|id| other.column(*id).is_some()),
            )
        };
        let moved = if shared(old, new) == shared(new, old) {
            &[]
        } else {
            moved
        };
        for column in &new.columns {
            match (
                old.column(column.id),
                table.columns.iter().position(|now| now.id == column.id),
            ) {
                (Some(before), Some(at)) => revert_column(before, column, &mut table.columns[at])?,
                (None, Some(at)) => drop(table.columns.remove(at)),
                (before, None) => self.skipped |= before != Some(column) || moved.contains(&column.id),
            }
        }
        for column in &old.columns {
            let placed = match table.columns.iter().position(|now| now.id == column.id) {
                Some(at) if moved.contains(&column.id) => table.columns.remove(at),
                None if new.column(column.id).is_none() => {
                    self.restored_columns.push(column.id);
                    column.clone()
                }
                _ => continue,
            };
            table.columns.insert(
                former_position(column.id, &column_ids(old), &column_ids(table)),
                placed,
            );
        }
        let existing = column_ids(table);
        let order = self.ordered(table, None, &column_ids(old), existing.clone());
        table
            .columns
            .sort_by_key(|column| order.iter().position(|id| *id == column.id));
        for column in &mut table.columns {
            if self.restored_columns.contains(&column.id)
                && column.input().is_some_and(|input| !existing.contains(&input))
            {
                column.default = None;
            }
        }
        Ok(())
    }

    /// Puts the restored columns of the table or of `key` behind the predecessors that were missing at their drop.
    fn ordered(&self, table: &mut Table, key: Option<Id>, old: &[Id], mut now: Vec<Id>) -> Vec<Id> {
        let existing = column_ids(table);
        for (mut at, id) in now
            .clone()
            .into_iter()
            .enumerate()
            .rev()
            .filter(|(_, id)| self.restored_columns.contains(id))
        {
            let earlier = table.restored_before.remove(&(key, id)).unwrap_or_default();
            while now.get(at + 1).is_some_and(|next| earlier.contains(next)) {
                now.swap(at, at + 1);
                at += 1;
            }
            let followers = old.iter().skip_while(|other| **other != id);
            for dropped in followers.filter(|other| !existing.contains(other)) {
                table
                    .restored_before
                    .entry((key, *dropped))
                    .or_default()
                    .insert(id);
            }
        }
        now
    }

    fn keys(&mut self, old: &Table, new: &Table, table: &mut Table) -> Refusable {
        for key in &new.keys {
            match (
                old.key(key.id),
                table.keys.iter().position(|now| now.id == key.id),
            ) {
                (Some(before), Some(at)) => {
                    revert_key(before, key, &mut table.keys[at])?;
                    let parts = table.keys[at].columns.clone();
                    table.keys[at].columns = self.ordered(table, Some(key.id), &before.columns, parts);
                }
                (None, Some(at)) => {
                    let dropped = table.keys.remove(at);
                    ensure(
                        key.id != PRIMARY || dropped.columns == key.columns,
                        "changed since",
                    )?;
                }
                (before, None) => self.skipped |= before != Some(key),
            }
        }
        Ok(())
    }

    /// Restores the keys that the job dropped, and returns those that return together with a column.
    fn restore_keys(
        &self,
        old: &Table,
        new: &Table,
        table: &mut Table,
        schema: &Schema,
    ) -> Refusable<Vec<Id>> {
        let mut optional = Vec::new();
        for dropped in old.keys.iter().filter(|key| new.key(key.id).is_none()) {
            let mut key = dropped.clone();
            if key.columns.iter().any(|id| self.restored_columns.contains(id)) {
                let lacks_parent = matches!(key.kind, KeyKind::Foreign { table, column, .. } if schema[table].column(column).is_none());
                let is_second_primary = key.id == PRIMARY && table.key(PRIMARY).is_some();
                if lacks_parent
                    || is_second_primary
                    || key.columns.iter().any(|id| table.column(*id).is_none())
                {
                    continue;
                }
                let mut suffix = 2;
                while table
                    .keys
                    .iter()
                    .any(|other| other.name == key.name && other.is_index() == key.is_index())
                {
                    key.name = format!("{}_{suffix}", dropped.name);
                    suffix += 1;
                }
                optional.push(key.id);
            }
            table.keys.push(key);
        }
        Ok(optional)
    }
}

fn revert<T: PartialEq + Clone>(old: &T, new: &T, now: &mut T) -> Refusable {
    if old != new {
        ensure(now == new || now == old, "changed since")?;
        *now = old.clone();
    }
    Ok(())
}

fn revert_column(old: &Column, new: &Column, now: &mut Column) -> Refusable {
    let meaning = |column: &Column| {
        (
            column.default.clone(),
            matches!(column.data_type, DataType::Time("timestamp", _)),
        )
    };
    let known_meanings = [meaning(old), meaning(now)];

    revert(&old.name, &new.name, &mut now.name)?;
    revert(&old.data_type, &new.data_type, &mut now.data_type)?;
    let regains_values = old.generated.is_none() && new.generated.is_some();
    ensure(!regains_values || now.data_type == old.data_type, "changed since")?;
    revert(&old.not_null, &new.not_null, &mut now.not_null)?;
    revert(&old.default, &new.default, &mut now.default)?;
    revert(&old.generated, &new.generated, &mut now.generated)?;
    revert(&old.auto_increment, &new.auto_increment, &mut now.auto_increment)?;
    revert(&old.invisible, &new.invisible, &mut now.invisible)?;
    revert(&old.comment, &new.comment, &mut now.comment)?;
    now.not_null |= now.auto_increment;
    let keeps_meaning = known_meanings.contains(&meaning(now));
    if let Some(ColumnDefault::Literal(text)) = &mut now.default {
        ensure(keeps_meaning, "invalid default")?;

        *text = now.data_type.store(text).ok_or("invalid default")?;
    }
    ensure(
        now.generated.is_none() || now.default.is_none(),
        "invalid default",
    )
}

fn revert_key(old: &Key, new: &Key, now: &mut Key) -> Refusable {
    revert(&old.name, &new.name, &mut now.name)?;
    revert(&old.is_active, &new.is_active, &mut now.is_active)?;
    revert(&old.is_global, &new.is_global, &mut now.is_global)?;
    if now.id == PRIMARY {
        return revert(&old.columns, &new.columns, &mut now.columns);
    }
    now.columns
        .retain(|id| old.columns.contains(id) || !new.columns.contains(id));
    for id in old.columns.iter().filter(|id| !new.columns.contains(id)) {
        now.columns
            .insert(former_position(*id, &old.columns, &now.columns), *id);
    }
    ensure(!now.columns.is_empty(), "key without its column")
}
