//! Exchanges the partition `p0` of the table `e` with the tables `x0` and `x1`, while clients write all three.
//!
//! `x0` has the storage layout of `e`, so its exchange swaps ids. `x1` has another, so the rows are copied. The
//! expected rows are tracked for each *row set*, which an exchange moves as a whole. A row set is recognized by
//! its *marker row*, which no client changes.

use std::collections::BTreeSet;

use ilmenite_alter::schema::have_same_layout;
use ilmenite_alter::{CreateTable, DdlStatement, PartitionChange, TableName};
use ilmenite_catalog::{Name, TableId, TableInfo, TableRef, TransactionPins};
use ilmenite_codec::HandleRef;
use ilmenite_codec::key::{decode_table_id, record_key};
use ilmenite_ddl::{Job, JobState};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::jobs::finished_jobs;
use crate::node::Node;
use crate::rows;
use crate::sim::Sim;
use crate::table::{self, Change};

/// The table and the position of the partition in which each row set starts.
const HOMES: [(&str, usize); 4] = [("e", 0), ("x0", 0), ("x1", 0), ("e", 1)];
/// The oracle's number for the first row set. Lower numbers belong to the other tables.
const FIRST_ROW_SET: usize = 100;
/// The error code for a row that does not belong in the partition.
pub(crate) const MISPLACED_ROW: u16 = 1737;

/// Returns the id of a row set's marker row. Only the partition `p1` has odd ids.
fn marker(row_set: usize) -> i64 {
    (1_000_000 + 2 * row_set + HOMES[row_set].1) as i64
}

fn create_table(name: &str) -> CreateTable {
    let mut create = table::definition(name, false);
    if name == "e" {
        create.table.partition = Some(Box::new(table::hash("id", 2)));
    }
    let mut indexes = [
        table::index("i", &["a"], false),
        table::index("u", &["b", "id"], true),
    ];
    // The order determines the indexes' ids, which are part of the storage layout.
    if name == "x1" {
        indexes.reverse();
    }
    create.indexes.extend(indexes);
    create
}

pub(crate) async fn setup(sim: &Sim, node: &Node) {
    for (row_set, (name, position)) in HOMES.into_iter().enumerate() {
        if position == 0 {
            rows::create_table(sim, node, create_table(name)).await;
        }
        let ids = (0..20)
            .map(|n| 2_000_000 + 2 * n + position as i64)
            .chain([marker(row_set)]);
        let rows = ids.map(|id| (id, (Some(row_set as i64), "x".to_owned())));
        rows::insert(sim, node, name, FIRST_ROW_SET + row_set, rows.collect()).await;
    }
    let tables = ["e", "x0", "x1"].map(|name| table::find(&node.catalog, name));
    if !matches!(&tables, [Some(e), Some(x0), Some(x1)] if have_same_layout(e, x0) && !have_same_layout(e, x1))
    {
        sim.violation("the tables do not have the layouts for both kinds of exchange".into());
    }
}

pub(crate) fn statement(rng: &mut StdRng) -> DdlStatement {
    DdlStatement::AlterPartitions {
        table: TableName::new("test", "e"),
        change: PartitionChange::Exchange {
            partition: Name::new("p0"),
            with: TableName::new("test", ["x0", "x1"][rng.random_range(0..2)]),
            validates: true,
        },
        indexes: Vec::new(),
    }
}

/// Pins a random table, and returns it with the oracle's number for one of its row sets and the position of
/// that row set's partition.
pub(crate) fn pin(
    sim: &Sim,
    node: &Node,
    pins: &mut TransactionPins,
    rng: &mut StdRng,
) -> Option<(TableRef, usize, usize)> {
    let (name, position) = HOMES[rng.random_range(0..HOMES.len())];
    let table = table::pin(&node.catalog, pins, name)?;
    let physical_id = table.physical_ids().nth(position)?;
    // The rows of a definition may be gone if the node has lost its lease.
    let has_marker = |row_set: &usize| {
        let key = record_key(physical_id, HandleRef::Int(marker(*row_set)));
        !sim.world.pairs(&key).is_empty()
    };
    let row_set = (0..HOMES.len()).find(has_marker)?;
    Some((table, FIRST_ROW_SET + row_set, position))
}

