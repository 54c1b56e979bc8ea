//! Tells garbage collection how long this node needs old versions.
//!
//! An autocommit read registers no snapshot with the store, because that would slow every query down. Garbage
//! collection instead asks for the age of the oldest running statement, whose timestamps are all younger.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_store::GcRetention;
use ilmenite_vars::{Globals, parse_duration};

use crate::registry::Registry;

/// The minimum retention. It covers the time between taking a timestamp and using or registering it.
const GRACE: Duration = Duration::from_secs(10);
/// The age up to which a statement delays garbage collection, which is the same as for a transaction.
const MAX_STATEMENT_AGE: Duration = Duration::from_secs(3600);
/// The life time that applies if an older release has stored a malformed value.
const DEFAULT_LIFE_TIME: Duration = Duration::from_secs(600);

pub(crate) fn callback(globals: Arc<Globals>, registry: &Arc<Registry>) -> GcRetention {
    // The reference is weak, because the store owns the callback and sessions refer to the store.
    let registry = Arc::downgrade(registry);
    Arc::new(move || {
        let life_time = parse_duration(&globals.get("tidb_gc_life_time")).unwrap_or(DEFAULT_LIFE_TIME);
        let sessions = registry
            .upgrade()
            .map(|registry| registry.all())
            .unwrap_or_default();
        // A binary log dump runs indefinitely, and takes a new timestamp for each read.
        let readers = sessions.iter().filter(|session| session.dump.active().is_none());
        let ages = readers.filter_map(|session| Some(session.statement()?.began().elapsed()));
        let oldest = ages.filter(|age| *age <= MAX_STATEMENT_AGE).max();
        life_time.max(oldest.unwrap_or_default() + GRACE)
    })
}
