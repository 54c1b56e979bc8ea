//! Defines CLUSTER_INFO and CLUSTER_CONFIG, which describe the nodes of the cluster.

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_catalog::NodeRole;
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::{NodeRequest, SessionContext};
use ilmenite_store::Timestamp;
use ilmenite_types::Datum;

use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text, maybe_uint, timestamp, yes_no};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "information_schema",
        name: "CLUSTER_INFO",
        // The first eight columns match TiDB's table.
        columns: "
            TYPE varchar(64)
            INSTANCE varchar(64)
            STATUS_ADDRESS varchar(64)
            VERSION varchar(64)
            GIT_HASH varchar(64)
            START_TIME timestamp
            UPTIME varchar(32)
            SERVER_ID bigint unsigned
            NODE varchar(64)
            SERVICE_SCOPE varchar(64)
            SLOTS int unsigned
            SCHEMA_VERSION bigint
            LEASE_END timestamp
            IS_OWNER varchar(3)
            STATEMENT_P99_SECONDS double
            PROCESSOR_PERCENT bigint unsigned
            MEMORY_BYTES bigint unsigned
            MEMORY_LIMIT_BYTES bigint unsigned
            BUILD_BYTES bigint unsigned
            BUILD_BUDGET_BYTES bigint unsigned
            CACHE_BYTES bigint unsigned
            CACHE_LIMIT_BYTES bigint unsigned
            DISK_FREE_BYTES bigint unsigned
            STORE_SECONDS double
            OBJECT_RETRIES bigint unsigned
            STATEMENTS_PER_SECOND bigint unsigned
            ROLE varchar(16)",
        source: VirtualRowSource::Store(nodes),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "CLUSTER_CONFIG",
        // The first four columns match TiDB's table.
        columns: "
            TYPE varchar(64)
            INSTANCE varchar(64)
            KEY varchar(256)
            VALUE text
            SOURCE varchar(16)
            DEFAULT_VALUE text
            DIFFERS_BY_NODE varchar(3)",
        source: VirtualRowSource::Store(config),
    },
];

/// Returns the configuration of every SQL node. A node that does not respond gets a single row that reports
/// this.
fn config<'a>(ctx: &'a SessionContext, _: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        ctx.check(Privilege::Process, "", "")?;
        let own = ctx.engine.node_settings();
        let nodes = ctx.ask_all(own, NodeRequest::NodeSettings).await?;
        let mut rows = Vec::new();
        for (address, settings) in &nodes {
            let node = [Datum::text("tidb"), Datum::text(address)];
            let Some(settings) = settings else {
                let mut row = node.to_vec();
                row.extend([Datum::Null, Datum::text("this node did not answer")]);
                row.extend([Datum::Null, Datum::Null, Datum::Null]);
                rows.push(row);
                continue;
            };
            for setting in settings {
                let is_common = nodes.iter().filter_map(|(_, all)| all.as_ref()).all(|all| {
                    all.iter()
                        .any(|other| other.name == setting.name && other.value == setting.value)
                });
                let mut row = node.to_vec();
                row.extend([
                    Datum::text(&setting.name),
                    Datum::text(&setting.value),
                    Datum::text(&setting.source),
                    maybe_text(setting.default.as_ref()),
                    yes_no(!is_common),
                ]);
                rows.push(row);
            }
        }
        Ok(rows)
    }
    .boxed()
}

fn nodes<'a>(ctx: &'a SessionContext, _: &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>> {
    async move {
        ctx.check(Privilege::Process, "", "")?;
        let catalog = &ctx.engine.catalog;
        let owner = catalog.owner().await?.map(|owner| owner.node_id);
        let now_ms = ctx.engine.store.timestamp().await?.millis();
        let mut nodes = catalog.live_nodes().await?;
        nodes.sort_by(|a, b| a.address.cmp(&b.address));
        let rows = nodes.into_iter().map(|node| {
            let is_owner = owner.as_ref() == Some(&node.id);
            // This node's information is current. Other nodes' information dates from their last lease
            // renewal.
            let node = match node.id == catalog.node_id() {
                true => catalog.node_info(),
                false => node,
            };
            let (health, store) = (node.health, node.health.store);
            let seconds = |micros: Option<u64>| micros.map_or(Datum::Null, |n| Datum::Double(n as f64 / 1e6));
            let uptime_seconds = now_ms.saturating_sub(node.start_ms) / 1000;
            vec![
                Datum::text(match node.role {
                    // `tidb` is TiDB's type name for a SQL node.
                    NodeRole::Sql => "tidb",
                    NodeRole::Worker => "worker",
                }),
                Datum::text(node.address),
                Datum::text(node.status_address),
                Datum::text(node.version),
                Datum::text(""),
                timestamp(ctx, node.start_ms),
                Datum::text(format!(
                    "{}h{}m{}s",
                    uptime_seconds / 3600,
                    uptime_seconds / 60 % 60,
                    uptime_seconds % 60
                )),
                Datum::UInt(node.number.into()),
                Datum::text(node.id),
                Datum::text(node.service_scope),
                Datum::UInt(node.slots.into()),
                Datum::Int(node.schema_version),
                match node.lease_end {
                    // A node with exclusive use of its store has no lease.
                    Timestamp::MAX => Datum::Null,
                    end => timestamp(ctx, end.millis()),
                },
                yes_no(is_owner),
                seconds(Some(node.pace.p99_micros).filter(|micros| *micros > 0)),
                maybe_uint(health.busy_percent.map(u64::from)),
                maybe_uint(health.memory_bytes),
                maybe_uint(health.memory_limit_bytes),
                Datum::UInt(health.build_bytes),
                Datum::UInt(health.build_budget_bytes),
                maybe_uint(store.map(|store| store.cache_bytes)),
                maybe_uint(store.map(|store| store.cache_limit_bytes)),
                maybe_uint(store.map(|store| store.disk_free_bytes)),
                seconds(health.store_micros),
                Datum::UInt(health.object_retries),
                maybe_uint(health.statements_per_second),
                Datum::text(node.role.as_str()),
            ]
        });
        Ok(rows.collect())
    }
    .boxed()
}
