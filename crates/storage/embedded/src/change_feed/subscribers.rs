//! The bounded queues through which the committer passes the keys of commits to change feeds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use ilmenite_store::{ChangeFeedRequest, KvBatch, Timestamp};

/// The size at which a queue is discarded, so that its feed must read the stored versions instead.
const QUEUE_BYTES: usize = if cfg!(test) { 16 << 10 } else { 16 << 20 };
/// The approximate memory overhead of a queued commit.
const COMMIT_BYTES: usize = 128;

/// The keys that one write request has committed. A two-phase transaction can have many such requests.
pub struct CommittedKeys {
    /// The start timestamp of a two-phase or one-phase transaction, and otherwise zero.
    pub start_ts: Timestamp,
    pub commit_ts: Timestamp,
    /// Whether the keys were prewritten by an earlier request.
    pub is_two_phase: bool,
    /// The keys, with empty values.
    pub keys: KvBatch,
}

/// The commits that were applied since a queue was last emptied.
#[derive(Default)]
pub struct QueuedCommits {
    pub commits: Vec<CommittedKeys>,
    /// Whether commits are missing from `commits`.
    pub is_incomplete: bool,
    /// Whether a crash could take back one of the commits until the journal is synced.
    pub needs_sync: bool,
    bytes: usize,
}

pub(crate) struct Subscriber {
    /// The keys to queue. `None` means all keys.
    filter: Option<ChangeFeedRequest>,
    pub queue: Mutex<QueuedCommits>,
    /// Whether the batch in progress has changed the queue.
    is_touched: AtomicBool,
    pub changed: Notify,
}

#[derive(Default)]
pub(crate) struct Subscribers {
    /// Whether `all` has members, so that commits take no lock when there is no feed.
    has_any: AtomicBool,
    all: Mutex<Vec<Arc<Subscriber>>>,
}

impl Subscriber {
    fn discard(&self, queue: &mut QueuedCommits) {
        *queue = QueuedCommits {
            is_incomplete: true,
            needs_sync: true,
            ..QueuedCommits::default()
        };
        self.is_touched.store(true, Ordering::SeqCst);
    }
}

impl Subscribers {
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::SeqCst)
    }

    pub(crate) fn add(&self, filter: Option<ChangeFeedRequest>) -> Arc<Subscriber> {
        let subscriber = Arc::new(Subscriber {
            filter,
            queue: Mutex::default(),
            is_touched: AtomicBool::new(false),
            changed: Notify::new(),
        });
        let mut all = self.all.lock();
        all.push(subscriber.clone());
        self.has_any.store(true, Ordering::SeqCst);
        subscriber
    }

    pub(crate) fn remove(&self, subscriber: &Arc<Subscriber>) {
        let mut all = self.all.lock();
        all.retain(|other| !Arc::ptr_eq(other, subscriber));
        self.has_any.store(!all.is_empty(), Ordering::SeqCst);
    }

    /// Queues the keys of a request that was applied. `commit` describes the request and has no keys.
    pub(crate) fn queue<'k>(
        &self,
        commit: &CommittedKeys,
        keys: impl Iterator<Item = &'k [u8]> + Clone,
        is_durable: bool,
    ) {
        for subscriber in self.all.lock().iter() {
            let filter = subscriber.filter.as_ref();
            let mut wanted = KvBatch::new();
            for key in keys
                .clone()
                .filter(|key| filter.is_none_or(|filter| filter.covers(key)))
            {
                wanted.push(key, &[]);
            }
            if wanted.is_empty() {
                continue;
            }
            let mut queue = subscriber.queue.lock();
            queue.bytes += wanted.capacity_bytes() + COMMIT_BYTES;
            if queue.is_incomplete || queue.bytes > QUEUE_BYTES {
                subscriber.discard(&mut queue);
                continue;
            }
            queue.needs_sync |= !is_durable;
            queue.commits.push(CommittedKeys {
                keys: wanted,
                ..*commit
            });
            subscriber.is_touched.store(true, Ordering::SeqCst);
        }
    }

    /// Tells all subscribers that there may be a commit whose keys are unknown.
    pub(crate) fn mark_incomplete(&self) {
        for subscriber in self.all.lock().iter() {
            subscriber.discard(&mut subscriber.queue.lock());
        }
    }

    /// Wakes the subscribers whose queues have changed, or all of them if `everybody` is set. The commits
    /// must be visible, and their locks released.
    pub(crate) fn wake(&self, everybody: bool) {
        if !self.has_any() {
            return;
        }
        for subscriber in self.all.lock().iter() {
            if subscriber.is_touched.swap(false, Ordering::SeqCst) || everybody {
                subscriber.changed.notify_one();
            }
        }
    }
}
