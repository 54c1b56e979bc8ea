//! `ilmenite store`: opens the embedded store, serves it over the PD and TiKV protocols, and shuts down on a
//! signal.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::{background, memory};
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::EmbeddedOptions;
use ilmenite_server::StoreStatusServer;
use ilmenite_tikv_server::{Server, ServerOptions};

use crate::config::{StoreArgs, Switch};
use crate::shipping::{InProcessStore, ShippingProcess, StoreStopReason};
use crate::startup::shutdown_signal;
use crate::store_status::OfStore;
use crate::units::ByteSize;
use crate::{restart, serve, systemd};

/// The grace period for in-flight requests after SIGTERM. Streams that clients still hold open are then
/// closed.
const DRAIN: Duration = Duration::from_secs(2);
/// The same period in a switchover. It is short, because the nodes repeat their requests at the new leader.
const SWITCHOVER_DRAIN: Duration = Duration::from_millis(100);
/// The timeout for closing the store, chosen so that the process exits within 10 s of SIGTERM. A timeout
/// loses no acknowledged write.
const CLOSE: Duration = Duration::from_secs(6);

pub(crate) async fn run(args: StoreArgs) -> Result<(), String> {
    let mut shutdown_signal = std::pin::pin!(shutdown_signal()?);
    background::start_watchdog();
    let options = store_options(&args);
    let testing = args.testing == Some(true);
    let stores = args.pretend_stores.unwrap_or(1);
    let listen = args.listen().to_owned();
    let advertise = args.advertise.clone().unwrap_or_else(|| listen.clone());
    let tls = args.security.files()?;
    // Try the address before the store is opened, which creates its directory.
    let (dir, status) = (args.path(), args.status_port_config()?);
    if !args.shipping.is_standby(&dir) {
        std::net::TcpListener::bind(&listen).map_err(|e| format!("cannot listen on {listen}: {e}"))?;
    }
    let process = ShippingProcess {
        port: listen
            .rsplit(':')
            .next()
            .and_then(|port| port.parse().ok())
            .unwrap_or(0),
        keeps_binary_log: false,
        has_binary_log: Arc::default(),
        keys: None,
        status: status.clone(),
    };
    let own = tokio::select! {
        own = InProcessStore::open(&dir, options, &args.shipping, process) => own?,
        // Opening a standby does not return until it takes over, so it must handle signals here too.
        () = &mut shutdown_signal, if args.shipping.is_asked_for() => return Ok(()),
    };
    own.store
        .name_partitions_with(crate::partition_names::namer(None));
    let mut options = ServerOptions {
        address: advertise,
        tls,
        testing,
        stores,
        ..Default::default()
    };
    if let Some(ByteSize(bytes)) = args.region_bytes {
        options.region_bytes = bytes.max(1 << 16);
    }
    let started = async {
        let server = Server::start(own.store.clone(), &listen, options).await;
        let mut servers = (server.map_err(|e| e.to_string())?, None);
        if let Some(config) = status {
            let status = StoreStatusServer::start(Arc::new(OfStore(own.store.clone())), config).await;
            servers.1 = Some(status.map_err(|e| e.to_string())?);
        }
        Ok(servers)
    };
    let (server, status_server) = match started.await {
        Ok(servers) => servers,
        Err(error) => {
            own.abandon().await;
            return Err(error);
        }
    };
    tracing::info!(address = %server.address(), "store is ready for connections");
    systemd::notify_ready(&format!("Listening on {}", server.address()));
    let ended = tokio::select! {
        () = &mut shutdown_signal => None,
        ended = own.ended() => Some(ended),
    };
    drop(status_server);
    if let Some(StoreStopReason::Switchover(switchover)) = ended {
        server
            .drain(args.drain_ms.map_or(serve::DRAIN, Duration::from_millis))
            .await;
        server.stop(SWITCHOVER_DRAIN).await;
        own.hand_over(*switchover).await;
        return restart::restart_unless(shutdown_signal);
    }
    server.stop(DRAIN).await;
    if let Some(ended) = ended {
        return ended.act(shutdown_signal);
    }
    match tokio::time::timeout(CLOSE, own.close()).await {
        Ok(closed) => closed.map(|()| tracing::info!("stopped"))?,
        Err(_) => tracing::warn!("closing the store timed out; the next start will recover from the journal"),
    }
    Ok(())
}

fn store_options(args: &StoreArgs) -> EmbeddedOptions {
    let mut options = EmbeddedOptions {
        partition: partition_prefix_len,
        sync: args.sync != Some(Switch::Off),
        two_phase: true,
        ..Default::default()
    };
    // Limit lock memory to one eighth of the machine's memory. Uncommitted writes are held in memory as
    // locks, which really use about three times the size that is counted against this limit. Little else in
    // this process needs memory.
    if let Some(memory) = memory::machine_bytes() {
        options.max_lock_bytes = (memory / 8) as usize;
        options.max_transaction_lock_bytes = options.max_lock_bytes;
    }
    if let Some(ByteSize(bytes)) = args.cache_bytes {
        options.cache_bytes = bytes;
    }
    if let Some(ByteSize(bytes)) = args.reserve_bytes {
        options.reserve_disk_bytes = bytes;
    }
    if !options.sync {
        tracing::warn!("--sync=off: commits acknowledged just before a crash of the machine may be lost");
    }
    options
}
