//! Positions in the source's log, for all three ways of naming them: MySQL's GTIDs, MariaDB's GTIDs, and a
//! file with an offset.

use std::fmt;

use ilmenite_binlog::{FilePosition, Gtid, GtidSet, MariaGtid, MariaPosition};
use ilmenite_error::{Error, Result};
use serde::{Deserialize, Serialize};

/// A point between two transactions of the source.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Position {
    /// The file of the source's log. It is empty if unknown, which means the start of the oldest file.
    pub file: String,
    pub offset: u64,
    /// The GTIDs of the earlier transactions, if the source is MySQL or Ilmenite.
    pub gtids: GtidSet,
    /// The last GTID of each replication domain, if the source is MariaDB.
    pub mariadb: MariaPosition,
}

/// The GTID of one transaction.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum TransactionId {
    Mysql(Gtid),
    Mariadb(MariaGtid),
}

impl Position {
    /// Parses a MySQL GTID set or a MariaDB GTID position. Fails with error 1772 if it is neither.
    pub(crate) fn parse_gtids(text: &str) -> Result<Position> {
        let malformed = |_| Error::malformed_gtid_set(text);
        let mut position = Position::default();
        if text.contains(':') {
            position.gtids = text.parse().map_err(malformed)?;
        } else if !text.trim().is_empty() {
            position.mariadb = text.trim().parse().map_err(malformed)?;
        }
        Ok(position)
    }

    pub(crate) fn has_gtids(&self) -> bool {
        !self.gtids.is_empty() || !self.mariadb.is_empty()
    }

    /// Returns the GTIDs in the notation of the source.
    pub(crate) fn gtid_text(&self) -> String {
        match (self.gtids.is_empty(), self.mariadb.is_empty()) {
            (_, true) => self.gtids.to_string(),
            (true, false) => self.mariadb.to_string(),
            (false, false) => format!("{},\n{}", self.gtids, self.mariadb),
        }
    }

    pub(crate) fn file_position(&self) -> FilePosition {
        FilePosition {
            file: self.file.clone(),
            offset: self.offset,
        }
    }

    /// Returns whether this position is at or after `target`. It compares GTIDs if the target has any,
    /// because they stay valid when another server takes the place of the source.
    pub fn has_reached(&self, target: &Position) -> bool {
        match target.has_gtids() {
            true => target.gtids.is_subset(&self.gtids) && target.mariadb.is_subset(&self.mariadb),
            false => target.file.is_empty() || self.file_position() >= target.file_position(),
        }
    }

    /// Returns whether the transaction that has `id` and begins at `start` is before this position.
    pub(crate) fn includes(&self, id: Option<TransactionId>, start: &FilePosition) -> bool {
        match id {
            Some(TransactionId::Mysql(gtid)) if !self.gtids.is_empty() => self.gtids.contains(&gtid),
            Some(TransactionId::Mariadb(gtid)) if !self.mariadb.is_empty() => self.mariadb.contains(&gtid),
            _ => !self.file.is_empty() && *start < self.file_position(),
        }
    }

    /// Moves to `end`, past the transaction with `id` if there is one.
    pub(crate) fn advance(&mut self, id: Option<TransactionId>, end: &FilePosition) {
        match id {
            Some(TransactionId::Mysql(gtid)) => self.gtids.insert(gtid),
            Some(TransactionId::Mariadb(gtid)) => self.mariadb.insert(gtid),
            None => {}
        }
        self.file.clone_from(&end.file);
        self.offset = end.offset;
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gtids = self.gtid_text().replace('\n', "");
        match (self.file.is_empty(), gtids.is_empty()) {
            (true, true) => f.write_str("the start of the log"),
            (true, false) => write!(f, "GTIDs {gtids}"),
            (false, true) => write!(f, "{}:{}", self.file, self.offset),
            (false, false) => write!(f, "{}:{} (GTIDs {gtids})", self.file, self.offset),
        }
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TransactionId::Mysql(gtid) => write!(f, "{gtid}"),
            TransactionId::Mariadb(gtid) => write!(f, "{gtid}"),
        }
    }
}
