//! Creates and fills the tables at the start of a run, and reads their rows for the final checks.

use ilmenite_alter::{CreateTable, DdlStatement, JobRequest, JobSettings};
use ilmenite_catalog::{TableId, TableRef};
use ilmenite_codec::HandleRef;
use ilmenite_codec::key::{decode_record_handle, record_prefix};
use ilmenite_store::{Transaction, TxnMode};
use tokio_util::sync::CancellationToken;

use crate::node::Node;
use crate::sim::Sim;
use crate::table::{self, Change, Decoder, Rows, Values};

pub(crate) async fn create_table(sim: &Sim, node: &Node, definition: CreateTable) {
    let request = JobRequest {
        query: String::new(),
        statement: DdlStatement::CreateTable(Box::new(definition)),
        settings: JobSettings::default(),
    };
    if let Err(error) = node.ddl.run(request, &CancellationToken::new()).await {
        sim.violation(format!("the table could not be created: {error}"));
    }
}

/// Inserts initial rows into the table `name`, and records them in the oracle under `number`.
pub(crate) async fn insert(sim: &Sim, node: &Node, name: &str, number: usize, rows: Vec<(i64, Values)>) {
    let Some(table) = table::find(&node.catalog, name) else {
        return sim.violation("the table is missing after it was created".into());
    };
    for chunk in rows.chunks(100) {
        let Ok(mut txn) = Transaction::begin(&sim.truth, TxnMode::Pessimistic).await else {
            return;
        };
        let mut writes = std::collections::BTreeMap::new();
        for (id, values) in chunk {
            let change = Change::Insert(*id, values.clone());
            if let Err(error) = table::change(&sim.truth, &mut txn, &table, &change).await {
                return sim.violation(format!("the initial rows could not be written: {error}"));
            }
            writes.insert((number, *id), Some(values.clone()));
        }
        match txn.commit(Default::default()).await {
            Ok(_) => sim.oracle.acknowledged(&writes),
            Err(error) => return sim.violation(format!("the initial rows could not be committed: {error}")),
        }
    }
}

/// Reads the rows under the given ids of the table or of its partitions, directly from the store.
pub(crate) fn read(sim: &Sim, table: &TableRef, physical_ids: impl IntoIterator<Item = TableId>) -> Rows {
    let (decoder, mut rows) = (Decoder::new(table).ok(), Rows::new());
    for (key, stored) in physical_ids
        .into_iter()
        .flat_map(|id| sim.world.pairs(&record_prefix(id)))
    {
        let row = match (decode_record_handle(&key), &decoder) {
            (Ok(HandleRef::Int(id)), Some(decoder)) => Some(id).zip(decoder.values(id, &stored)),
            _ => None,
        };
        match row {
            Some((id, _)) if rows.contains_key(&id) => {
                sim.violation(format!("row {id} of table {} is in two partitions", table.name))
            }
            Some(row) => rows.extend([row]),
            None => sim.violation(format!("cannot decode the row {key:?} of table {}", table.name)),
        }
    }
    rows
}

/// Compares rows with the writes that the oracle has recorded under `number`.
pub(crate) fn compare_with_oracle(sim: &Sim, number: usize, mut actual: Rows) {
    for key in sim.oracle.keys().into_iter().filter(|key| key.0 == number) {
        let (is, possible) = (actual.remove(&key.1), sim.oracle.possible(key));
        if !possible.contains(&is) {
            sim.violation(format!(
                "LOST WRITE: row {key:?} is {is:?}, not one of {possible:?}"
            ));
        }
    }
    if !actual.is_empty() {
        sim.violation(format!("found rows that no client wrote: {actual:?}"));
    }
}
