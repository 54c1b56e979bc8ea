//! The environment that all nodes share: the key-value store, the object store, the RNG, the clock, fault
//! rates and the event log.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::Notifier;
use ilmenite_catalog::{Catalog, TableRef};
use ilmenite_codec::HandleRef;
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_storage_testing::memory_store::MemoryStoreModel;
use ilmenite_store::Timestamp;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::bucket_state::BucketState;
use crate::data_model::DataModel;
use crate::heap::UnmeteredMutex;
use crate::link::Link;
use crate::log::Log;
use crate::network::Listeners;
use crate::oracle::Oracle;
use crate::store_state::{InjectedStoreBugs, LOCK_TTL, SchemaChange, SimStoreState, outline};

/// The maximum delay of a randomly delayed commit, in milliseconds.
const MAX_LATE_MS: u64 = 2500;

/// The per-request probability of each fault. If all are zero, requests never fail and only their latency is
/// random.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct SimFaultRates {
    /// The probability that a request is delayed, by up to `slow_max_ms`.
    pub slow: f64,
    pub slow_max_ms: u64,
    /// The probability that a request fails without taking effect.
    pub error: f64,
    /// The probability that a request takes effect but its reply is lost.
    pub lost_reply: f64,
    /// The probability that a commit never reaches the store, leaving the sender with an unknown outcome.
    pub lost_commit: f64,
    /// The probability that a commit reaches the store after its sender has timed out.
    pub late_commit: f64,
    /// The probability that only part of an ingest takes effect.
    pub partial_ingest: f64,
    pub object_slow: f64,
    pub object_error: f64,
    pub object_lost_reply: f64,
    pub object_truncated: f64,
}

pub struct World {
    pub log: Log,
    pub chance: Mutex<StdRng>,
    pub rates: Mutex<SimFaultRates>,
    pub broken: InjectedStoreBugs,
    pub core: UnmeteredMutex<SimStoreState>,
    /// The model that replaces the data and the subtasks of a very large build.
    pub model: OnceLock<DataModel>,
    pub oracle: Arc<Oracle>,
    /// The notifier that wakes lock waiters when locks are released.
    pub released: Notifier,
    pub objects: UnmeteredMutex<BucketState>,
    pub listeners: Mutex<Listeners>,
    /// The offset of the nodes' wall clocks, in milliseconds.
    pub wall_off_ms: Arc<Mutex<i64>>,
    /// The faults scheduled for specific commits, regardless of the fault rates.
    planned: Mutex<Vec<ScheduledCommitFault>>,
    /// The invariant violations found so far.
    violations: Mutex<Vec<String>>,
    catalogs: Mutex<Vec<ObservedNode>>,
}

/// A fault injected into a commit. In each case, the sender sees an unknown outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SimCommitFault {
    /// The commit takes effect, but its reply is lost.
    ReplyLost,
    /// The commit never reaches the store.
    Lost,
    /// The commit reaches the store after this delay, when the sender has already timed out.
    Late(Duration),
}

#[derive(Debug, Clone)]
struct ScheduledCommitFault {
    key_prefix: Vec<u8>,
    times: u32,
    mishap: SimCommitFault,
}

/// A node's catalog and link, used to check that no node falls two schema versions behind.
struct ObservedNode {
    node: usize,
    catalog: Weak<Catalog>,
    link: Arc<Link>,
}

impl World {
    pub fn new(seed: u64, broken: InjectedStoreBugs, log: Log) -> Arc<World> {
        Arc::new(World {
            log,
            chance: Mutex::new(StdRng::seed_from_u64(seed ^ 0x05ee_d0fc_4a05)),
            rates: Mutex::default(),
            broken,
            core: UnmeteredMutex::new(SimStoreState::new(seed)),
            model: OnceLock::new(),
            oracle: Arc::default(),
            released: Notifier::new(),
            objects: UnmeteredMutex::default(),
            listeners: Mutex::default(),
            wall_off_ms: Arc::default(),
            planned: Mutex::default(),
            violations: Mutex::default(),
            catalogs: Mutex::default(),
        })
    }

    pub fn draw(&self, probability: f64) -> bool {
        probability > 0.0 && self.chance.lock().random_bool(probability)
    }

    pub fn range(&self, range: std::ops::Range<u64>) -> u64 {
        self.chance.lock().random_range(range)
    }

    pub fn rates(&self) -> SimFaultRates {
        *self.rates.lock()
    }

    /// Draws the network latency of a request. With zero latency, the request still yields to other ready
    /// tasks.
    pub fn delay(&self, slow: f64) -> Duration {
        let slow_max_ms = self.rates.lock().slow_max_ms;
        let mut chance = self.chance.lock();
        let ms = if slow > 0.0 && chance.random_bool(slow) {
            chance.random_range(0..slow_max_ms.max(1))
        } else if chance.random_bool(0.15) {
            chance.random_range(1..4)
        } else {
            0
        };
        Duration::from_millis(ms)
    }

    pub async fn travel(&self, slow: f64) {
        let delay = self.delay(slow);
        if delay.is_zero() {
            tokio::task::yield_now().await;
        } else {
            tokio::time::sleep(delay).await;
        }
    }

