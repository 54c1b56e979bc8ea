//! Implements the GTID functions and variables on top of the binary log and the replication channel.
//!
//! With the log on, `gtid_executed` and `gtid_purged` describe only this cluster's log. Replicated rows are
//! logged under new GTIDs, so a reader could never receive the source's. With the log off, both variables
//! report the GTIDs that the replica has applied, as in a MySQL replica without a log.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ilmenite_binlog::GtidSet;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Gtids, LockWait};
use ilmenite_replica::Channel;
use ilmenite_session::NodeServices;
use ilmenite_source::BinaryLog;

/// The shortest and the longest interval at which WAIT_FOR_EXECUTED_GTID_SET reads the positions.
const FIRST_POLL: Duration = Duration::from_millis(2);
const LONGEST_POLL: Duration = Duration::from_millis(100);

/// The number of characters of a malformed set that an error quotes.
const QUOTED_CHARS: usize = 200;

struct NodeGtids(Weak<NodeServices>);

/// Makes the GTID functions and variables available to the node's sessions.
pub(crate) fn install(engine: &Arc<NodeServices>) {
    engine
        .gtids
        .get_or_init(|| Arc::new(NodeGtids(Arc::downgrade(engine))));
}

fn parse(text: &str) -> Result<GtidSet> {
    let quoted = || text.chars().take(QUOTED_CHARS).collect::<String>();
    text.parse().map_err(|_| Error::malformed_gtid_set(quoted()))
}

async fn applied(engine: &Arc<NodeServices>) -> Result<GtidSet> {
    Ok(Channel::new(engine).applied().await?.gtids)
}

async fn has_executed(engine: &Arc<NodeServices>, wanted: &GtidSet) -> Result<bool> {
    let missing = wanted.subtract(&applied(engine).await?);
    Ok(match BinaryLog::of(&engine.catalog) {
        Some(log) => missing.is_subset(&log.end().await?.executed),
        None => missing.is_empty(),
    })
}

impl NodeGtids {
    fn engine(&self) -> Result<Arc<NodeServices>> {
        self.0.upgrade().ok_or_else(Error::server_shutdown)
    }
}

impl Gtids for NodeGtids {
    fn is_subset(&self, part: &str, whole: &str) -> Result<bool> {
        Ok(parse(part)?.is_subset(&parse(whole)?))
    }

    fn subtract(&self, whole: &str, part: &str) -> Result<String> {
        Ok(parse(whole)?.subtract(&parse(part)?).to_string())
    }

    fn wait_for(&self, set: &str, timeout: Duration) -> Result<LockWait<bool>> {
        let (wanted, engine) = (parse(set)?, self.engine()?);
        Ok(Box::pin(async move {
            let (began, mut pause) = (tokio::time::Instant::now(), FIRST_POLL);
            while !has_executed(&engine, &wanted).await? {
                let Some(remaining) = timeout
                    .checked_sub(began.elapsed())
                    .filter(|left| !left.is_zero())
                else {
                    return Ok(false);
                };
                tokio::time::sleep(pause.min(remaining)).await;
                pause = (pause * 2).min(LONGEST_POLL);
            }
            Ok(true)
        }))
    }

    fn executed(&self) -> LockWait<String> {
        let engine = self.engine();
        Box::pin(async move {
            let engine = engine?;
            Ok(match BinaryLog::of(&engine.catalog) {
                Some(log) => log.current().await?.executed.to_string(),
                None => applied(&engine).await?.to_string(),
            })
        })
    }

    fn purged(&self) -> LockWait<String> {
        let engine = self.engine();
        Box::pin(async move {
            let engine = engine?;
            Ok(match BinaryLog::of(&engine.catalog) {
                Some(log) => log.purged().await?.to_string(),
                None => applied(&engine).await?.to_string(),
            })
        })
    }
}
