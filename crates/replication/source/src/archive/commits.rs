//! Reads the row events of a period of the stored log, each with its commit timestamp.

use std::collections::VecDeque;

use bytes::Bytes;
use ilmenite_binlog::{EventBody, EventParser};
use ilmenite_catalog::TableId;
use ilmenite_error::{Error, Result};
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{ScanOptions, Timestamp};

use crate::error::codec_error;
use crate::layout::{IndexEntry, LogKeys};
use crate::log::BinaryLog;
use crate::reader::LogReader;

/// The maximum number of index rows that one segment covers. The producer writes up to 40 per second.
const MAX_INDEX_ROWS: usize = 1024;

pub(super) struct LoggedCommits {
    /// The end of the period.
    pub until: Timestamp,
    /// The commits that have not been read, followed by some later ones.
    entries: VecDeque<IndexEntry>,
    /// The reader, or `None` if the log has nothing after the start of the period.
    reader: Option<LogReader>,
    parser: EventParser,
    /// The commit timestamp and the GTID number of the current transaction.
    commit_ts: Timestamp,
    number: u64,
    /// The number of the log's last GTID when the entries were read.
    last_number: u64,
}

impl LoggedCommits {
    /// Finds the commits after `after` and up to `target`. The period ends earlier if they are too many.
    pub(super) async fn find(log: &BinaryLog, after: Timestamp, target: Timestamp) -> Result<LoggedCommits> {
        let (state, read_ts) = log.reach(target).await?;
        let options = ScanOptions {
            limit: MAX_INDEX_ROWS,
            bypass_cache: true,
            ..ScanOptions::default()
        };
        let range = LogKeys(state.since).index_rows(after, state.checkpoint);
        let rows = pairs_at(log.store(), range, read_ts, options).await?;
        // The check comes after the read, because a purge deletes index rows from all snapshots.
        let (latest, files) = log.oldest_files(1).await?;
        if latest.since != log.info().since || files.iter().any(|first| first.since > after) {
            return Err(Error::binlog_read(
                "The binary log was reset or purged before it was archived",
            ));
        }
        let entries = rows.iter().flat_map(|(_, row)| IndexEntry::decode_all(row));
        let entries: VecDeque<IndexEntry> = entries.filter(|entry| entry.commit_ts > after).collect();
        // In a truncated list, the end of the last commit is unknown.
        let incomplete = entries.back().filter(|_| rows.len() == MAX_INDEX_ROWS);
        let open =
            |first: &IndexEntry| LogReader::new(&log.catalog, state.since, first.file, first.offset, None);
        Ok(LoggedCommits {
            until: incomplete.map_or(target, |last| last.commit_ts.prev().min(target)),
            reader: entries.front().map(open),
            parser: EventParser::new(true),
            commit_ts: after,
            number: entries.front().map_or(0, |first| first.previous_number),
            last_number: state.last_number,
            entries,
        })
    }

    /// Returns the next table map event or rows event, with its commit timestamp and its table. Statements and
    /// incidents are left out, because the archive has definitions and copies instead.
    pub(super) async fn next_event(&mut self) -> Result<Option<(Timestamp, TableId, Bytes)>> {
        while let Some(reader) = &mut self.reader
            && let Some(event) = reader.next().await?
        {
            let table = match self.parser.parse(event.bytes.clone()).map_err(codec_error)?.body {
                EventBody::TableMap(map) => map.table_id,
                EventBody::Rows(rows) => rows.table_id,
                EventBody::Gtid(_) if !self.start_transaction() => break,
                _ => continue,
            };
            return Ok(Some((self.commit_ts, table as TableId, event.bytes)));
        }
        self.reader = None;
        Ok(None)
    }

    /// Moves to the next transaction, and returns whether it belongs to the period.
    fn start_transaction(&mut self) -> bool {
        if let Some(entry) = self
            .entries
            .front()
            .filter(|entry| entry.previous_number == self.number)
        {
            self.commit_ts = entry.commit_ts;
            self.entries.pop_front();
        }
        self.number += 1;
        self.number <= self.last_number && self.commit_ts <= self.until
    }
}
