//! The errors of schema changes. They are serializable because they are stored in the job's row. Their codes
//! and messages come from the error table in `ilmenite_error`.

use ilmenite_base::ErrorClass;
use ilmenite_error::Error;
use ilmenite_store::rows::RowError;
use serde::{Deserialize, Serialize};

use crate::ids::JobId;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum DdlError {
    // Errors caused by a statement that is invalid for the current schema.
    DatabaseExists {
        name: String,
    },
    DropUnknownDatabase {
        name: String,
    },
    UnknownDatabase {
        name: String,
    },
    TableExists {
        name: String,
    },
    /// DROP TABLE named tables that do not exist. `names` is a comma-separated list of `db.table`.
    UnknownTables {
        names: String,
    },
    /// The object exists but is not of the `wanted` kind, such as `VIEW`.
    WrongObject {
        name: String,
        wanted: String,
    },
    ViewChangesSchema {
        from: String,
        to: String,
    },
    NoSuchTable {
        schema: String,
        table: String,
    },
    DuplicateColumn {
        name: String,
    },
    DuplicateKeyName {
        name: String,
    },
    UnknownColumn {
        column: String,
        place: String,
    },
    WrongDatabaseName {
        name: String,
    },
    WrongTableName {
        name: String,
    },
    WrongColumnName {
        name: String,
    },
    WrongIndexName {
        name: String,
    },
    NameTooLong {
        name: String,
    },
    CommentTooLong {
        what: CommentedObject,
        name: String,
        max: usize,
    },
    InvalidDefault {
        column: String,
    },
    BlobDefault {
        column: String,
    },
    MultiplePrimaryKey,
    TooManyKeys {
        max: usize,
    },
    TooManyKeyParts {
        max: usize,
    },
    KeyTooLong {
        length: usize,
        max: usize,
    },
    KeyColumnMissing {
        column: String,
    },
    WrongPrefixKey,
    KeyPartZero {
        column: String,
    },
    CannotIndexColumn {
        column: String,
    },
    BlobKeyWithoutLength {
        column: String,
    },
    JsonKey {
        column: String,
    },
    PrimaryKeyNull,
    InvisiblePrimaryKey,
    CannotDropAllColumns,
    CannotDrop {
        name: String,
    },
    KeyMissing {
        key: String,
        table: String,
    },
    NoColumns,
    TooManyColumns,
    WrongAutoKey,
    ReadOnlyServer {
        option: String,
    },
    DuplicateForeignKey {
        name: String,
    },
    /// A foreign key specifies SET NULL for a NOT NULL column.
    ForeignKeyNotNull {
        column: String,
        name: String,
    },
    ForeignKeyColumnMissing {
        column: String,
        name: String,
        table: String,
    },
    ForeignKeyIncompatible {
        column: String,
        ref_column: String,
        name: String,
    },
    ForeignKeyNoParent {
        table: String,
    },
    ForeignKeyNoParentIndex {
        name: String,
        table: String,
    },
    /// The index is required by a foreign key, in either the child or the parent table.
    ForeignKeyNeedsIndex {
        index: String,
    },
    ForeignKeyNeedsColumn {
        column: String,
        name: String,
    },
    /// The column is referenced by the foreign key `name` of the child table `table`.
    ForeignKeyNeedsParentColumn {
        column: String,
        name: String,
        table: String,
    },
    /// `table` is referenced by the foreign key `name` of the table `child`.
    TableReferenced {
        table: String,
        name: String,
        child: String,
    },
    /// The table cannot be truncated because a foreign key references it. `constraint` has the form
    /// "`db`.`table`, CONSTRAINT `name`".
    TruncateReferenced {
        constraint: String,
    },
    /// An existing row violates a foreign key. `constraint` contains the child table and the full constraint
    /// definition.
    NoReferencedRow {
        constraint: String,
    },
    /// The operation is not supported. `what` completes the message "Unsupported …".
    Unsupported {
        what: String,
    },

    // Errors caused by the table's data.
    /// A unique key is violated. `entry` is the decoded value (`v1-v2`), and `key` is `table.index`.
    DuplicateEntry {
        entry: String,
        key: String,
    },
    /// An index is inconsistent with its table. `detail` describes the mismatch, and follows the table and
    /// index names in the error message.
    Inconsistent {
        table: String,
        index: String,
        detail: String,
    },

    /// A SQL error with a code and message from `ilmenite_error`, typically from checking or evaluating one
    /// of the table's expressions.
    Expression {
        code: u16,
        message: String,
    },

    // Errors of job control.
    JobCancelled,
    /// The job waited longer than `lock_wait_timeout` for transactions or earlier jobs.
    LockWaitTimeout,
    JobNotFound {
        id: JobId,
    },
    CancelFinished {
        id: JobId,
    },
    CannotCancel {
        id: JobId,
    },
    CannotPause {
        id: JobId,
        reason: String,
    },
    CannotResume {
        id: JobId,
        reason: String,
    },
    AlreadyPaused {
        id: JobId,
    },
    CannotUndo {
        id: JobId,
        reason: String,
    },
    CannotAlter {
        id: JobId,
        reason: String,
    },
    /// The client stopped waiting. The job continues in the background.
    Detached {
        id: JobId,
    },

    // Errors caused by the server's environment rather than by the statement or the data.
    IngestEnvironment {
        detail: String,
    },
    /// An error from a lower-level crate, reduced to its class and message.
    Internal {
        class: ErrorClass,
        message: String,
    },
}

