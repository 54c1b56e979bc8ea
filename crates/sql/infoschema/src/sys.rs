//! Defines the views of the `sys` schema as virtual tables.
//!
//! `statements`, `indexes` and `lock_waits` define each view in its `x$` form, which has raw numbers. The
//! registry adds the form without that prefix, whose values [`ColumnFormat`] makes readable.

pub(crate) mod indexes;
pub(crate) mod lock_waits;
pub(crate) mod statements;

use ilmenite_error::{Error, Result};
use ilmenite_expr::units::{format_bytes, format_pico_time};
use ilmenite_plan::{Privilege, VirtualColumn};
use ilmenite_session::SessionContext;
use ilmenite_types::Datum;

use crate::define::column_type;

pub(crate) const SCHEMA: &str = "sys";
pub(crate) const RAW_PREFIX: &str = "x$";

/// A statement with more characters than this is shortened to its first and last `STATEMENT_END_CHARS`.
const MAX_STATEMENT_CHARS: usize = 64;
const STATEMENT_END_CHARS: usize = 30;

/// Fails with error 1356 unless the user may read the Performance Schema tables behind MySQL's view.
pub(crate) fn check_sources(ctx: &SessionContext, view: &str) -> Result<()> {
    let sources: &[&str] = match view.trim_start_matches(RAW_PREFIX) {
        "schema_redundant_indexes" => &[],
        "schema_unused_indexes" | "schema_tables_with_full_table_scans" => {
            &["table_io_waits_summary_by_index_usage"]
        }
        "innodb_lock_waits" => &["data_locks", "data_lock_waits"],
        "schema_table_lock_waits" => &["metadata_locks", "threads"],
        _ => &[ilmenite_auth::DIGEST_TABLE],
    };
    let grants = &ctx.privileges.grants;
    match sources
        .iter()
        .all(|table| grants.has(Privilege::Select, "performance_schema", table))
    {
        true => Ok(()),
        false => Err(Error::view_invalid(format!("{SCHEMA}.{view}"))),
    }
}

/// The conversion of a column of an `x$` view for the readable view.
#[derive(Clone, Copy)]
pub(crate) enum ColumnFormat {
    Unchanged,
    Omitted,
    Picoseconds,
    Bytes,
    Statement,
}

impl ColumnFormat {
    pub(crate) fn of(column: &VirtualColumn) -> Self {
        match column.name {
            "exec_secondary_count" => Self::Omitted,
            "query" | "waiting_query" | "blocking_query" => Self::Statement,
            name if name.ends_with("latency") => Self::Picoseconds,
            name if name.ends_with("memory") => Self::Bytes,
            _ => Self::Unchanged,
        }
    }

    pub(crate) fn column(self, raw: VirtualColumn) -> Option<VirtualColumn> {
        let field_type = match self {
            Self::Omitted => return None,
            Self::Unchanged => return Some(raw),
            Self::Picoseconds | Self::Bytes => column_type("varchar(11)")?,
            Self::Statement => column_type("longtext")?,
        };
        Some(VirtualColumn { field_type, ..raw })
    }

    pub(crate) fn value(self, raw: Datum) -> Option<Datum> {
        Some(match (self, raw) {
            (Self::Omitted, _) => return None,
            (Self::Picoseconds, Datum::UInt(time)) => Datum::text(format_pico_time(time as f64)),
            (Self::Bytes, Datum::UInt(size)) => Datum::text(format_bytes(size as f64)),
            (Self::Statement, Datum::Bytes(text)) => {
                Datum::text(abbreviated(&String::from_utf8_lossy(&text)))
            }
            (_, raw) => raw,
        })
    }
}

fn abbreviated(statement: &str) -> String {
    let (line, count) = (statement.replace('\n', " "), statement.chars().count());
    if count <= MAX_STATEMENT_CHARS {
        return line;
    }
    let (start, end) = (
        line.chars().take(STATEMENT_END_CHARS),
        line.chars().skip(count - STATEMENT_END_CHARS),
    );
    start.chain(" ... ".chars()).chain(end).collect()
}
