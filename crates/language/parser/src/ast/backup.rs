//! Syntax trees for BACKUP, RESTORE and EXPORT.

use super::{DataFormat, TableName};
use crate::sql::QueryText;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    pub restores: bool,
    pub of: BackupSelection,
    /// The new name for the restored table or database, if only one is restored.
    pub to: Option<TableName>,
    pub uri: String,
    /// The rate limit per node. 0 means unlimited.
    pub bytes_per_second: u64,
    /// The number of key ranges or objects that each node processes concurrently. 0 means one per task slot
    /// of the node.
    pub concurrency: u32,
    /// The SNAPSHOT option. For BACKUP it is the point in time to copy. For RESTORE it selects one of the
    /// backups at the location.
    pub snapshot: Option<PointInTimeSpec>,
    /// The LAST_BACKUP or INCREMENTAL option: an earlier backup at the same location whose unchanged data is
    /// reused.
    pub former: Option<PointInTimeSpec>,
    /// The UNTIL option for point-in-time recovery. With it, `uri` refers to an archived log.
    pub until: Option<PointInTimeSpec>,
    /// The KEEP option: the number of backups to retain at the location.
    pub keep: Option<u32>,
    /// The CHECKSUM option: whether to verify the written data by reading it back.
    pub checksum: bool,
    /// The WITH_SYS_TABLE option: whether to include accounts, global variables and plan bindings.
    pub with_settings: Option<bool>,
}

/// A statement about the archive of the binary log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupLogs {
    /// BACKUP LOGS TO 'uri'.
    Start(String),
    /// STOP BACKUP LOGS.
    Stop,
    /// SHOW BACKUP LOGS METADATA FROM 'uri'.
    ShowMetadata(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PointInTimeSpec {
    /// A timestamp from the storage engine's clock, as used for MVCC snapshots.
    Timestamp(u64),
    /// A date and time in the session's time zone.
    Time(String),
    SecondsAgo(u64),
    /// The most recent point in time available: the latest backup for INCREMENTAL, or the end of the archived
    /// log for UNTIL END.
    Newest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transfer {
    Backup,
    Restore,
    Export,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Export {
    pub of: ExportSelection,
    pub uri: String,
    pub format: DataFormat,
    pub csv: CsvOptions,
    /// The compression format: `gzip` or `zstd`.
    pub compression: Option<&'static str>,
    /// The FILE_SIZE option, in bytes.
    pub file_bytes: Option<u64>,
    /// The THREAD option. 0 means one thread per task slot of a node.
    pub concurrency: u32,
    pub snapshot: Option<PointInTimeSpec>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ExportSelection {
    Tables(BackupSelection),
    Query(QueryText),
}

/// The CSV options as specified, without defaults applied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CsvOptions {
    pub fields_terminated_by: Option<String>,
    pub fields_enclosed_by: Option<String>,
    pub fields_escaped_by: Option<String>,
    pub fields_defined_null_by: Option<String>,
    pub lines_terminated_by: Option<String>,
    pub header: bool,
    pub escape_formulas: bool,
    /// Whether the options that are not specified follow RFC 4180 instead of LOAD DATA.
    pub rfc4180: bool,
    pub byte_order_mark: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupSelection {
    Everything,
    Databases(Vec<String>),
    Tables(Vec<TableName>),
}