/// The kind of object whose COMMENT is too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommentedObject {
    Table,
    Field,
    Index,
}

impl std::fmt::Display for CommentedObject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            CommentedObject::Table => "table",
            CommentedObject::Field => "field",
            CommentedObject::Index => "index",
        })
    }
}

pub type Result<T, E = DdlError> = std::result::Result<T, E>;

impl DdlError {
    pub fn no_referenced_row(
        schema: &str,
        table: &ilmenite_catalog::Name,
        key: &ilmenite_catalog::ForeignKey,
    ) -> Self {
        let constraint = format!("`{schema}`.`{table}`, {}", key.clause(schema));
        DdlError::NoReferencedRow { constraint }
    }

    /// Creates the error for a violated internal invariant.
    pub fn bug(message: impl Into<String>) -> Self {
        DdlError::Internal {
            class: ErrorClass::Bug,
            message: message.into(),
        }
    }

    pub fn permanent(message: impl Into<String>) -> Self {
        DdlError::Internal {
            class: ErrorClass::Permanent,
            message: message.into(),
        }
    }

    pub fn unsupported(what: impl Into<String>) -> Self {
        DdlError::Unsupported { what: what.into() }
    }

    /// Returns the MySQL or TiDB error code.
    pub fn code(&self) -> u16 {
        Error::from(self.clone()).code
    }

    pub fn class(&self) -> ErrorClass {
        match self {
            DdlError::Internal { class, .. } => *class,
            DdlError::Inconsistent { .. } => ErrorClass::Permanent,
            DdlError::IngestEnvironment { .. } => ErrorClass::Permanent,
            DdlError::JobCancelled | DdlError::Detached { .. } => ErrorClass::Cancelled,
            _ => ErrorClass::User,
        }
    }
}

impl std::fmt::Display for DdlError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&Error::from(self.clone()).message)
    }
}

impl std::error::Error for DdlError {}

