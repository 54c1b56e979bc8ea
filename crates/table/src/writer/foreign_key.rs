//! Foreign keys, as rows are written.
//!
//! Who refers to a row locks the row's key, shared, until the transaction ends, and learns by that whether it is there now,
//! whatever the transaction reads otherwise. Who takes a key away locks it first, and looks only then for rows that refer to
//! it: so each sees what the other did, in either order.
//!
//! Where several rows may have the values referred to, or they are found by part of a key, it is the values that are locked:
//! a key of an index that no table has. Who takes a row away locks both, and so need not know by what others find it.

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, KeyOf, KeyPath, TableId, TableInfo};
use ilmenite_codec::key::{INDEX_PREFIX_LEN, entry_to_int_record_key, entry_to_record_key, index_prefix};
use ilmenite_codec::{Handle, HandleRef, IndexColumn, IndexEncoder, IndexLayout};
use ilmenite_store::{KeyRange, ScanOptions, Timestamp, Transaction};

use super::current::Current;
use super::{Pass, TableWriter};
use crate::batch::{Builder, Encoded, Entry};
use crate::change::{RowChange, RowOutcome, WriteOptions};
use crate::encoding::{handle_layout, missing_value};
use crate::error::{Error, Result};

/// No index has this number: its keys are locks on values.
const VALUES: i64 = 0;

/// A foreign key, from the side of the table whose rows are written.
pub(crate) struct Tie {
    pub side: Side,
    pub foreign_key: i64,
    /// The other table.
    pub other: KeyOf,
    /// Of the columns' values alone.
    layout: IndexLayout,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// Rows refer to others.
    Child,
    /// Others refer to the rows.
    Parent { deletes: bool, updates: bool },
}

impl Tie {
    /// All of a table's.
    pub(crate) fn all(table: &TableInfo) -> Result<Vec<Tie>> {
        let keys = &table.foreign_keys;
        let mut ties = Vec::with_capacity(keys.own.len() + keys.referred_by.len());
        for key in keys.own.iter().filter(|key| key.state.writes()) {
            let columns = key.columns_in(table).unwrap_or_default();
            let columns: Vec<ColumnId> = columns.iter().map(|column| column.id).collect();
            let other = key.parent_key();
            ties.push(Tie {
                side: Side::Child,
                foreign_key: key.id,
                other,
                layout: layout(table, &columns, other.table)?,
            });
        }
        for referral in &keys.referred_by {
            ties.push(Tie {
                side: Side::Parent {
                    deletes: !referral.on_delete.changes_rows(),
                    // As in InnoDB: a change of the key may not come back to its table.
                    updates: !referral.on_update.changes_rows() || referral.child.table == table.id,
                },
                foreign_key: referral.foreign_key,
                other: referral.child,
                layout: layout(table, &referral.columns, table.id)?,
            });
        }
        Ok(ties)
    }

    pub(crate) fn encoder(&self) -> Result<IndexEncoder> {
        Ok(IndexEncoder::new(&self.layout)?)
    }

    /// Makes of a key of values that by which the other table's rows with them are found, or what their keys begin with.
    pub(super) fn turn(&self, key: &mut Vec<u8>) {
        let index = match self.other.path {
            KeyPath::Unique(index) | KeyPath::Index(index) => index,
            _ => VALUES,
        };
        key[..INDEX_PREFIX_LEN].copy_from_slice(&index_prefix(self.other.table, index));
        match self.other.path {
            KeyPath::IntHandle => entry_to_int_record_key(key),
            KeyPath::Clustered => entry_to_record_key(key, true),
            KeyPath::ClusteredPrefix => entry_to_record_key(key, false),
            KeyPath::Unique(_) | KeyPath::Index(_) => {}
        }
    }

    /// Is the row that is referred to found, and locked, by its own key?
    pub(super) fn is_exact(&self) -> bool {
        self.side == Side::Child && self.other.path.is_exact()
    }

