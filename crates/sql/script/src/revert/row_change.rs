//! Decides, column by column, which part of a job's change to one row can be reverted.

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_ddl::ConflictReason;
use ilmenite_session::journal::ValueDigest;
use ilmenite_store::Timestamp;
use ilmenite_table::is_same_value;
use ilmenite_types::{Datum, FieldFlags};

use super::retained::RetainedChange;

/// The values of a row before and after a change, for each public column. `None` means that the row did not exist. An
/// update has changed the columns whose values differ.
#[derive(Clone)]
pub(super) struct Change {
    pub old: Option<Vec<Datum>>,
    pub new: Option<Vec<Datum>>,
}

/// A row of the journal, in the present definition of its table.
pub(super) struct RecordedRow {
    pub key: Bytes,
    pub change: Change,
    pub retained: Vec<RetainedChange>,
    /// The positions of the unchanged columns for which the journal has only digests, and `change` arbitrary values.
    pub omitted: Vec<(usize, ValueDigest)>,
    pub origin: Origin,
    /// Whether the row, if it is missing, may have left with its partition or have changed its key unnoticed.
    pub may_be_elsewhere: bool,
    /// The reason why the row stays a conflict for now, even if it has the job's values.
    pub hold: Option<ConflictReason>,
}

/// See the fields of `RowChanges`.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub checks_foreign_keys: bool,
    pub row_moves: Option<u64>,
    pub times: Option<(Timestamp, Timestamp)>,
    pub moves_rows: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Circumstances {
    /// Whether a row has moved from or to the key since the job wrote it, if that is known.
    pub has_moved: Option<bool>,
    /// Whether the user has seen the conflict, and may have moved the row back.
    pub is_retry: bool,
    /// Whether values that equal the old ones count as restored.
    pub accepts_old_values: bool,
    /// The reason why the row must not be written.
    pub exclusion: Option<ConflictReason>,
}

/// The result of comparing the omitted columns with those of the present row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OmittedValues {
    Equal,
    /// They are equal, apart from some that have been converted.
    Unknown,
    Changed,
}

#[derive(Default)]
pub(super) struct Verdict {
    /// The row to write. `Some(None)` deletes the present one.
    pub restored: Option<Option<Vec<Datum>>>,
    /// The part of the change that stays in effect.
    pub conflict: Option<(Change, ConflictReason)>,
}

/// Returns whether the server sets the column in each update, so that a later value is no conflict.
fn is_stamp(column: &ColumnInfo) -> bool {
    column.field_type.flags.has(FieldFlags::ON_UPDATE_NOW)
}

/// Returns whether two rows have the same values in the columns that statements assign.
fn are_equal(table: &TableInfo, a: &[Datum], b: &[Datum]) -> bool {
    let mut assigned = table
        .public_columns()
        .filter(|column| !column.is_generated() && !is_stamp(column));
    assigned.all(|column| is_same_value(&a[column.offset], &b[column.offset]))
}

impl RecordedRow {
    /// Adds the conflict that remains of the job's later changes to the row.
    pub(super) fn merge(&mut self, later: RecordedRow) {
        self.origin.moves_rows |= later.origin.moves_rows;
        // Moved rows return only together, and this transaction may lack the others.
        self.hold = later
            .hold
            .or(later.origin.moves_rows.then_some(ConflictReason::Dependent));
        for change in later.retained {
            if self.retained.iter().all(|own| own.column != change.column) {
                self.retained.push(change);
            }
        }
        let (own, Change { old, mut new }) = (&mut self.change, later.change);
        self.omitted = later.omitted;
        self.omitted.retain(|(at, _)| match (&own.old, &own.new) {
            (Some(old), Some(new)) => is_same_value(&old[*at], &new[*at]),
            _ => false,
        });
        match (&mut own.old, &own.new, old) {
            // An application has inserted the deleted row in between, which remains the conflict.
            (_, None, Some(_)) => return,
            // An application has deleted the row in between.
            (own_old, Some(_), None) => *own_old = None,
            (_, None, None) => {}
            (own_old, Some(own_new), Some(later_old)) => {
                for (at, (own_new, later_old)) in own_new.iter().zip(later_old).enumerate() {
                    let is_changed = own_old
                        .as_ref()
                        .is_none_or(|old| !is_same_value(&old[at], own_new));
                    if let Some(new) = new.as_mut().filter(|_| is_changed)
                        && (is_same_value(&new[at], &later_old) || !is_same_value(own_new, &later_old))
                    {
                        new[at] = own_new.clone();
                    }
                    if let Some(old) = own_old.as_mut().filter(|_| !is_changed) {
                        old[at] = later_old;
                    }
                }
            }
        }
        own.new = new;
    }

