//! Defines `session_status` and `global_status`, the tables behind SHOW STATUS. They describe only this node.
//! MySQL's status variables that have no counterpart here are omitted.

use std::sync::atomic::Ordering;

use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_session::{Counter, NodeServices, SessionContext, StatusCounters};
use ilmenite_types::Datum;

use crate::define::{VirtualRowSource, VirtualTableDefinition};
use crate::variables::VARIABLE;

/// The unit in which the size of the block cache is reported, which is InnoDB's page size.
const PAGE_BYTES: u64 = 16 << 10;

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "session_status",
        columns: VARIABLE,
        source: VirtualRowSource::Memory(|ctx, filter| {
            let session = ctx.engine.registry.get(ctx.connection_id);
            Ok(status(
                ctx,
                filter,
                session.as_ref().map(|session| &session.counters),
            ))
        }),
    },
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "global_status",
        columns: VARIABLE,
        source: VirtualRowSource::Memory(|ctx, filter| Ok(status(ctx, filter, None))),
    },
];

/// Returns the status variables in order of name. If the counters of a `session` are given, they replace the
/// node's totals.
fn status(ctx: &SessionContext, filter: &VirtualFilter, session: Option<&StatusCounters>) -> Vec<Row> {
    let engine = &*ctx.engine;
    let totals = engine.registry.totals();
    let counters = Counter::ALL.iter().map(|(counter, name)| {
        let source = session.filter(|_| counter.has_session_value());
        (*name, source.unwrap_or(&totals).get(*counter))
    });
    let numbers = counters.chain([("Queries", totals.get(Counter::Questions))]);
    let numbers = numbers.chain(activity(engine)).chain(row_locks(engine));
    let numbers = numbers.chain(block_cache(engine));
    let mut values: Vec<(&str, String)> = numbers.map(|(name, number)| (name, number.to_string())).collect();
    let tls = ctx.tls.clone().unwrap_or_default();
    values.extend([("Ssl_cipher", tls.cipher), ("Ssl_version", tls.version.into())]);
    let is_enabled = engine.globals.flag(ilmenite_session::SEMI_SYNC_ENABLED)
        && engine.catalog.view().binary_log().is_some();
    let semi_sync = engine.semi_sync.borrow().status(is_enabled);
    values.extend(
        semi_sync
            .iter()
            .map(|(name, value)| (name.as_str(), value.clone())),
    );
    values.retain(|(name, _)| filter.admits("VARIABLE_NAME", name));
    values.sort_unstable();
    let rows = values.into_iter();
    rows.map(|(name, value)| vec![Datum::text(name), Datum::text(value)])
        .collect()
}

fn activity(engine: &NodeServices) -> [(&'static str, u64); 9] {
    let (sessions, uptime) = (engine.sessions(), engine.uptime());
    let running = sessions.iter().filter(|session| session.statement().is_some());
    let prepared = engine.prepared_statements.load(Ordering::Relaxed);
    let since_flush = engine.registry.since_status_flush().unwrap_or(uptime);
    [
        ("Created_tmp_files", engine.spill_dir.created_files()),
        ("Max_used_connections", engine.registry.max_used() as u64),
        ("Open_tables", engine.table_cache.open_tables() as u64),
        ("Opened_tables", engine.table_cache.opened_tables()),
        ("Prepared_stmt_count", prepared),
        ("Threads_connected", sessions.len() as u64),
        ("Threads_running", running.count() as u64),
        // Monitoring tools divide by the uptime, so it is 1 during the first second.
        ("Uptime", uptime.as_secs().max(1)),
        ("Uptime_since_flush_status", since_flush.as_secs().max(1)),
    ]
}

fn row_locks(engine: &NodeServices) -> [(&'static str, u64); 5] {
    let waits = engine.row_locks.wait_totals();
    let millis = waits.time.as_millis() as u64;
    [
        ("Innodb_row_lock_current_waits", waits.current),
        ("Innodb_row_lock_time", millis),
        ("Innodb_row_lock_time_avg", millis / waits.finished.max(1)),
        ("Innodb_row_lock_time_max", waits.longest.as_millis() as u64),
        ("Innodb_row_lock_waits", waits.finished + waits.current),
    ]
}

/// Describes the embedded store's block cache as InnoDB's buffer pool. A node on a remote store has no cache.
fn block_cache(engine: &NodeServices) -> [(&'static str, u64); 6] {
    let usage = engine.store.usage();
    let (bytes, limit_bytes) = usage.map_or((0, 0), |usage| (usage.cache_bytes, usage.cache_limit_bytes));
    let (used, total) = (bytes / PAGE_BYTES, limit_bytes / PAGE_BYTES);
    [
        ("Innodb_buffer_pool_bytes_data", bytes),
        ("Innodb_buffer_pool_pages_data", used),
        // Cached blocks are never modified.
        ("Innodb_buffer_pool_pages_dirty", 0),
        ("Innodb_buffer_pool_pages_free", total.saturating_sub(used)),
        ("Innodb_buffer_pool_pages_total", total),
        ("Innodb_page_size", PAGE_BYTES),
    ]
}