    /// Of a change of a row, what there is to be looked for: an entry whose key is to be locked, and whose value is what the
    /// other table's keys begin with. It is distinct when that is the same, and the key of one row.
    pub(crate) fn push(
        &self,
        old: Option<(HandleRef<'_>, &[u8])>,
        new: Option<(HandleRef<'_>, &[u8])>,
        encoder: &mut IndexEncoder,
        keys: &mut [Vec<u8>; 2],
        builder: &mut Builder,
    ) -> Result<()> {
        let (comes, goes) = match self.side {
            Side::Child => (new, old),
            Side::Parent { .. } => (old, new),
        };
        let Some((handle, stored)) = comes else {
            builder.absent();
            return Ok(());
        };
        let [key, other] = keys;
        key.clear();
        other.clear();
        // NULL refers to nothing, and nothing refers to it.
        let refers = encoder.encode_row_key(stored, handle, key)?;
        let stays = match goes {
            Some((handle, stored)) if refers => {
                encoder.encode_row_key(stored, handle, other)? && key == other
            }
            _ => false,
        };
        if !refers || stays {
            builder.absent();
            return Ok(());
        }
        other.clear();
        other.extend_from_slice(key);
        self.turn(other);
        match self.is_exact() {
            true => builder.push(other, &[], true),
            false => builder.push(key, other, false),
        }
        Ok(())
    }

    /// Must the other table have no such row?
    pub(crate) fn forbids(&self, deleted: bool) -> bool {
        matches!(self.side, Side::Parent { deletes, updates } if if deleted { deletes } else { updates })
    }
}

fn layout(table: &TableInfo, columns: &[ColumnId], parent: TableId) -> Result<IndexLayout> {
    let column = |id: &ColumnId| {
        let missing = || {
            Error::Damaged(format!(
                "a foreign key of table {} has no column {id}",
                table.name
            ))
        };
        let column = table.column_by_id(*id).ok_or_else(missing)?;
        Ok(IndexColumn {
            id: column.id,
            field_type: column.field_type.clone(),
            prefix_len: None,
            missing: missing_value(column)?,
            descending: false,
        })
    };
    Ok(IndexLayout {
        table_id: parent,
        index_id: VALUES,
        unique: true,
        columns: columns.iter().map(column).collect::<Result<_>>()?,
        handle: handle_layout(table)?,
        version: 0,
        partition: Default::default(),
    })
}

/// By what the rows are found that refer to one, by a foreign key of theirs.
pub struct FollowerKeys<'w> {
    tie: &'w Tie,
    encoder: IndexEncoder,
}

impl FollowerKeys<'_> {
    /// What their keys begin with. `None`: nothing refers to a NULL.
    pub fn of(&mut self, handle: &Handle, stored: &[u8]) -> Result<Option<Bytes>> {
        let mut key = Vec::new();
        if !self.encoder.encode_row_key(stored, handle.as_ref(), &mut key)? {
            return Ok(None);
        }
        self.tie.turn(&mut key);
        Ok(Some(key.into()))
    }
}

