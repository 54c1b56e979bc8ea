//! `TableWriter`: a table's encoders compiled once a version, and batches of row changes applied through them.

mod copies;
mod current;
mod foreign_key;
mod orphans;
mod pass;
mod places;

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_catalog::{IndexId, SchemaState, TableId, TableRef};
use ilmenite_codec::row::RowWriter;
use ilmenite_codec::{Handle, IndexEncoder, encode_record_key, table_range};
use ilmenite_expr::EvalContext;
use ilmenite_store::{KeyRange, Transaction};
use ilmenite_types::Datum;
use jiff::tz::TimeZone;
use parking_lot::Mutex;

use crate::batch::{Builder, Encoded};
use crate::change::{OldRow, Row, RowChange, RowOutcome, WriteOptions};
use crate::copier::Copier;
use crate::derive::{Derived, Extension};
use crate::duplicate::precedence;
use crate::encoding::{IndexCodec, TableCodec};
use crate::error::{Error, Result};
use crate::new_types::NewTypes;
use crate::partition::Partitioner;
pub use foreign_key::FollowerKeys;
use foreign_key::Tie;
pub use orphans::{Orphan, Orphans};
use pass::Pass;
use places::Places;

/// Rows encoded and locked at once, at most, in bytes: offsets within a batch are 32 bits wide.
const MAX_BATCH_BYTES: usize = 1 << 30;
/// Sets of encoders kept for the next batches.
const ENCODERS_KEPT: usize = 16;

/// A table's rows and indexes as DML writes them, at one version of the table. Shared between sessions.
pub struct TableWriter {
    table: TableRef,
    codec: TableCodec,
    /// `None`: the table is in one piece.
    partitioner: Option<Arc<Partitioner>>,
    derived: Option<Derived>,
    /// With what the indexes have of columns that rows do not have.
    extension: Extension,
    indexes: Vec<IndexWriter>,
    /// With other tables, and with itself.
    ties: Vec<Tie>,
    /// The handle is made by the system: no two rows can meet in it.
    generated_handle: bool,
    /// Something of it is being built, from a snapshot and below what is written meanwhile.
    building: bool,
    /// Columns whose type is being changed.
    new_types: Option<NewTypes>,
    /// Rows are being copied: `true` when new ones are to be, too.
    copies: Option<bool>,
    /// Where they will be.
    next_partitioner: Option<Arc<Partitioner>>,
    copiers: Mutex<Vec<Copier>>,
    /// Encoders have buffers of their own: a set for each batch at work.
    encoders: Mutex<Vec<Encoders>>,
}

struct IndexWriter {
    id: IndexId,
    codec: IndexCodec,
    unique: bool,
    /// It is over all partitions.
    global: bool,
    /// A row may have any number of entries in it.
    multi_valued: bool,
    writes: bool,
    /// A unique index that is not exact yet, or no more: entries of other rows are left alone.
    own_only: bool,
    /// A unique index being built: what is written and removed is noted.
    noted: bool,
}

#[derive(Default)]
struct Encoders {
    row: RowWriter,
    indexes: Vec<IndexEncoder>,
    ties: Vec<IndexEncoder>,
    extension: Extension,
    key: Vec<u8>,
    value: Vec<u8>,
    stored: Vec<u8>,
    tied: [Vec<u8>; 2],
    /// The old row and the new one as indexes see them.
    extended: [Vec<u8>; 2],
}