impl From<DdlError> for Error {
    fn from(error: DdlError) -> Self {
        use DdlError as D;
        match error {
            D::DatabaseExists { name } => Error::database_exists(name),
            D::DropUnknownDatabase { name } => Error::drop_unknown_database(name),
            D::UnknownDatabase { name } => Error::unknown_database(name),
            D::TableExists { name } => Error::table_exists(name),
            D::UnknownTables { names } => Error::unknown_table_drop(names),
            D::WrongObject { name, wanted } => Error::wrong_object(name, wanted),
            D::ViewChangesSchema { from, to } => Error::view_changes_schema(from, to),
            D::NoSuchTable { schema, table } => Error::no_such_table(schema, table),
            D::DuplicateColumn { name } => Error::duplicate_column(name),
            D::DuplicateKeyName { name } => Error::duplicate_key_name(name),
            D::UnknownColumn { column, place } => Error::unknown_column(column, place),
            D::WrongDatabaseName { name } => Error::wrong_db_name(name),
            D::WrongTableName { name } => Error::wrong_table_name(name),
            D::WrongColumnName { name } => Error::wrong_column_name(name),
            D::WrongIndexName { name } => Error::wrong_index_name(name),
            D::NameTooLong { name } => Error::identifier_too_long(name),
            D::CommentTooLong { what, name, max } => match what {
                CommentedObject::Table => Error::table_comment_too_long(name, max),
                CommentedObject::Field => Error::field_comment_too_long(name, max),
                CommentedObject::Index => Error::index_comment_too_long(name, max),
            },
            D::InvalidDefault { column } => Error::invalid_default(column),
            D::BlobDefault { column } => Error::blob_cant_have_default(column),
            D::MultiplePrimaryKey => Error::multiple_primary_key(),
            D::TooManyKeys { max } => Error::too_many_keys(max),
            D::TooManyKeyParts { max } => Error::too_many_key_parts(max),
            D::KeyTooLong { max, .. } => Error::key_too_long(max),
            D::KeyColumnMissing { column } => Error::key_column_missing(column),
            D::WrongPrefixKey => Error::wrong_sub_key(),
            D::KeyPartZero { column } => Error::key_part_zero(column),
            D::CannotIndexColumn { column } => Error::wrong_key_column(column),
            D::BlobKeyWithoutLength { column } => Error::blob_key_without_length(column),
            D::JsonKey { column } => Error::json_used_as_key(column),
            D::PrimaryKeyNull => Error::primary_cant_have_null(),
            D::InvisiblePrimaryKey => Error::primary_cant_be_invisible(),
            D::CannotDropAllColumns => Error::cant_remove_all_columns(),
            D::CannotDrop { name } => Error::cant_drop(name),
            D::KeyMissing { key, table } => Error::key_does_not_exist(key, table),
            D::NoColumns => Error::table_must_have_columns(),
            D::TooManyColumns => Error::too_many_columns(),
            D::WrongAutoKey => Error::wrong_auto_key(),
            D::ReadOnlyServer { option } => Error::read_only_server(option),
            D::DuplicateForeignKey { name } => Error::duplicate_foreign_key(name),
            D::ForeignKeyNotNull { column, name } => Error::foreign_key_not_null(column, name),
            D::ForeignKeyColumnMissing { column, name, table } => {
                Error::foreign_key_column_missing(column, name, table)
            }
            D::ForeignKeyIncompatible {
                column,
                ref_column,
                name,
            } => Error::foreign_key_incompatible(column, ref_column, name),
            D::ForeignKeyNoParent { table } => Error::foreign_key_no_parent(table),
            D::ForeignKeyNoParentIndex { name, table } => Error::foreign_key_no_parent_index(name, table),
            D::ForeignKeyNeedsIndex { index } => Error::foreign_key_needs_index(index),
            D::ForeignKeyNeedsColumn { column, name } => Error::foreign_key_needs_column(column, name),
            D::ForeignKeyNeedsParentColumn { column, name, table } => {
                Error::foreign_key_needs_parent_column(column, name, table)
            }
            D::TableReferenced { table, name, child } => Error::table_referenced(table, name, child),
            D::TruncateReferenced { constraint } => Error::truncate_referenced(constraint),
            D::NoReferencedRow { constraint } => Error::no_referenced_row(constraint),
            D::Unsupported { what } => Error::unsupported_ddl(what),
            D::DuplicateEntry { entry, key } => Error::duplicate_entry(entry, key),
            D::Inconsistent { table, index, detail } => Error::data_inconsistent(table, index, detail),
            D::Expression { code, message } => Error::kept(code, message),
            D::JobCancelled => Error::ddl_job_cancelled(),
            D::LockWaitTimeout => Error::lock_wait_timeout(),
            D::JobNotFound { id } => Error::ddl_job_not_found(id),
            D::CancelFinished { id } => Error::cancel_finished_job(id),
            D::CannotCancel { id } => Error::cannot_cancel_job(id),
            D::CannotPause { id, reason } => Error::cannot_pause_job(id, reason),
            D::CannotUndo { id, reason } => Error::cannot_undo_job(id, reason),
            D::CannotResume { id, reason } => Error::cannot_resume_job(id, reason),
            D::AlreadyPaused { id } => Error::job_paused(id),
            D::CannotAlter { id, reason } => Error::cannot_alter_job(id, reason),
            D::Detached { id } => Error::ddl_job_detached(id),
            D::IngestEnvironment { detail } => Error::ingest_env(detail),
            D::Internal { class, message } => Error::other(class, message),
        }
    }
}

