//! Follows the commits that change the schema version or a counter. The binary log has no event for counters,
//! nor for some schema changes, such as those of sequences.

use std::time::Duration;

use ilmenite_backup::log_archive::Record;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{schema_version_key, stored_counters};
use ilmenite_error::{Error, Result};
use ilmenite_store::{ChangeBatch, ChangeFeed, ChangeFeedRequest, FeedEvent, Timestamp};
use tokio::time::Instant;

use crate::producer::Resources;

/// The numbers of changes after which a segment ends.
const MAX_SCHEMA_CHANGES: usize = 256;
const MAX_COUNTER_CHANGES: usize = 100_000;
const FEED_WAIT: Duration = Duration::from_millis(10);
/// The longest wait for a timestamp that the binary log has already reached.
const FEED_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct MetadataFeed {
    feed: Box<dyn ChangeFeed>,
    /// A batch that belongs to the next segment.
    pending: Option<ChangeBatch>,
}

/// The changes of one segment, in commit order.
pub(super) struct MetadataChanges {
    pub until: Timestamp,
    pub schema_changes: Vec<Timestamp>,
    pub counters: Vec<(Timestamp, Record)>,
}

impl MetadataFeed {
    pub(super) async fn open(resources: &Resources, after: Timestamp) -> Result<MetadataFeed> {
        let request = ChangeFeedRequest {
            ranges: vec![stored_counters::metadata_range()],
            after,
            excludes: |_| false,
            spill_dir: resources.spill_dir.clone(),
        };
        Ok(MetadataFeed {
            feed: resources.catalog.store().changes(request).await?,
            pending: None,
        })
    }

    /// Returns the next changes up to `until`, or up to an earlier commit if they are too many.
    pub(super) async fn read_until(&mut self, until: Timestamp) -> Result<MetadataChanges> {
        let mut found = MetadataChanges {
            until,
            schema_changes: Vec::new(),
            counters: Vec::new(),
        };
        let version_key = schema_version_key();
        while let Some(batch) = self.next_batch(until).await? {
            for change in batch.changes {
                if change.key == version_key {
                    found.schema_changes.push(batch.commit_ts);
                } else if let Some(value) = change.new.as_deref().and_then(stored_counters::value) {
                    found.counters.push((
                        batch.commit_ts,
                        Record::Counter {
                            key: change.key,
                            value,
                        },
                    ));
                }
            }
            let is_full = found.schema_changes.len() >= MAX_SCHEMA_CHANGES
                || found.counters.len() >= MAX_COUNTER_CHANGES;
            if is_full && batch.is_last {
                found.until = batch.commit_ts;
                break;
            }
        }
        Ok(found)
    }

    async fn next_batch(&mut self, until: Timestamp) -> Result<Option<ChangeBatch>> {
        let deadline = Instant::now() + FEED_TIMEOUT;
        while self.pending.is_none() {
            match self.feed.next(FEED_WAIT).await? {
                FeedEvent::Changes(batch) => self.pending = Some(batch),
                FeedEvent::Resolved(ts) if ts >= until => break,
                FeedEvent::Resolved(ts) if Instant::now() > deadline => {
                    let message = format!("the change feed of the schema has stalled at timestamp {ts}");
                    return Err(Error::other(ErrorClass::Transient, message));
                }
                FeedEvent::Resolved(_) => {}
            }
        }
        Ok(self.pending.take_if(|batch| batch.commit_ts <= until))
    }
}
