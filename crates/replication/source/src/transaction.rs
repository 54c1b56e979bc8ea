//! Turns the net row changes of one commit into the events of one transaction.
//!
//! The store does not know the order of a transaction's statements, so the events get an order in which every
//! step is valid on a replica: all deletes, then the updates, then the inserts.
//!
//! - Updates that change unique values could block each other, as when two rows swap a value. If a table has
//!   several, each becomes a delete and an insert.
//! - Cascaded changes are logged as rows, and all events turn foreign key checks off. A replica thus neither
//!   cascades again nor depends on the order of tables.
//!
//! The three kinds of events are buffered separately, and spill to disk in a large transaction.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, Write};
use std::sync::Arc;

use ilmenite_base::off_the_runtime;
use ilmenite_binlog::{EventHeader, EventType, ROWS_EVENT_LEN, RowsEvent, RowsKind};
use ilmenite_catalog::TableId;
use ilmenite_error::Result;
use ilmenite_store::{SpillDir, SpillFile};
use ilmenite_types::Datum;

use crate::error::codec_error;
use crate::layout::EventStamp;
use crate::tables::LoggedTable;
use crate::writer::LogWriter;

/// The size of the rows after which a statement ends. `mysqlbinlog` prints a statement as one SQL command,
/// which must fit in a packet.
const STATEMENT_BYTES: usize = 512 << 10;
/// The size of the buffered events of one kind after which they spill.
const SPILL_BYTES: usize = 2 << 20;

pub(crate) struct TransactionBuilder {
    stamp: EventStamp,
    /// False if each statement becomes a transaction of its own.
    is_atomic: bool,
    /// The first `LoggedTable::time_zone` of the changed tables.
    time_zone: Option<String>,
    deletes: Section,
    updates: Section,
    inserts: Section,
    /// For each table with updates of unique values: the update, or `None` if there were several.
    unique_updates: BTreeMap<TableId, Option<UniqueUpdate>>,
    /// The before image and the after image of the current row.
    images: Vec<u8>,
}

struct UniqueUpdate {
    table: Arc<LoggedTable>,
    images: Vec<u8>,
    before_len: usize,
}

impl TransactionBuilder {
    pub(crate) fn new(spill_dir: &Arc<SpillDir>) -> TransactionBuilder {
        TransactionBuilder {
            stamp: EventStamp::default(),
            is_atomic: true,
            time_zone: None,
            deletes: Section::new(RowsKind::Delete, spill_dir),
            updates: Section::new(RowsKind::Update, spill_dir),
            inserts: Section::new(RowsKind::Insert, spill_dir),
            unique_updates: BTreeMap::new(),
            images: Vec::new(),
        }
    }

    /// Creates a builder for tables that are non-transactional on a replica. MySQL commits each statement on such a
    /// table immediately, and then refuses another statement under the same GTID.
    pub(crate) fn non_transactional(spill_dir: &Arc<SpillDir>) -> TransactionBuilder {
        TransactionBuilder {
            is_atomic: false,
            ..TransactionBuilder::new(spill_dir)
        }
    }

    pub(crate) fn set_stamp(&mut self, stamp: EventStamp) {
        self.stamp = stamp;
    }