    pub(super) fn judge(
        &self,
        table: &TableInfo,
        (present, omitted): (Option<&[Datum]>, OmittedValues),
        circumstances: Circumstances,
    ) -> Verdict {
        let Change { old, new } = &self.change;
        let conflict = |reason| Verdict {
            restored: None,
            conflict: Some((self.change.clone(), reason)),
        };
        let is = |row: &Option<Vec<Datum>>| match (row, present) {
            (Some(row), Some(present)) => omitted == OmittedValues::Equal && are_equal(table, row, present),
            (row, present) => row.is_none() && present.is_none(),
        };
        // After a move, one key's old and new values can belong to different rows, so only whole rows are compared.
        let is_whole = self.origin.moves_rows;
        let verdict = match (old, new, present) {
            (None, None, _) => Verdict::default(),
            (Some(_), _, _) if circumstances.accepts_old_values && is(old) => Verdict::default(),
            (Some(old), Some(new), None) if !is_whole && are_equal(table, old, new) => Verdict::default(),
            (_, Some(_), None) if self.may_be_elsewhere || circumstances.has_moved != Some(false) => {
                conflict(ConflictReason::Moved)
            }
            (_, Some(_), None) if is_whole => conflict(ConflictReason::Overwritten),
            // If the job had deleted a row of this key before, the application's deletion must apply to that row too.
            (None, Some(_), None) if !circumstances.accepts_old_values => {
                conflict(ConflictReason::Overwritten)
            }
            (_, Some(_), None) => Verdict::default(),
            (Some(_), None, Some(_)) => conflict(ConflictReason::KeyTaken),
            (Some(old), Some(new), Some(present)) if !is_whole => {
                let is_untouched = || omitted != OmittedValues::Changed && are_equal(table, new, present);
                let mut verdict = by_column(table, [old, new, present], is_untouched, circumstances);
                if !self.retained.is_empty() {
                    verdict.restored.get_or_insert_with(|| Some(present.to_vec()));
                }
                verdict
            }
            _ if !is(new) => conflict(ConflictReason::Overwritten),
            _ => Verdict {
                restored: Some(old.clone()),
                conflict: None,
            },
        };
        let is_another_row = match circumstances.has_moved {
            _ if new.is_none() => false,
            Some(true) if !circumstances.is_retry => true,
            Some(false) => false,
            _ => !is(new),
        };
        let hold = self
            .hold
            .filter(|_| !circumstances.is_retry)
            .or(is_another_row.then_some(ConflictReason::Moved));
        if let Some(reason) = hold.filter(|_| verdict.restored.is_some() || verdict.conflict.is_some()) {
            return conflict(reason);
        }
        match circumstances.exclusion {
            Some(reason) if verdict.restored.is_some() => conflict(reason),
            _ => verdict,
        }
    }
}

fn by_column(
    table: &TableInfo,
    [old, new, present]: [&[Datum]; 3],
    is_untouched: impl Fn() -> bool,
    circumstances: Circumstances,
) -> Verdict {
    let (mut restored, mut remaining): (Option<Vec<Datum>>, Option<Vec<Datum>>) = (None, None);
    for column in table.public_columns().filter(|column| !column.is_generated()) {
        let at = column.offset;
        if is_same_value(&old[at], &new[at]) {
            continue;
        }
        // A later update within the same second leaves an equal stamp.
        if is_same_value(&present[at], &new[at]) && (!is_stamp(column) || is_untouched()) {
            restored.get_or_insert_with(|| present.to_vec())[at] = old[at].clone();
        } else if !(is_stamp(column)
            || circumstances.accepts_old_values && is_same_value(&present[at], &old[at]))
        {
            remaining.get_or_insert_with(|| old.to_vec())[at] = new[at].clone();
        }
    }
    let conflict = remaining.map(|new| Change {
        old: Some(old.to_vec()),
        new: Some(new),
    });
    Verdict {
        restored: restored.map(Some),
        conflict: conflict.map(|change| (change, ConflictReason::Overwritten)),
    }
}