    /// Calls `look` with the store's contents and a current timestamp, bypassing all nodes.
    pub fn with_memory<T>(&self, look: impl FnOnce(&MemoryStoreModel, Timestamp) -> T) -> T {
        let mut core = self.core.lock();
        let now = core.timestamp(self.log.now_ms());
        look(&core.memory, now)
    }

    /// Returns the current key-value pairs under a key prefix.
    pub fn pairs(&self, prefix: &[u8]) -> Vec<(Bytes, Bytes)> {
        self.with_memory(|memory, now| {
            let range = ilmenite_store::KeyRange::prefix(prefix);
            let options = ilmenite_store::ScanOptions {
                batch_bytes: usize::MAX,
                ..Default::default()
            };
            memory.scan(&range, now, options)
        })
    }

    /// Injects `mishap` into the next `times` commits that write a key with this prefix.
    pub fn plan_mishap(&self, key_prefix: &[u8], times: u32, mishap: SimCommitFault) {
        self.planned.lock().push(ScheduledCommitFault {
            key_prefix: key_prefix.to_vec(),
            times,
            mishap,
        });
    }

    /// Returns the scheduled or random fault for a commit that writes `keys`, if any.
    pub fn mishap<'a>(&self, mut keys: impl Iterator<Item = &'a Bytes>) -> Option<SimCommitFault> {
        let mut planned = self.planned.lock();
        if !planned.is_empty() {
            let concerned = keys.find_map(|key| {
                planned
                    .iter()
                    .position(|p| p.times > 0 && key.starts_with(&p.key_prefix))
            });
            if let Some(at) = concerned {
                planned[at].times -= 1;
                return Some(planned[at].mishap);
            }
        }
        drop(planned);
        let rates = self.rates();
        if self.draw(rates.lost_commit) {
            Some(SimCommitFault::Lost)
        } else if self.draw(rates.late_commit) {
            Some(SimCommitFault::Late(Duration::from_millis(
                self.range(1..MAX_LATE_MS),
            )))
        } else if self.draw(rates.lost_reply) {
            Some(SimCommitFault::ReplyLost)
        } else {
            None
        }
    }

    pub fn violation(&self, text: String) {
        self.log.note(|| format!("VIOLATION: {text}"));
        self.violations.lock().push(text);
    }

    pub fn violations(&self) -> Vec<String> {
        self.violations.lock().clone()
    }

    pub fn add_catalog(&self, node: usize, catalog: &Arc<Catalog>, link: &Arc<Link>) {
        self.catalogs.lock().push(ObservedNode {
            node,
            catalog: Arc::downgrade(catalog),
            link: link.clone(),
        });
    }

    /// Records the table definitions that a transaction uses. When it commits, each of them must be its
    /// table's newest or second newest definition.
    pub fn expect_versions(&self, start_ts: Timestamp, tables: &[TableRef]) {
        let mut core = self.core.lock();
        core.pinned.insert(start_ts, tables.to_vec());
    }

    /// Checks, after a table's definition changes, that every live node has either the new or the previous
    /// version.
    pub fn check_views(&self, change: &SchemaChange) {
        for member in self.catalogs.lock().iter() {
            let Some(catalog) = member.catalog.upgrade() else {
                continue;
            };
            // A node whose lease has expired cannot commit, so its schema version does not matter.
            if member.link.is_dead() || catalog.lease_end() < change.commit_ts {
                continue;
            }
            let view = catalog.view();
            let held = view.table_by_id(change.table_id);
            if held.is_some_and(|table| table.is_unreadable()) {
                // A node does not write to a table whose definition it cannot read.
                continue;
            }
            if !change.allows(held.map(|t| &**t)) {
                self.violation(format!(
                    "TWO VERSIONS APART: at {}, table {} changed to {} while n{} still uses {}",
                    change.commit_ts,
                    change.table_id,
                    change.now.as_ref().map_or("nothing".into(), outline),
                    member.node,
                    held.map_or("nothing".into(), |t| outline(t)),
                ));
            }
        }
    }

    /// Marks the rows of dropped or truncated partitions as deleted in the model of expected rows. No
    /// transaction uses the table during such a change. Repartitioning is skipped because it copies the rows
    /// to the new partitions.
    pub fn forget_rows(&self, change: &SchemaChange) {
        let (Some(before), Some(now)) = (&change.before, &change.now) else {
            return;
        };
        let number = before.name.lower.strip_prefix('t').and_then(|n| n.parse().ok());
        let Some(number) = number.filter(|_| before.repartition_target.is_none()) else {
            return;
        };
        for partition in before.ids_not_in(now) {
            for (key, _) in self.pairs(&record_range(partition).0) {
                if let Ok(HandleRef::Int(id)) = decode_record_handle(&key) {
                    self.oracle.acknowledged(&BTreeMap::from([((number, id), None)]));
                }
            }
        }
    }

    /// Ends all of a killed node's transactions after the lock TTL.
    pub fn abandon_all(self: &Arc<Self>, node: usize) {
        let world = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(LOCK_TTL).await;
            let mut core = world.core.lock();
            let of_node = core.txns.iter().filter(|(_, txn)| txn.node == node);
            let starts: Vec<Timestamp> = of_node.map(|(start, _)| *start).collect();
            for start in starts {
                core.end(start);
            }
            drop(core);
            world.released.notify();
        });
    }
}