    /// Adds the change of one row. An update that changes no logged column is dropped.
    pub(crate) fn add(
        &mut self,
        table: &Arc<LoggedTable>,
        before: Option<&[Datum]>,
        after: Option<&[Datum]>,
    ) -> Result<()> {
        if self.time_zone.is_none() {
            self.time_zone.clone_from(&table.time_zone);
        }
        self.images.clear();
        let mut encode = |values: Option<&[Datum]>| -> Result<usize> {
            if let Some(values) = values {
                let encoded = table.encoder.encode_row(values, &mut self.images);
                encoded.map_err(codec_error)?;
            }
            Ok(self.images.len())
        };
        let before_len = encode(before)?;
        encode(after)?;
        let (old, new) = self.images.split_at(before_len);
        let stamp = self.stamp;
        match (before, after) {
            _ if old == new => Ok(()),
            (_, None) => self.deletes.push(stamp, table, old),
            (None, _) => self.inserts.push(stamp, table, new),
            (Some(before), Some(after)) if !table.changes_unique_value(before, after) => {
                self.updates.push(stamp, table, &self.images)
            }
            _ => match self.unique_updates.entry(table.id) {
                Entry::Vacant(entry) => {
                    entry.insert(Some(UniqueUpdate {
                        table: table.clone(),
                        images: self.images.clone(),
                        before_len,
                    }));
                    Ok(())
                }
                Entry::Occupied(mut entry) => {
                    let first = entry.get_mut().take();
                    let first = first
                        .as_ref()
                        .map(|first| first.images.split_at(first.before_len));
                    for (old, new) in first.into_iter().chain([(old, new)]) {
                        self.deletes.push(stamp, table, old)?;
                        self.inserts.push(stamp, table, new)?;
                    }
                    Ok(())
                }
            },
        }
    }

    /// Appends the transaction to the log, unless it has no rows, and empties the builder.
    pub(crate) async fn finish(&mut self, writer: &mut LogWriter) -> Result<()> {
        let (stamp, time_zone) = (self.stamp, self.time_zone.take());
        for update in std::mem::take(&mut self.unique_updates).into_values().flatten() {
            self.updates.push(stamp, &update.table, &update.images)?;
        }
        let mut sections = [&mut self.deletes, &mut self.updates, &mut self.inserts];
        let mut rows_len = 0;
        for section in &mut sections {
            section.end_statement(stamp)?;
            rows_len += section.len();
        }
        if rows_len == 0 {
            return Ok(());
        }
        self.images.clear();
        stamp.writer(&mut self.images, 0).begin(time_zone);
        let begin_len = self.images.len();
        stamp.writer(&mut self.images, 0).xid(stamp.commit_ts.0);
        let (begin, xid) = self.images.split_at_mut(begin_len);
        let mut output = Output {
            writer,
            stamp,
            begin,
            xid,
            is_atomic: self.is_atomic,
        };
        if self.is_atomic {
            output.begin(rows_len).await?;
        }
        for section in sections {
            section.drain_into(&mut output).await?;
        }
        if self.is_atomic {
            output.commit().await?;
        }
        self.images.shrink_to(STATEMENT_BYTES);
        Ok(())
    }
}

/// The destination of finished statements, with the events that enclose a transaction.
struct Output<'a> {
    writer: &'a mut LogWriter,
    stamp: EventStamp,
    begin: &'a mut [u8],
    xid: &'a mut [u8],
    is_atomic: bool,
}

impl Output<'_> {
    async fn begin(&mut self, rows_len: u64) -> Result<()> {
        let length = rows_len + (self.begin.len() + self.xid.len()) as u64;
        self.writer.begin_transaction(self.stamp, length);
        self.writer.append(self.begin).await
    }

    async fn commit(&mut self) -> Result<()> {
        self.writer.append(self.xid).await
    }

    async fn append(&mut self, statements: &mut [u8]) -> Result<()> {
        if self.is_atomic {
            return self.writer.append(statements).await;
        }
        let mut start = 0;
        while start < statements.len() {
            let len = first_statement_len(&statements[start..])?;
            self.begin(len as u64).await?;
            self.writer.append(&mut statements[start..start + len]).await?;
            self.commit().await?;
            start += len;
        }
        Ok(())
    }
}

fn first_statement_len(events: &[u8]) -> Result<usize> {
    let mut len = 0;
    while len < events.len() {
        let header = EventHeader::parse(&events[len..]).map_err(codec_error)?;
        if len > 0 && header.event_type == EventType::TABLE_MAP {
            break;
        }
        len += header.size as usize;
    }
    Ok(len)
}

