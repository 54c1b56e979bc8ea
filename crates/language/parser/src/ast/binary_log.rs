//! Syntax trees for the statements that inspect or purge this server's binary log.

use super::show::ShowFilter;
use crate::sql;

#[derive(Debug, Clone, PartialEq)]
pub enum BinaryLogStatement {
    Show(BinaryLogListing, Option<ShowFilter>),
    ShowEvents(ShowBinlogEvents),
    /// PURGE BINARY LOGS TO, with the name of the first file to retain.
    PurgeTo(String),
    /// PURGE BINARY LOGS BEFORE, with the expression for the time.
    PurgeBefore(sql::Expr),
}

impl BinaryLogStatement {
    pub fn purges(&self) -> bool {
        matches!(self, Self::PurgeTo(_) | Self::PurgeBefore(_))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BinaryLogListing {
    /// SHOW BINARY LOGS.
    Files,
    /// SHOW BINARY LOG STATUS.
    Status,
    /// SHOW REPLICAS.
    Replicas,
}

/// `SHOW BINLOG EVENTS [IN 'file'] [FROM position] [LIMIT [offset,] count]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShowBinlogEvents {
    pub file: Option<String>,
    pub position: Option<u64>,
    /// The number of events to skip, and the maximum number to return.
    pub limit: Option<(u64, u64)>,
}