impl TableWriter {
    pub fn new(table: TableRef) -> Result<Self> {
        let codec = TableCodec::new(&table)?;
        let mut indexes = Vec::new();
        let mut maintained: Vec<_> = table.maintained_indexes().filter(|i| i.state.deletes()).collect();
        maintained.sort_by_key(|index| precedence(&table, index));
        for index in maintained {
            indexes.push(IndexWriter {
                id: index.id,
                codec: IndexCodec::new(&table, index)?,
                unique: index.unique,
                global: index.is_global(),
                multi_valued: index.multi_valued,
                writes: index.state.writes(),
                own_only: index.unique && index.state != SchemaState::Public,
                noted: index.unique && index.building_job.is_some() && index.state.writes(),
            });
        }
        let copies = table.new_division.as_ref().map(|new| new.state.writes());
        let next = table.divided_anew();
        let building = copies.is_some()
            || table
                .indexes
                .iter()
                .any(|i| i.state != SchemaState::Public && !i.awaits_publish())
            || table.columns.iter().any(|c| c.state != SchemaState::Public);
        let generated_handle = !table.has_clustered_key();
        let ids: Vec<IndexId> = indexes.iter().map(|index| index.id).collect();
        Ok(TableWriter {
            partitioner: Partitioner::of(&table)?,
            ties: Tie::all(&table)?,
            new_types: NewTypes::of(&table)?,
            derived: Derived::new(&table)?,
            extension: Extension::for_indexes(&table, &ids)?,
            table,
            codec,
            indexes,
            generated_handle,
            building,
            copies,
            next_partitioner: match &next {
                Some(next) => Partitioner::of(next)?,
                None => None,
            },
            copiers: Mutex::default(),
            encoders: Mutex::default(),
        })
    }

    pub fn table(&self) -> &TableRef {
        &self.table
    }

    /// Entries of a row: the record, then each index; of each the old one, then the new.
    fn own_entries(&self) -> usize {
        2 * (1 + self.indexes.len())
    }

    /// Behind them what is looked for in other tables.
    fn stride(&self) -> usize {
        self.own_entries() + self.ties.len()
    }

    /// Appends the values of columns that are not public to those of the public ones: the column's default, as rows
    /// written before it existed read too.
    pub fn complete(&self, zone: Option<&TimeZone>, datums: &mut Vec<Datum>) -> Result<()> {
        self.codec.complete(zone, datums)
    }

    /// Every row that is to be written goes through here, once its other columns have their values: its derived columns are
    /// computed, and 3819 when it breaks a condition of the table. Its TIMESTAMPs are in `zone`, or in UTC without one;
    /// `context` is that of the statement.
    pub fn derive(&self, datums: &mut [Datum], zone: Option<&TimeZone>, context: &EvalContext) -> Result<()> {
        match &self.derived {
            Some(derived) => derived.fill(datums, zone, context),
            None => Ok(()),
        }
    }

    /// The row as it is stored, behind what `out` has, for who writes it by other ways than this. Its TIMESTAMPs are in `zone`, or in
    /// UTC without one.
    pub fn encode_row(
        &self,
        datums: &[Datum],
        zone: Option<&TimeZone>,
        row: &mut RowWriter,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        self.codec.encode_row(datums, None, zone, row, out)
    }

    /// The error of a row that collides with another, for a statement that does not forgive it.
    pub fn duplicate_error(&self, index: Option<IndexId>, datums: &[Datum]) -> Error {
        crate::duplicate::duplicate_error(&self.table, index, datums)
    }

