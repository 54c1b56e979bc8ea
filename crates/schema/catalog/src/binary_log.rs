//! Records whether the cluster keeps a binary log. The record is part of the schema, so every node knows it
//! without a request, and a schema change is ordered against the start and the end of the log.

use ilmenite_base::json_codec;
use ilmenite_store::Timestamp;
use serde::{Deserialize, Serialize};

use crate::ReverseStream;

/// The id of the GC hold at the binary log's checkpoint. It also delays the deletion of dropped key ranges.
pub const BINARY_LOG_HOLD: &str = "binlog";
/// The id of the same kind of hold at the checkpoint of the binary log's archive.
pub const LOG_ARCHIVE_HOLD: &str = "binlog-archive";

/// The identity of the cluster's binary log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinaryLogInfo {
    /// The UUID in the log's GTIDs, in lower case and with hyphens.
    pub server_uuid: String,
    pub server_id: u32,
    /// The log contains the commits after this timestamp. A log that is reset or restarted gets a later one.
    pub since: Timestamp,
    /// The old server that reads the log after a migration's cut-over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverse_stream: Option<Box<ReverseStream>>,
}

json_codec!(BinaryLogInfo);
