//! Defines MariaDB's GTIDs and the replication position that they form.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::error::{Error, Result};
use crate::gtid::serialize_as_text;

serialize_as_text!(MariaGtid, MariaPosition);

/// The identifier of a MariaDB transaction. Its text is `domain-server_id-sequence`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct MariaGtid {
    pub domain: u32,
    pub server_id: u32,
    pub sequence: u64,
}

impl fmt::Display for MariaGtid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.domain, self.server_id, self.sequence)
    }
}

impl FromStr for MariaGtid {
    type Err = Error;

    fn from_str(text: &str) -> Result<MariaGtid> {
        let parse = || {
            let mut parts = text.trim().splitn(3, '-');
            Some(MariaGtid {
                domain: parts.next()?.parse().ok()?,
                server_id: parts.next()?.parse().ok()?,
                sequence: parts.next()?.parse().ok()?,
            })
        };
        parse().ok_or_else(|| Error::syntax("MariaDB GTID", text))
    }
}

/// The last GTID of each replication domain. All servers that write to a domain share its sequence.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MariaPosition(BTreeMap<u32, MariaGtid>);

impl MariaPosition {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Makes `gtid` the last GTID of its domain.
    pub fn insert(&mut self, gtid: MariaGtid) {
        self.0.insert(gtid.domain, gtid);
    }

    pub fn contains(&self, gtid: &MariaGtid) -> bool {
        self.0
            .get(&gtid.domain)
            .is_some_and(|last| last.sequence >= gtid.sequence)
    }

    /// Returns whether `other` has reached this position in every domain.
    pub fn is_subset(&self, other: &MariaPosition) -> bool {
        self.0.values().all(|gtid| other.contains(gtid))
    }

    pub fn iter(&self) -> impl Iterator<Item = MariaGtid> {
        self.0.values().copied()
    }
}

impl fmt::Display for MariaPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gtids: Vec<String> = self.iter().map(|gtid| gtid.to_string()).collect();
        f.write_str(&gtids.join(","))
    }
}

impl FromStr for MariaPosition {
    type Err = Error;

    /// Parses a list of GTIDs. `@@gtid_binlog_state` lists a domain once for each server, so the highest
    /// sequence number of a domain is kept.
    fn from_str(text: &str) -> Result<MariaPosition> {
        let mut position = MariaPosition::default();
        for part in text.split(',').filter(|part| !part.trim().is_empty()) {
            let gtid = part.parse()?;
            if !position.contains(&gtid) {
                position.insert(gtid);
            }
        }
        Ok(position)
    }
}