impl From<ilmenite_store::Error> for DdlError {
    fn from(error: ilmenite_store::Error) -> Self {
        if matches!(error, ilmenite_store::Error::SnapshotTooOld { .. }) {
            ilmenite_base::mark("job reads a snapshot that is too old");
        }
        DdlError::Internal {
            class: error.class(),
            message: error.to_string(),
        }
    }
}

impl From<Error> for DdlError {
    fn from(error: Error) -> Self {
        match error.class() {
            ErrorClass::User => DdlError::Expression {
                code: error.code,
                message: error.message,
            },
            class => DdlError::Internal {
                class,
                message: error.message,
            },
        }
    }
}

impl From<RowError> for DdlError {
    fn from(error: RowError) -> Self {
        match error {
            RowError::Store(error) => error.into(),
            damaged @ RowError::Damaged(_) => DdlError::permanent(damaged.to_string()),
        }
    }
}

impl From<ilmenite_types::Error> for DdlError {
    fn from(error: ilmenite_types::Error) -> Self {
        DdlError::Internal {
            class: ErrorClass::Permanent,
            message: error.to_string(),
        }
    }
}

impl From<ilmenite_catalog::Error> for DdlError {
    fn from(error: ilmenite_catalog::Error) -> Self {
        if let ilmenite_catalog::Error::Unusable { passes: false, .. }
        | ilmenite_catalog::Error::UpgradePending { .. } = error
        {
            return DdlError::unsupported(error.to_string());
        }
        DdlError::Internal {
            class: error.class(),
            message: error.to_string(),
        }
    }
}

impl From<ilmenite_objstore::Error> for DdlError {
    fn from(error: ilmenite_objstore::Error) -> Self {
        DdlError::Internal {
            class: error.class(),
            message: error.to_string(),
        }
    }
}

impl From<ilmenite_sort::Error> for DdlError {
    fn from(error: ilmenite_sort::Error) -> Self {
        DdlError::Internal {
            class: error.class(),
            message: error.to_string(),
        }
    }
}

impl From<ilmenite_task::Error> for DdlError {
    fn from(error: ilmenite_task::Error) -> Self {
        DdlError::Internal {
            class: error.class(),
            message: error.to_string(),
        }
    }
}

impl From<ilmenite_table::Error> for DdlError {
    fn from(error: ilmenite_table::Error) -> Self {
        use ilmenite_table::Error as E;
        let class = error.class();
        match error {
            E::DuplicateEntry { entry, key } => DdlError::DuplicateEntry { entry, key },
            E::Inconsistent { table, index, detail } => DdlError::Inconsistent { table, index, detail },
            E::KeyMissing { key, table } => DdlError::KeyMissing { key, table },
            E::Expression(error) => error.into(),
            other => DdlError::Internal {
                class,
                message: other.to_string(),
            },
        }
    }
}
