//! The server options and the state that all gRPC services share.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::{clock, rng};
use ilmenite_embedded::EmbeddedStore;
use ilmenite_embedded::twophase::TwoPhase;
use ilmenite_proto::metapb;
use ilmenite_store::{Error, KeyRange, Result};
use ilmenite_tls::PemFiles;

use crate::drain::Drain;
use crate::faults::Faults;
use crate::ids::ClusterIdAllocator;
use crate::import_files::PendingFiles;
use crate::lock_records::LockRecordModel;
use crate::regions::Regions;

const CLUSTER_ROW: &[u8] = b"cluster_id";
/// The TiKV version that the server reports. Clients use it to decide which behaviour to expect.
const VERSION: &str = "8.5.8";
/// A region is split when its size reaches this percentage of the target size.
const SPLIT_AT_PERCENT: u64 = 150;
/// The target number of tables and indexes in a region, however small they are. Estimating a region's size
/// visits each of them.
const PARTITIONS_PER_REGION: u64 = 256;

/// The configuration of a server.
#[derive(Debug, Clone)]
pub struct ServerOptions {
    /// The HOST:PORT address advertised to clients.
    pub address: String,
    /// The server's certificate and key, or `None` to disable TLS. If a CA is also given, clients must
    /// present a certificate signed by it.
    pub tls: Option<PemFiles>,
    /// Enables testing mode, which allows fault injection and enforces TiKV's assertions.
    pub testing: bool,
    /// The number of stores that the server simulates, from 1 to 3, all at the same address. Values above 1
    /// are only for tests.
    pub stores: u64,
    /// The target size of a region in bytes.
    pub region_bytes: u64,
    pub split_interval: Duration,
}

impl Default for ServerOptions {
    fn default() -> Self {
        ServerOptions {
            address: "127.0.0.1:2379".into(),
            tls: None,
            testing: false,
            stores: 1,
            region_bytes: 96 << 20,
            split_interval: Duration::from_secs(10),
        }
    }
}

pub(crate) struct Cluster {
    pub store: Arc<EmbeddedStore>,
    pub txns: TwoPhase,
    pub regions: Regions,
    pub ids: Arc<ClusterIdAllocator>,
    pub drain: Drain,
    pub faults: Faults,
    pub files: PendingFiles,
    pub lock_records: LockRecordModel,
    /// The first request on which a real TiKV would have panicked. It is set only in testing mode.
    pub failed_assertion: OnceLock<&'static str>,
    pub options: ServerOptions,
    pub cluster_id: u64,
    started: i64,
}

impl Cluster {
    /// Loads or initializes the cluster ID, the ID allocator and the regions. Performs blocking I/O.
    pub(crate) fn open(store: Arc<EmbeddedStore>, options: ServerOptions) -> Result<Self> {
        let txns = store.two_phase().ok_or_else(|| {
            Error::Bug("the embedded store was not opened with two-phase commit enabled".into())
        })?;
        let cluster_id = match store.server_rows(CLUSTER_ROW)?.first() {
            Some((_, row)) => {
                let bytes: [u8; 8] = row[..].try_into().map_err(|_| Error::Damaged {
                    path: "cluster_id".into(),
                    detail: format!("expected 8 bytes, found {}", row.len()),
                })?;
                u64::from_be_bytes(bytes)
            }
            None => {
                let id = u128::from_le_bytes(rng::bytes()) as u64 >> 1 | 1;
                let row = (CLUSTER_ROW.to_vec(), Some(id.to_be_bytes().to_vec()));
                store.put_server_rows(&[row])?;
                id
            }
        };
        let ids = Arc::new(ClusterIdAllocator::open(store.clone())?);
        // IDs 1 to 3 are reserved for stores.
        let stores: Vec<u64> = (1..=options.stores.clamp(1, 3)).collect();
        if ids.next(1)? <= 3 {
            ids.next(3)?;
        }
        let regions = Regions::open(store.clone(), ids.clone(), stores)?;
        Ok(Cluster {
            store,
            txns,
            regions,
            ids,
            drain: Drain::default(),
            faults: Faults::default(),
            failed_assertion: OnceLock::new(),
            files: PendingFiles::default(),
            lock_records: LockRecordModel::new(options.testing),
            options,
            cluster_id,
            started: clock::since_epoch().as_secs() as i64,
        })
    }

    /// Returns the metadata of one of the stores that this process simulates, or `None` for an unknown ID.
    pub(crate) fn describe(&self, store_id: u64) -> Option<metapb::Store> {
        if !self.regions.stores().contains(&store_id) {
            return None;
        }
        let label = |key: &str, value: String| metapb::StoreLabel {
            key: key.into(),
            value,
        };
        Some(metapb::Store {
            id: store_id,
            address: self.options.address.clone(),
            state: metapb::StoreState::Up.into(),
            labels: if self.regions.stores().len() > 1 {
                vec![label("pretended", format!("{store_id} of one process"))]
            } else {
                Vec::new()
            },
            version: VERSION.into(),
            peer_address: self.options.address.clone(),
            status_address: String::new(),
            // Clients use shared locks only if this field is set, because earlier releases lack both.
            git_hash: concat!("ilmenite-", env!("CARGO_PKG_VERSION")).into(),
            start_timestamp: self.started,
            last_heartbeat: clock::since_epoch().as_nanos() as i64,
            node_state: metapb::NodeState::Serving.into(),
        })
    }

    /// Returns the estimated numbers of bytes and entries in a range.
    pub(crate) fn size(&self, range: &KeyRange) -> Result<(u64, u64)> {
        let pieces = self.store.pieces(range, u64::MAX, u64::MAX)?;
        Ok(pieces.iter().fold((0, 0), |(bytes, entries), piece| {
            (bytes + piece.approximate_bytes, entries + piece.approximate_keys)
        }))
    }

    /// Splits the regions that have grown too large and returns the number of added regions. Performs
    /// blocking I/O.
    pub(crate) fn split_large(&self) -> Result<usize> {
        let before = self.regions.count();
        let target = self.options.region_bytes;
        for region in self.regions.scan(&KeyRange::default(), usize::MAX) {
            let mut pieces = self.store.pieces(&region.range, target, u64::MAX)?;
            for piece in &mut pieces {
                piece.approximate_bytes = piece.approximate_bytes.max(target / PARTITIONS_PER_REGION);
            }
            let total: u64 = pieces.iter().map(|p| p.approximate_bytes).sum();
            if total < target / 100 * SPLIT_AT_PERCENT {
                continue;
            }
            let parts = total.div_ceil(target).max(2);
            let each = total / parts;
            let mut cuts: Vec<Bytes> = Vec::new();
            let mut bytes = 0;
            for piece in pieces {
                if bytes >= each && piece.range.start > region.range.start {
                    cuts.push(piece.range.start);
                    bytes = 0;
                }
                bytes += piece.approximate_bytes;
            }
            if !cuts.is_empty() {
                tracing::info!(
                    region = region.id(),
                    cuts = cuts.len(),
                    total,
                    "splitting a large region"
                );
                self.regions.split(&cuts)?;
            }
        }
        Ok(self.regions.count() - before)
    }
}
