//! Executes CHECKSUM TABLE.
//!
//! The checksum is the sum of the CRC-32 values of the rows. It depends only on the column values, so tables
//! with the same rows have the same checksum, whatever their ids, indexes, partitions and history.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_catalog::TableInfo;
use ilmenite_error::{Error, Result, WarningLevel};
use ilmenite_executor::{OkInfo, ResultSink, Row};
use ilmenite_parser::sql::{Expr, Limit, Query, Statement, TableName};
use ilmenite_plan::{Privilege, ResultColumn};
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::{RowSet, text_column, uint_column};
use ilmenite_session::statement::run_query_or_dml;
use ilmenite_types::{Datum, FieldType};

use super::{find_table, shown_name};

/// Returns one row per table. A table that does not exist has the checksum NULL.
pub(super) async fn checksums(ctx: &mut SessionContext, tables: &[TableName]) -> Result<RowSet> {
    let mut rows = RowSet::new(vec![text_column("Table", 128), uint_column("Checksum")]);
    for name in tables {
        let shown = shown_name(ctx, name)?;
        let database = ctx.database_of(name)?.to_owned();
        let found = match ctx.temp_tables.find(&database, &name.name) {
            Some(own) => Ok(own.clone()),
            None => {
                // Check the privilege first, so that a user without access cannot learn whether the table
                // exists.
                ctx.check(Privilege::Select, &database, &name.name)?;
                find_table(ctx, name).and_then(|(_, table)| match table.kind() {
                    "BASE TABLE" => Ok(table),
                    _ => Err(Error::wrong_object(&shown, "BASE TABLE")),
                })
            }
        };
        let sum = match found {
            Ok(table) => Datum::UInt(checksum(ctx, &database, &table).await?.into()),
            Err(error) => {
                ctx.warnings
                    .push(WarningLevel::Error, error.code, error.message.clone());
                Datum::Null
            }
        };
        rows.rows.push(vec![Datum::text(shown), sum]);
    }
    Ok(rows)
}

/// Reads the table with a query, so that the checksum covers the rows that the transaction sees.
async fn checksum(ctx: &mut SessionContext, database: &str, table: &TableInfo) -> Result<u32> {
    let columns = table
        .public_columns()
        .map(|column| Expr::column(&column.name.original));
    let name = TableName {
        database: Some(database.to_owned()),
        name: table.name.original.clone(),
    };
    let query = Statement::Query(Box::new(Query {
        // The LIMIT overrides `sql_select_limit`.
        limit: Some(Box::new(Limit {
            count: Expr::number(u64::MAX),
            offset: None,
        })),
        ..Query::of_values(columns, Some(name))
    }));
    let mut sink = ChecksumSink::default();
    // TIMESTAMP values must not depend on the session's time zone.
    let vars = ctx.vars.clone();
    ctx.vars.set_by_name("time_zone", "+00:00");
    let result = run_query_or_dml(ctx, &query, &[], &mut sink).await;
    ctx.vars = vars;
    result.map(|_| sink.sum)
}

#[derive(Default)]
struct ChecksumSink {
    columns: Arc<[ResultColumn]>,
    sum: u32,
}

#[ilmenite_boxed_async::boxed_async]
impl ResultSink for ChecksumSink {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        self.columns = columns.clone();
        Ok(())
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        for row in rows {
            let mut crc = crc32fast::Hasher::new();
            for (value, column) in row.iter().zip(self.columns.iter()) {
                add_value(&mut crc, value, &column.field_type);
            }
            self.sum = self.sum.wrapping_add(crc.finalize());
        }
        Ok(())
    }

    async fn finish(&mut self, _info: OkInfo) -> Result<()> {
        Ok(())
    }

    async fn request_file(&mut self, _name: &str) -> Result<()> {
        Err(Error::bug("a query asked for a file"))
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        Err(Error::bug("a query asked for a file"))
    }
}

/// Adds a value with its length, so that the boundaries between values count. NULL has the length zero, and
/// other lengths are increased by one.
fn add_value(crc: &mut crc32fast::Hasher, value: &Datum, ty: &FieldType) {
    let mut add = |bytes: Option<&[u8]>| {
        crc.update(&bytes.map_or(0, |bytes| bytes.len() as u32 + 1).to_le_bytes());
        crc.update(bytes.unwrap_or_default());
    };
    match value {
        Datum::Bytes(bytes) => add(Some(bytes)),
        Datum::Int(number) => add(Some(&number.to_le_bytes())),
        Datum::UInt(number) => add(Some(&number.to_le_bytes())),
        // The text of a floating-point number may be rounded.
        Datum::Float(number) => add(Some(&number.to_le_bytes())),
        Datum::Double(number) => add(Some(&number.to_le_bytes())),
        other => add(other.to_text(ty).as_deref()),
    }
}
