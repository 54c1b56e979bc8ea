//! Reports the transactions of this node whose row locks a job's session waits for.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ilmenite_catalog::Blocker;
use ilmenite_codec::key::decode_table_id;
use ilmenite_session::NodeServices;
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// The time for which blockers stay listed, because the job waits in several short attempts.
const LISTED_TIME: Duration = Duration::from_millis(700);

pub(super) async fn report(
    engine: Arc<NodeServices>,
    connection: u64,
    blockers: watch::Sender<Vec<Blocker>>,
) -> Infallible {
    let mut last_seen = Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let found = blockers_of(&engine, connection);
        if !found.is_empty() {
            last_seen = Instant::now();
            blockers.send_replace(found);
        } else if last_seen.elapsed() > LISTED_TIME {
            blockers.send_if_modified(|listed| !std::mem::take(listed).is_empty());
        }
    }
}

fn blockers_of(engine: &NodeServices, connection: u64) -> Vec<Blocker> {
    if engine.row_locks.wait_totals().current == 0 {
        return Vec::new();
    }
    let (listing, view) = (engine.row_locks.list(), engine.catalog.view());
    let waits = listing
        .waits
        .iter()
        .map(|(waiter, holder)| (&listing.locks[*waiter], &listing.locks[*holder]));
    let mut waits = Vec::from_iter(
        waits.filter(|(waiter, holder)| waiter.connection_id == connection && holder.waited.is_none()),
    );
    waits.dedup_by_key(|(_, holder)| holder.connection_id);
    let open = engine.catalog.open_transactions();
    let blockers = waits.into_iter().filter_map(|(waiter, holder)| {
        let transaction = open
            .iter()
            .find(|open| open.connection_id == holder.connection_id)?;
        let id = decode_table_id(&waiter.key)?;
        let mut used = transaction.tables.iter().map(|used| &used.table);
        let table_id = used
            .find(|table| table.physical_ids().any(|own| own == id))
            .map_or(id, |table| table.id);
        let process = engine.registry.get(holder.connection_id)?.process();
        Some(Blocker {
            node: engine.catalog.node_id().to_owned(),
            connection_id: holder.connection_id,
            user: transaction.user.to_string(),
            statement: process.statement.unwrap_or_default(),
            age_ms: transaction.age.as_millis() as u64,
            measured_ms: ilmenite_base::clock::wall_ms(),
            table_id,
            table: view.qualified_name(table_id).unwrap_or_default(),
        })
    });
    blockers.collect()
}
