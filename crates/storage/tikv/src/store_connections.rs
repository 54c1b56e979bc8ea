//! Caches the connections to each TiKV store and tracks which stores are unreachable.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::Either;
use ilmenite_base::background;
use ilmenite_proto::cdcpb::change_data_client::ChangeDataClient;
use ilmenite_proto::debugpb::debug_client::DebugClient;
use ilmenite_proto::import_sstpb::import_sst_client::ImportSstClient;
use ilmenite_proto::metapb::{Store, StoreState};
use ilmenite_proto::tikvpb::tikv_client::TikvClient;
use ilmenite_store::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::channel::{Dialer, MAX_MESSAGE_BYTES};
use crate::command_stream::CommandStream;
use crate::options::TikvOptions;
use crate::pd::Pd;
use crate::request::{RegionRequest, RequestClass};
use crate::transport::Channel;

const INGESTS_PER_STORE: usize = 4;

/// The address of one store and the connections to it.
pub(crate) struct StoreConnection {
    pub id: u64,
    pub address: String,
    channels: Vec<Channel>,
    /// The connection for SST import, which a store may serve at a different address.
    import: Channel,
    /// A separate connection for the bulk data of background work, so that statements do not queue behind it.
    background: Channel,
    background_import: Channel,
    next: AtomicUsize,
    /// A separate connection for lock waits, because a store limits the concurrent calls on each connection.
    waits: Channel,
    /// The streams for small requests, and for those that may wait. They are absent if requests are not batched.
    streams: Option<[CommandStream; 2]>,
    /// The limits on the concurrent requests to the store, for backpressure.
    finishing_slots: Semaphore,
    ingest_slots: Semaphore,
    other_slots: Semaphore,
}

impl StoreConnection {
    fn new(store: &Store, dialer: &Dialer, options: &TikvOptions) -> Result<Self> {
        let channels = (0..options.channels_per_store.max(1))
            .map(|_| dialer.connect_lazy(&store.address))
            .collect::<Result<Vec<_>>>()?;
        let import = match store.peer_address.is_empty() {
            true => &store.address,
            false => &store.peer_address,
        };
        let waits = dialer.connect_lazy(&store.address)?;
        let stream = |channel: &Channel| CommandStream::new(channel.clone(), dialer.runtime());
        Ok(StoreConnection {
            streams: options
                .batches_requests
                .then(|| [stream(&channels[0]), stream(&waits)]),
            id: store.id,
            address: store.address.clone(),
            channels,
            import: dialer.connect_lazy(import)?,
            background: dialer.connect_background(&store.address)?,
            background_import: dialer.connect_background(import)?,
            next: AtomicUsize::new(0),
            waits,
            finishing_slots: Semaphore::new(options.requests_per_store.max(1)),
            ingest_slots: Semaphore::new(INGESTS_PER_STORE),
            other_slots: Semaphore::new(options.requests_per_store.max(1)),
        })
    }

    /// Waits until a request may be sent. A lock wait needs no slot, because it puts no load on the store.
    pub(crate) async fn slot(&self, class: RequestClass) -> Option<SemaphorePermit<'_>> {
        match class {
            RequestClass::Waiting => None,
            RequestClass::Finishing => self.finishing_slots.acquire().await.ok(),
            RequestClass::Ingest => self.ingest_slots.acquire().await.ok(),
            RequestClass::Other => self.other_slots.acquire().await.ok(),
        }
    }

    fn channel(&self) -> Channel {
        let i = self.next.fetch_add(1, Ordering::Relaxed) % self.channels.len();
        self.channels[i].clone()
    }

    /// Sends a request once. The caller must stop waiting after `timeout`.
    ///
    /// The request uses the separate connection for background work if it belongs to an index build (`is_of_build`)
    /// and the caller is a background thread, because no statement then waits for the response. Lock and commit
    /// requests never set `is_of_build`.
    pub(crate) async fn call<Q: RegionRequest>(
        &self,
        request: Q,
        is_of_build: bool,
        timeout: Duration,
    ) -> std::result::Result<Q::Response, Status> {
        let is_background = is_of_build && background::is_background_thread();
        let waits = request.class() == RequestClass::Waiting;
        let request = match self.streams.as_ref().filter(|_| !is_background) {
            None => request,
            Some(streams) => match request.into_command() {
                Either::Right(request) => request,
                Either::Left(command) => {
                    let reply = streams[usize::from(waits)].call(command).await?;
                    let mismatch =
                        || Status::internal(format!("the reply to {} is of another kind", Q::NAME));
                    return reply.and_then(Q::response_of).ok_or_else(mismatch);
                }
            },
        };
        let channel = match is_background {
            true => self.background.clone(),
            false if waits => self.waits.clone(),
            false => self.channel(),
        };
        let mut request = Request::new(request);
        request.set_timeout(timeout);
        Box::pin(Q::call(tikv_client(channel), request))
            .await
            .map(Response::into_inner)
    }

    pub(crate) fn tikv(&self) -> TikvClient<Channel> {
        tikv_client(self.channel())
    }

    pub(crate) fn debug(&self) -> DebugClient<Channel> {
        DebugClient::new(self.channel())
    }

    pub(crate) fn import(&self) -> ImportSstClient<Channel> {
        let channel = match background::is_background_thread() {
            true => &self.background_import,
            false => &self.import,
        };
        ImportSstClient::new(channel.clone())
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
    }
}