impl TableWriter {
    /// For the table's n-th referral.
    pub fn followers_of(&self, referral: usize) -> Result<FollowerKeys<'_>> {
        let mut ties = self.ties.iter().filter(|tie| tie.side != Side::Child);
        let missing = || Error::Bug(format!("table {} has no referral {referral}", self.table.name));
        let tie = ties.nth(referral).ok_or_else(missing)?;
        Ok(FollowerKeys {
            tie,
            encoder: tie.encoder()?,
        })
    }

    /// May what one of these changes looks for be what another did? Of new rows those before it are found in any case.
    pub(super) fn ties_follow_order(&self, changes: &[RowChange<'_>]) -> bool {
        let to_itself = |tie: &&Tie| tie.other.table == self.table.id;
        let mut own = self.ties.iter().filter(to_itself);
        own.any(|tie| (tie.side == Side::Child && !tie.is_exact()) || changes.iter().any(|c| c.old.is_some()))
    }

    /// Locks the rows that these refer to, and finds out whether they are there; and whether others refer to what goes.
    pub(super) async fn look_at_others(
        &self,
        txn: &mut Transaction,
        encoded: &Encoded,
        options: WriteOptions<'_>,
    ) -> Result<Others> {
        let mut others = Others::default();
        if self.ties.is_empty() || !options.foreign_keys {
            return Ok(others);
        }
        let (stride, own) = (self.stride(), self.own_entries());
        let (mut keys, mut ranges) = (Vec::new(), Vec::new());
        for (at, entry) in encoded.entries().iter().enumerate() {
            if at % stride < own || !entry.present {
                continue;
            }
            let tie = &self.ties[at % stride - own];
            if tie.side == Side::Child {
                keys.push(encoded.key_bytes(entry));
            }
            let deleted = !encoded.entries()[at - at % stride + 1].present;
            if !entry.distinct && (tie.side == Side::Child || tie.forbids(deleted)) {
                ranges.push((at, *entry));
            }
        }
        keys.sort_unstable();
        keys.dedup();
        if !keys.is_empty() {
            let values = txn
                .lock_shared(keys.clone(), options.for_update_ts, options.wait)
                .await?;
            others.rows = Current { keys, values };
        }
        others.found = find(txn, encoded, &ranges).await?;
        Ok(others)
    }
}

/// What a batch found of the tables that its own is tied to.
#[derive(Default)]
pub(super) struct Others {
    /// Rows that are referred to.
    rows: Current,
    /// The places of entries of which there are some in the other table.
    found: Vec<usize>,
}

impl Pass<'_> {
    /// `first`: the place of the row's first entry.
    pub(super) fn find_broken_tie(
        &self,
        txn: &Transaction,
        others: &Others,
        first: usize,
    ) -> Option<RowOutcome> {
        let own = self.writer.own_entries();
        let (own_entries, tied) = self.entries.split_at(own);
        for (at, (tie, entry)) in self.writer.ties.iter().zip(tied).enumerate() {
            if !entry.present {
                continue;
            }
            let found = others.found.binary_search(&(first + own + at)).is_ok();
            if tie.side != Side::Child {
                if found && tie.forbids(self.change.new.is_none()) {
                    return Some(RowOutcome::Referenced {
                        child: tie.other.table,
                        foreign_key: tie.foreign_key,
                    });
                }
                continue;
            }
            let key = self.encoded.key(entry);
            let is_there = match entry.distinct {
                false => found,
                true => match txn.buffered(key) {
                    Some(written) => written.is_some(),
                    None => others.rows.get(key).is_some(),
                },
            };
            // A row may refer to itself.
            let begins = match entry.distinct {
                true => key,
                false => self.encoded.value(entry),
            };
            let is_own = |is_new: bool| {
                let mut entries = own_entries.iter().skip(usize::from(is_new)).step_by(2);
                entries.any(|own| own.present && self.encoded.key(own).starts_with(begins))
            };
            // But not to the key that it is giving up.
            if (!is_there || (entry.distinct && is_own(false))) && !is_own(true) {
                return Some(RowOutcome::NoParent {
                    foreign_key: tie.foreign_key,
                });
            }
        }
        None
    }
}

/// Which of these entries' values begin a key that there is, by the newest that is committed and the transaction's own writes.
async fn find(txn: &Transaction, encoded: &Encoded, entries: &[(usize, Entry)]) -> Result<Vec<usize>> {
    if entries.is_empty() {
        return Ok(Vec::new());
    }
    let ts: Timestamp = txn.store().timestamp().await?;
    let options = ScanOptions {
        key_only: true,
        limit: 1,
        ..ScanOptions::default()
    };
    let mut found = Vec::new();
    let mut batch = ilmenite_store::KvBatch::new();
    for (at, entry) in entries {
        let begins: Bytes = encoded.value_bytes(entry);
        let mut scan = txn.scan_at(KeyRange::prefix(&begins), ts, options)?;
        if scan.next_batch(&mut batch).await? && !batch.is_empty() {
            found.push(*at);
        }
    }
    Ok(found)
}