/// The events of one kind, as a series of statements. A statement is a table map and its rows events.
struct Section {
    kind: RowsKind,
    /// The table of the open statement, its row images, and the offsets in them at which its events end.
    table: Option<Arc<LoggedTable>>,
    images: Vec<u8>,
    event_ends: Vec<usize>,
    /// The finished statements that follow the spilled ones.
    events: Vec<u8>,
    spill_dir: Arc<SpillDir>,
    /// The spill file, and the lengths of its blocks of whole events.
    spilled: Option<(SpillFile, Vec<usize>)>,
}

impl Section {
    fn new(kind: RowsKind, spill_dir: &Arc<SpillDir>) -> Section {
        Section {
            kind,
            table: None,
            images: Vec::new(),
            event_ends: Vec::new(),
            events: Vec::new(),
            spill_dir: spill_dir.clone(),
            spilled: None,
        }
    }

    fn push(&mut self, stamp: EventStamp, table: &Arc<LoggedTable>, row: &[u8]) -> Result<()> {
        let is_open = self.table.as_ref().is_some_and(|open| Arc::ptr_eq(open, table));
        if !is_open || self.images.len() >= STATEMENT_BYTES {
            self.end_statement(stamp)?;
            self.table = Some(table.clone());
        }
        let event_len = self.images.len() - self.event_ends.last().unwrap_or(&0);
        if event_len > 0 && event_len + row.len() > ROWS_EVENT_LEN {
            self.event_ends.push(self.images.len());
        }
        self.images.extend_from_slice(row);
        Ok(())
    }

    fn end_statement(&mut self, stamp: EventStamp) -> Result<()> {
        let Some(table) = self.table.take() else {
            return Ok(());
        };
        let mut events = stamp.writer(&mut self.events, 0);
        events.table_map(&table.encoder);
        let (mut start, flags) = (0, RowsEvent::NO_FOREIGN_KEY_CHECKS);
        for end in self.event_ends.drain(..) {
            events.rows(&table.encoder, self.kind, flags, &self.images[start..end]);
            start = end;
        }
        let flags = flags | RowsEvent::STATEMENT_END;
        events.rows(&table.encoder, self.kind, flags, &self.images[start..]);
        self.images.clear();
        if self.events.len() >= SPILL_BYTES {
            let (file, blocks) = match &mut self.spilled {
                Some(spilled) => spilled,
                none => none.insert((SpillFile::create(&self.spill_dir)?, Vec::new())),
            };
            off_the_runtime(|| file.write_all(&self.events)).map_err(SpillFile::error)?;
            blocks.push(self.events.len());
            self.events.clear();
        }
        Ok(())
    }

    /// Returns the size of the finished statements.
    fn len(&self) -> u64 {
        let spilled = self.spilled.iter().flat_map(|(_, blocks)| blocks);
        spilled.chain([&self.events.len()]).map(|len| *len as u64).sum()
    }

    async fn drain_into(&mut self, output: &mut Output<'_>) -> Result<()> {
        if let Some((file, blocks)) = self.spilled.take() {
            let (mut block, mut offset) = (Vec::new(), 0);
            for len in blocks {
                block.resize(len, 0);
                off_the_runtime(|| read_exact(&file, &mut block, offset)).map_err(SpillFile::error)?;
                output.append(&mut block).await?;
                offset += len as u64;
            }
        }
        output.append(&mut self.events).await?;
        self.events.clear();
        // One huge row must not enlarge the buffers permanently.
        self.events.shrink_to(2 * SPILL_BYTES);
        self.images.shrink_to(2 * STATEMENT_BYTES);
        Ok(())
    }
}

fn read_exact(file: &SpillFile, block: &mut [u8], offset: u64) -> io::Result<()> {
    let mut filled = 0;
    while filled < block.len() {
        match file.read_at(&mut block[filled..], offset + filled as u64)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => filled += read,
        }
    }
    Ok(())
}