fn tikv_client(channel: Channel) -> TikvClient<Channel> {
    TikvClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// Returns whether the store is a TiKV row store that has not been removed. Ilmenite does not use TiFlash
/// stores.
pub(crate) fn is_row_store(store: &Store) -> bool {
    let tiflash =
        |l: &ilmenite_proto::metapb::StoreLabel| l.key == "engine" && l.value.starts_with("tiflash");
    store.state() != StoreState::Tombstone && !store.labels.iter().any(tiflash)
}

/// The connections to the stores used so far, by store ID.
pub(crate) struct StoreConnections {
    pd: Arc<Pd>,
    dialer: Dialer,
    options: Arc<TikvOptions>,
    links: Mutex<HashMap<u64, Arc<StoreConnection>>>,
    /// The stores that did not respond to SST writes, with the times of their first and latest failure.
    missing: Mutex<HashMap<u64, (Instant, Instant)>>,
}

impl StoreConnections {
    pub(crate) fn new(pd: Arc<Pd>, dialer: Dialer, options: Arc<TikvOptions>) -> Self {
        StoreConnections {
            pd,
            dialer,
            options,
            links: Mutex::default(),
            missing: Mutex::default(),
        }
    }

    pub(crate) async fn get(&self, store_id: u64) -> Result<Arc<StoreConnection>> {
        if let Some(link) = self.links.lock().get(&store_id) {
            return Ok(link.clone());
        }
        let store = self.pd.store(store_id).await?;
        if store.state() == StoreState::Tombstone {
            return Err(Error::Unavailable(format!(
                "store {store_id} was removed from the cluster"
            )));
        }
        let link = Arc::new(StoreConnection::new(&store, &self.dialer, &self.options)?);
        Ok(self
            .links
            .lock()
            .entry(store_id)
            .or_insert_with(|| link.clone())
            .clone())
    }

    /// Returns a change feed client with a connection of its own, because a stream that is not being read
    /// uses up its connection's flow control window.
    pub(crate) async fn change_feed(&self, store_id: u64) -> Result<ChangeDataClient<Channel>> {
        let channel = self.dialer.connect_lazy(&self.get(store_id).await?.address)?;
        Ok(ChangeDataClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES))
    }

    /// Records that the store did not respond, and returns whether it has been failing for at least
    /// `store_timeout`. Also drops its connections, because it may come back at a different address.
    pub(crate) fn missed(&self, store_id: u64) -> bool {
        self.forget(store_id);
        let now = Instant::now();
        let mut missing = self.missing.lock();
        let (since, last) = missing.entry(store_id).or_insert((now, now));
        *last = now;
        now - *since >= self.options.store_timeout
    }

    pub(crate) fn answered(&self, store_id: u64) {
        self.missing.lock().remove(&store_id);
    }

    /// Returns one of `stores` that is considered down because it has been failing for at least
    /// `store_timeout`. A store no longer counts as down once its latest failure is older than
    /// `store_timeout`, so that it is tried again.
    pub(crate) fn absent(&self, stores: impl Iterator<Item = u64>) -> Option<u64> {
        let missing = self.missing.lock();
        let patience = self.options.store_timeout;
        let is_away = |store: &u64| {
            let known = missing.get(store);
            known.is_some_and(|(since, last)| since.elapsed() >= patience && last.elapsed() < patience)
        };
        let mut stores = stores;
        stores.find(is_away)
    }

    /// Drops the store's connections, so that the next request fetches its address from PD again.
    pub(crate) fn forget(&self, store_id: u64) {
        self.links.lock().remove(&store_id);
    }
}
