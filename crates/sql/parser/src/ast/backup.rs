//! BACKUP, RESTORE and EXPORT.

use super::{DataFormat, TableName};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    pub restores: bool,
    pub of: BackupOf,
    /// What the only table, or the only database, is called once it is restored.
    pub to: Option<TableName>,
    pub uri: String,
    /// On each node; 0: as fast as it goes.
    pub bytes_per_second: u64,
    /// Ranges or objects at once on each node; 0: as many as it has slots.
    pub concurrency: u32,
    /// SNAPSHOT: as of when to copy; which of the backups of a place to restore.
    pub snapshot: Option<Moment>,
    /// LAST_BACKUP, INCREMENTAL: the one of its place with which it shares what has not changed.
    pub former: Option<Moment>,
    /// UNTIL: the place is that of a log.
    pub until: Option<Moment>,
    /// KEEP: so many backups of the place stay.
    pub keep: Option<u32>,
    /// CHECKSUM: what was written is read again.
    pub checksum: bool,
    /// WITH_SYS_TABLE: accounts, global variables and bindings, too.
    pub with_settings: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Moment {
    /// Of the store.
    Timestamp(u64),
    /// A date and time of the session's zone.
    Time(String),
    SecondsAgo(u64),
    /// The latest that there is.
    Newest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transfer {
    Backup,
    Restore,
    Export,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Export {
    pub of: ExportOf,
    pub uri: String,
    pub format: DataFormat,
    pub csv: CsvOptions,
    /// 'gzip' or 'zstd'.
    pub compression: Option<&'static str>,
    /// FILE_SIZE
    pub file_bytes: Option<u64>,
    /// THREAD; 0: as many as a node has slots.
    pub concurrency: u32,
    pub snapshot: Option<Moment>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExportOf {
    Tables(BackupOf),
    Query(String),
}

/// As they were given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CsvOptions {
    pub fields_terminated_by: Option<String>,
    pub fields_enclosed_by: Option<String>,
    pub fields_escaped_by: Option<String>,
    pub fields_defined_null_by: Option<String>,
    pub lines_terminated_by: Option<String>,
    pub header: bool,
    pub escape_formulas: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupOf {
    Everything,
    Databases(Vec<String>),
    Tables(Vec<TableName>),
}
