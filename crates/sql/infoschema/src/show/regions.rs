//! Implements `SHOW TABLE t [INDEX i] REGIONS`, with TiDB's columns.

use ilmenite_codec::{index_range, table_range};
use ilmenite_error::{Error, Result};
use ilmenite_parser::TableName;
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::RowSet;
use ilmenite_store::KeyRange;
use ilmenite_types::Datum;

use super::columns;
use crate::key_text::key_text;
use crate::objects::{TableLike, find_table};

const COLUMNS: &[(&str, &str)] = &[
    ("REGION_ID", "bigint unsigned"),
    ("START_KEY", "varchar(64)"),
    ("END_KEY", "varchar(64)"),
    ("LEADER_ID", "bigint"),
    ("LEADER_STORE_ID", "bigint"),
    ("PEERS", "varchar(64)"),
    ("SCATTERING", "tinyint"),
    ("WRITTEN_BYTES", "bigint"),
    ("READ_BYTES", "bigint"),
    ("APPROXIMATE_SIZE(MB)", "bigint unsigned"),
    ("APPROXIMATE_KEYS", "bigint unsigned"),
    ("SCHEDULING_CONSTRAINTS", "varchar(256)"),
    ("SCHEDULING_STATE", "varchar(16)"),
];

pub(super) async fn rows(ctx: &SessionContext, name: &TableName, index: Option<&str>) -> Result<RowSet> {
    // Require SELECT, because region boundaries reveal row keys.
    ctx.check(Privilege::Select, ctx.database_of(name)?, &name.name)?;
    let TableLike::Stored(_, table) = find_table(ctx, name)? else {
        return Err(Error::wrong_object(&name.name, "BASE TABLE"));
    };
    let index = match index {
        None => None,
        Some(index) => {
            let missing = || Error::key_does_not_exist(index, &table.name);
            let index = table
                .index(index)
                .filter(|i| !table.is_clustered(i))
                .ok_or_else(missing)?;
            Some(index)
        }
    };
    let tables = match index {
        None => table.ids_in_keys(),
        Some(index) => table.ids_of_index(index),
    };
    let mut regions = Vec::new();
    for id in tables {
        let (start, end) = match index {
            None => table_range(id),
            Some(index) => index_range(id, index.id),
        };
        regions.extend(ctx.engine.store.regions(&KeyRange::new(start, end)).await?);
    }
    let mut found = RowSet::new(columns(COLUMNS));
    for region in regions {
        let mut row = vec![
            Datum::UInt(region.id),
            Datum::text(key_text(&region.range.start)),
            Datum::text(key_text(&region.range.end)),
        ];
        row.extend(match &region.replicas {
            Some(replicas) => [
                Datum::Int(replicas.leader_peer as i64),
                Datum::Int(replicas.leader_store as i64),
                Datum::text(Vec::from_iter(replicas.peers.iter().map(u64::to_string)).join(", ")),
            ],
            None => [Datum::Null, Datum::Null, Datum::Null],
        });
        // The store does not expose the columns from SCATTERING to READ_BYTES.
        row.extend(std::iter::repeat_n(Datum::Null, 3));
        row.extend([
            Datum::UInt(region.approximate_bytes.div_ceil(1 << 20)),
            Datum::UInt(region.approximate_keys),
            Datum::text(""),
            Datum::text(""),
        ]);
        found.rows.push(row);
    }
    Ok(found)
}