    /// Inserts rows. The outcome of each, in order: a duplicate is reported, not an error.
    pub async fn insert(
        &self,
        txn: &mut Transaction,
        rows: &[Row<'_>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        let changes: Vec<_> = rows
            .iter()
            .map(|row| RowChange {
                old: None,
                new: Some(*row),
            })
            .collect();
        self.apply(txn, &changes, options).await
    }

    /// Removes rows: `Written` or `Missing` for each.
    pub async fn remove(
        &self,
        txn: &mut Transaction,
        rows: &[OldRow<'_>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        let changes: Vec<_> = rows
            .iter()
            .map(|row| RowChange {
                old: Some(*row),
                new: None,
            })
            .collect();
        self.apply(txn, &changes, options).await
    }

    /// Changes rows; a changed handle moves the row.
    pub async fn update(
        &self,
        txn: &mut Transaction,
        rows: &[(OldRow<'_>, Row<'_>)],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        let changes: Vec<_> = rows
            .iter()
            .map(|(old, new)| RowChange {
                old: Some(*old),
                new: Some(*new),
            })
            .collect();
        self.apply(txn, &changes, options).await
    }

    /// Applies changes in order: each sees what those before it did.
    pub async fn apply(
        &self,
        txn: &mut Transaction,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        if changes.len() < 2 || !options.foreign_keys || !self.ties_follow_order(changes) {
            return self.apply_at_once(txn, changes, options).await;
        }
        // What each looks for may be what one before it did.
        let mut outcomes = Vec::with_capacity(changes.len());
        for change in changes {
            let one = std::slice::from_ref(change);
            outcomes.extend(self.apply_at_once(txn, one, options).await?);
        }
        Ok(outcomes)
    }

    /// The keys of all rows are locked together.
    async fn apply_at_once(
        &self,
        txn: &mut Transaction,
        changes: &[RowChange<'_>],
        options: WriteOptions<'_>,
    ) -> Result<Vec<RowOutcome>> {
        if self.building {
            txn.keep_in_memory();
        }
        if options.foreign_keys && !self.table.foreign_keys.is_empty() {
            // Whichever rows come first: later ones will lock what they refer to, and parents keep new children out.
            txn.keep_locks();
        }
        if self.table.ends_with_transaction {
            let (start, end) = table_range(self.table.id);
            txn.keep_private(KeyRange::new(start, end));
        }
        let stored = self.old_rows(txn, changes, options).await?;
        let places = self.places(changes, options)?;
        let encoded = self.encode(changes, &stored, &places, options)?;
        let current = self.lock(txn, &encoded, &stored, options).await?;
        let others = self.look_at_others(txn, &encoded, options).await?;
        let mut outcomes = Vec::with_capacity(changes.len());
        let mut copier = self.copier()?;
        let mut note = Vec::new();
        let entries = encoded.entries().chunks_exact(self.stride());
        for (row, ((change, stored), entries)) in changes.iter().zip(&stored).zip(entries).enumerate() {
            if change.old.is_some() && stored.is_none() {
                outcomes.push(RowOutcome::Missing);
                continue;
            }
            let place = match places.of(row) {
                Ok(place) => place,
                Err(error) => {
                    outcomes.push(RowOutcome::Misplaced(error.clone()));
                    continue;
                }
            };
            let pass = Pass {
                writer: self,
                encoded: &encoded,
                current: &current,
                entries,
                pairs: encoded.pairs_of(row),
                change,
                place,
            };
            pass.check_unchanged(txn, stored.as_ref(), options)?;
            let refused = match pass.find_duplicate(txn)? {
                None if !self.ties.is_empty() => pass.find_broken_tie(txn, &others, row * self.stride()),
                duplicate => duplicate,
            };
            let outcome = match refused {
                Some(refused) => refused,
                None => {
                    pass.write(txn, &mut note)?;
                    if let Some(copier) = &mut copier {
                        let old = change.old.zip(stored.as_ref());
                        let old = old.map(|(old, row)| (old.table, old.handle, row));
                        let new = change.new.map(|new| (place, new.handle, pass.new_row()));
                        self.copy(txn, copier, old, new)?;
                    }
                    RowOutcome::Written
                }
            };
            outcomes.push(outcome);
        }
        self.copiers.lock().extend(copier);
        Ok(outcomes)
    }

    fn encode(
        &self,
        changes: &[RowChange<'_>],
        stored: &[Option<Bytes>],
        places: &Places,
        options: WriteOptions<'_>,
    ) -> Result<Encoded> {
        let mut encoders = match self.encoders.lock().pop() {
            Some(encoders) => encoders,
            None => {
                let indexes = self
                    .indexes
                    .iter()
                    .map(|i| i.codec.encoder())
                    .collect::<std::result::Result<_, Error>>()?;
                Encoders {
                    indexes,
                    ties: self.ties.iter().map(Tie::encoder).collect::<Result<_>>()?,
                    extension: self.extension.clone(),
                    ..Default::default()
                }
            }
        };
        let mut builder = Builder::with_capacity(changes.len() * self.stride());
        for (row, (change, stored)) in changes.iter().zip(stored).enumerate() {
            if let (Some(types), Some(new)) = (&self.new_types, change.new) {
                let old = change.old.and_then(|old| Some((old.handle, stored.as_ref()?)));
                types.check_written(new.datums, old)?;
            }
            // What fits into no partition leaves no entries.
            let nothing = RowChange { old: None, new: None };
            let (change, place) = match places.of(row) {
                Ok(place) => (change, place),
                Err(_) => (&nothing, self.table.id),
            };
            let at = (row, place);
            self.encode_change(at, change, stored.as_ref(), options, &mut encoders, &mut builder)?;
            if builder.bytes() > MAX_BATCH_BYTES {
                let size = builder.bytes();
                let error = ilmenite_store::Error::TooLarge {
                    what: "batch of rows",
                    size,
                    limit: MAX_BATCH_BYTES,
                };
                return Err(error.into());
            }
        }
        let mut kept = self.encoders.lock();
        if kept.len() < ENCODERS_KEPT {
            kept.push(encoders);
        }
        Ok(builder.freeze())
    }

    /// `place`: the partition of the new row, or the table itself.
    fn encode_change(
        &self,
        (row_at, place): (usize, TableId),
        change: &RowChange<'_>,
        stored: Option<&Bytes>,
        options: WriteOptions<'_>,
        encoders: &mut Encoders,
        builder: &mut Builder,
    ) -> Result<()> {
        let Encoders {
            row,
            indexes,
            ties,
            extension,
            key,
            value,
            stored: new_stored,
            tied,
            extended: [old_extended, new_extended],
        } = encoders;
        let old_place = change.old.map_or(place, |old| old.table);
        let old = change
            .old
            .and_then(|old| stored.map(|stored| (old.handle, &stored[..])));
        match old {
            Some((handle, _)) => {
                key.clear();
                encode_record_key(old_place, handle.as_ref(), key);
                builder.push(key, &[], true);
            }
            None => builder.absent(),
        }
        new_stored.clear();
        if let Some(new) = change.new {
            key.clear();
            encode_record_key(place, new.handle.as_ref(), key);
            self.codec.encode_row(
                new.datums,
                old.map(|(_, stored)| stored),
                options.zone,
                row,
                new_stored,
            )?;
            builder.push(key, new_stored, true);
        } else {
            builder.absent();
        }
        let mut extend = |side, out| match side {
            Some((handle, stored)) => {
                let handle: &Handle = handle;
                let stored = extension.extend(stored, handle.as_ref(), out)?;
                Ok(Some((handle, stored, extension.left_out())))
            }
            None => Ok::<_, Error>(None),
        };
        let old = extend(old, old_extended)?;
        let new = extend(change.new.map(|new| (new.handle, &new_stored[..])), new_extended)?;
        for (at, (index, encoder)) in self.indexes.iter().zip(indexes).enumerate() {
            let sides = [old, new.filter(|_| index.writes)]
                .map(|side| side.filter(|(_, _, left_out)| left_out & (1 << at) == 0));
            let tables = [old_place, place];
            if index.multi_valued {
                let sides = sides.map(|side| side.map(|(handle, stored, _)| (handle, stored)));
                push_all(sides, tables, (row_at, at), encoder, [key, value], builder)?;
            }
            for (side, table) in sides.into_iter().zip(tables) {
                let Some((handle, stored, _)) = side.filter(|_| !index.multi_valued) else {
                    builder.absent();
                    continue;
                };
                if self.partitioner.is_some() {
                    encoder.set_table(table);
                }
                key.clear();
                value.clear();
                let distinct = encoder.encode_row(stored, handle.as_ref(), key, value)?;
                builder.push(key, value, distinct);
            }
        }
        let [old, new] = [old, new].map(|side| side.map(|(handle, row, _)| (handle.as_ref(), row)));
        for (tie, encoder) in self.ties.iter().zip(ties) {
            match options.foreign_keys {
                true => tie.push(old, new, encoder, tied, builder)?,
                false => builder.absent(),
            }
        }
        Ok(())
    }
}

/// All entries of a row as it was and as it is to be, in an index that may have several.
fn push_all(
    sides: [Option<(&Handle, &[u8])>; 2],
    tables: [TableId; 2],
    (row, index): (usize, usize),
    encoder: &mut IndexEncoder,
    [key, value]: [&mut Vec<u8>; 2],
    builder: &mut Builder,
) -> Result<()> {
    let mut entries = [Vec::new(), Vec::new()];
    for ((side, table), entries) in sides.into_iter().zip(tables).zip(&mut entries) {
        let Some((handle, stored)) = side else { continue };
        encoder.set_table(table);
        let mut of_row = encoder.entries(stored, handle.as_ref())?;
        while let Some(distinct) = of_row.next(key, value)? {
            entries.push(builder.entry(key, value, distinct));
        }
    }
    builder.push_pairs(row, index, &entries[0], &entries[1]);
    Ok(())
}
