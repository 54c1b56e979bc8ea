//! Errors of BACKUP, RESTORE and EXPORT. The messages are returned to the SQL client.

use ilmenite_base::ErrorClass;
use ilmenite_store::rows::RowError;
use ilmenite_task::TaskError;
use thiserror::Error as ThisError;

#[derive(Debug, Clone, ThisError)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] ilmenite_store::Error),
    #[error(transparent)]
    Storage(#[from] ilmenite_sort::Error),
    #[error(transparent)]
    Catalog(#[from] ilmenite_catalog::Error),
    #[error(transparent)]
    Task(#[from] ilmenite_task::Error),
    #[error(transparent)]
    Log(#[from] ilmenite_ship::Error),
    #[error(transparent)]
    Table(#[from] ilmenite_table::Error),
    #[error(transparent)]
    Format(#[from] ilmenite_formats::Error),
    #[error("{0}")]
    Refused(String),
    /// The error with which the distributed task ended.
    #[error("{0}")]
    Failed(TaskError),
    #[error("the destination already contains a backup; choose another destination or specify INCREMENTAL")]
    Exists,
    #[error("there is no backup at this location ('backup.manifest' not found)")]
    Missing,
    /// The statement names a database, table or backup that does not exist.
    #[error("there is no {0}")]
    Unknown(String),
    #[error("table {table}: {why}")]
    Unusable { table: String, why: String },
    #[error(
        "the backup was written by a newer Ilmenite version (format {found}; this version supports up to \
         {known}); upgrade to read it"
    )]
    Newer { found: u32, known: u32 },
    #[error("damaged backup: {0}")]
    Damaged(String),
    #[error("cancelled")]
    Cancelled,
    #[error("{0}")]
    Bug(String),
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Store(e) => e.class(),
            Error::Storage(e) => e.class(),
            Error::Catalog(e) => e.class(),
            Error::Task(e) => e.class(),
            Error::Log(e) => e.class(),
            Error::Table(e) => e.class(),
            Error::Format(_) | Error::Refused(_) => ErrorClass::User,
            Error::Failed(e) => e.class,
            Error::Exists | Error::Missing | Error::Unknown(_) | Error::Unusable { .. } => ErrorClass::User,
            Error::Newer { .. } | Error::Damaged(_) => ErrorClass::Permanent,
            Error::Cancelled => ErrorClass::Cancelled,
            Error::Bug(_) => ErrorClass::Bug,
        }
    }
}

impl From<ilmenite_objstore::Error> for Error {
    fn from(e: ilmenite_objstore::Error) -> Self {
        Error::Storage(e.into())
    }
}

impl From<RowError> for Error {
    fn from(e: RowError) -> Self {
        match e {
            RowError::Store(e) => Error::Store(e),
            RowError::Damaged(row) => Error::Bug(format!("damaged {row}")),
        }
    }
}

impl From<Error> for TaskError {
    fn from(e: Error) -> Self {
        TaskError::new(e.class(), e.to_string())
    }
}