/// Sometimes returns a write that adds a row which must not enter `p0`. Usually deletes that row again, because
/// every exchange of the table fails meanwhile.
pub(crate) fn misplaced_row_change(
    sim: &Sim,
    table: &TableInfo,
    (number, me): (usize, usize),
    rng: &mut StdRng,
) -> Option<Change> {
    let id = 2 * me as i64 + 1;
    match sim.oracle.possible((number, id)).iter().any(Option::is_some) {
        _ if table.partition.is_some() => None,
        true => rng.random_bool(0.5).then_some(Change::Delete(id)),
        false => rng
            .random_bool(0.03)
            .then(|| Change::Insert(id, (None, "x".to_owned()))),
    }
}

/// Returns the position in `HOMES` of the table that a job exchanges with the partition.
fn exchanged_table(job: &Job) -> Option<usize> {
    let DdlStatement::AlterPartitions {
        change: PartitionChange::Exchange { with, .. },
        ..
    } = &job.statement
    else {
        return None;
    };
    HOMES.iter().position(|(name, _)| *name == with.table.lower)
}

/// Returns whether the job is an exchange, and a client may have committed a row that does not belong in `p0`.
pub(crate) fn may_have_found_misplaced_row(sim: &Sim, job: &Job) -> bool {
    let is_misplaced =
        |(number, id): &(usize, i64)| (FIRST_ROW_SET..FIRST_ROW_SET + 3).contains(number) && id % 2 == 1;
    exchanged_table(job).is_some() && sim.oracle.keys().iter().any(is_misplaced)
}

/// Checks that the successful exchanges, and no others, have moved the row sets, and that each row set has its
/// acknowledged writes.
pub(crate) fn rows_have_moved(sim: &Sim) {
    let mut row_sets = [0, 1, 2, 3];
    let mut jobs = finished_jobs(sim);
    jobs.sort_by_key(|job| job.id);
    for job in jobs.iter().filter(|job| job.state == JobState::Synced) {
        if let Some(other) = exchanged_table(job) {
            row_sets.swap(0, other);
            ilmenite_base::mark(["exchange swapped ids", "exchange copied rows"][other - 1]);
        }
    }
    let nodes = sim.nodes();
    for ((name, position), row_set) in HOMES.into_iter().zip(row_sets) {
        let Some(table) = nodes.iter().find_map(|node| table::find(&node.catalog, name)) else {
            return sim.violation(format!("table {name} is missing"));
        };
        if table.exchange_rule.is_some() || table.repartition_target.is_some() {
            sim.violation(format!(
                "NOT CLEANED UP: the state of an exchange in table {name}"
            ));
        }
        let rows = rows::read(sim, &table, table.physical_ids().nth(position));
        if name == "e" && rows.keys().any(|id| id % 2 != position as i64) {
            sim.violation(format!("MISPLACED ROW in partition p{position}: {rows:?}"));
        }
        rows::compare_with_oracle(sim, FIRST_ROW_SET + row_set, rows);
    }
}

/// Describes the rows and index entries that remain under ids which no table uses, such as those of a copy.
pub(crate) fn leftovers(sim: &Sim) -> Vec<String> {
    let mut ids: BTreeSet<TableId> = sim
        .world
        .pairs(b"t")
        .iter()
        .filter_map(|(key, _)| decode_table_id(key))
        .collect();
    for node in sim.nodes() {
        for table in node.catalog.view().all_tables() {
            ids.retain(|id| *id != table.id && table.physical_ids().all(|used| used != *id));
        }
    }
    ids.iter()
        .map(|id| format!("keys of the unknown table {id}"))
        .collect()
}
