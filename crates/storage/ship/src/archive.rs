//! Reads and writes the objects of the log archive.
//!
//! ```text
//! log/GROUP/NUMBER        a segment; GROUP is NUMBER / 4096, so two short listings find the last one
//! base/NUMBER-ID/PART     records of a base backup; later records are in the segments from NUMBER on
//! base/NUMBER-ID/manifest written last, deleted first
//! pins/ID                 marks a restore in progress
//! reports/difference      the position at which a standby last differed from the leader
//! standbys/ID             the latest report of a standby
//!
//! object := "ilmenite log FORMAT CHECKSUM\n"  JSON "\n"  zstd-compressed records
//! ```
//!
//! Numbers are hexadecimal. The checksum is the xxh3_64 of the object's path and of everything after the
//! first line.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use ilmenite_base::{ErrorClass, RetryPolicy, rng};
use ilmenite_embedded::{LogPosition, ReplicaCondition};
use ilmenite_objstore::{Error as StorageError, ObjectStorage, StorageErrorKind};
use ilmenite_store::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::blocking;
use crate::error::{Error, Result};
use crate::settings::ShipSettings;

/// The format of new objects. Format 2 adds the outcomes of ingests, and checksums, to the records.
const FORMAT: u32 = 2;
const SEGMENTS: &str = "log";
const DIFFERENCE: &str = "reports/difference";
pub(crate) const GROUP_SEGMENTS: u64 = 4096;
/// The size limit of an archive object. It exceeds the size of the largest transaction.
const MAX_OBJECT_BYTES: u64 = 1 << 30;
const ZSTD_LEVEL: i32 = 1;
/// The retry policy for probing the object store at startup. It tolerates a few failed requests without
/// making the server hang.
const PROBING: RetryPolicy = RetryPolicy {
    max_attempts: 8,
    max_elapsed: Duration::from_secs(15),
    base_delay: Duration::from_millis(100),
    max_delay: Duration::from_secs(2),
};
/// The number of times that the probe races conditional writes, the writes in each race, and their size. The
/// size makes the uploads last long enough to overlap.
const RACES: u32 = 4;
const RACING_WRITES: u8 = 6;
const RACING_BYTES: usize = 64 << 10;

/// The header of a log segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub number: u64,
    pub epoch: u64,
    /// The id of the data directory that wrote the segment.
    pub writer: String,
    /// The log position at which the segment's records start. It equals the end position `to` if the segment
    /// is empty.
    pub from: LogPosition,
    pub to: LogPosition,
    /// All commits up to this timestamp are in this segment or an earlier one.
    pub until: Timestamp,
    /// See `ShippedLog::batches_end`. `None` means the end of this segment.
    #[serde(default)]
    pub batches_end: Option<u64>,
    /// How long the writer may serve requests after it started writing this segment. `None` means
    /// indefinitely.
    pub lease_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<Handover>,
    /// The leader's settings. Releases before 0.4.0 omit them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<ShipSettings>,
}

/// The step of a switchover that a segment belongs to. A release that does not know the field waits for the lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Handover {
    /// The leader is about to switch over, so standbys poll and report frequently.
    Announced,
    /// The leader has stopped, and this is its last segment.
    Released {
        /// The id of the data directory that may take over immediately.
        successor: String,
        /// The result of `KeyTransfer::export`.
        keys: Option<String>,
    },
    /// The successor has the keys, and takes over with this segment.
    Accepted,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub name: String,
    pub position: LogPosition,
    /// An upper bound on the commit timestamps in the base backup.
    pub ts: Timestamp,
    /// The first segment that may contain records newer than the base backup.
    pub first_segment: u64,
    pub parts: u64,
    /// The uncompressed size of the base backup's records.
    pub bytes: u64,
    /// Whether the log after this base backup records the outcomes of ingests, which format 1 does not.
    #[serde(default)]
    pub has_ingest_outcomes: bool,
}

impl Manifest {
    /// Returns whether loading this base backup improves the condition of a replica.
    pub(crate) fn repairs(&self, condition: ReplicaCondition) -> bool {
        match condition {
            ReplicaCondition::Sound => false,
            ReplicaCondition::Suspect => self.has_ingest_outcomes,
            ReplicaCondition::DiffersAt(at) => {
                self.position.timeline != at.timeline || self.position.has_reached(at)
            }
        }
    }

    /// Returns the key that orders base backups from the oldest to the newest.
    pub(crate) fn order(&self) -> (u64, Timestamp) {
        (self.first_segment, self.ts)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Pin {
    pub since: Timestamp,
    /// The time of the last renewal, in milliseconds on the restoring process's wall clock.
    pub renewed_ms: u64,
}

#[derive(Clone)]
pub(crate) struct Archive {
    pub storage: ObjectStorage,
    /// A token that is never cancelled. Requests are cancelled by dropping their futures.
    never: CancellationToken,
}

pub(crate) fn segment_path(number: u64) -> String {
    format!("{SEGMENTS}/{:08x}/{number:016x}", number / GROUP_SEGMENTS)
}

fn part_path(base: &str, part: u64) -> String {
    format!("base/{base}/{part:08x}")
}

pub(crate) fn new_base_name(first_segment: u64) -> String {
    format!("{first_segment:016x}-{}", rng::hex_id())
}

fn first_line(format: u32, path: &str, rest: &[u8]) -> String {
    let checksum = xxh3_64_with_seed(rest, xxh3_64(path.as_bytes()));
    format!("ilmenite log {format} {checksum:016x}")
}

fn encode(path: &str, head: &impl Serialize, records: &[u8]) -> Result<Bytes> {
    let bug = |error: &dyn std::fmt::Display| ilmenite_store::Error::Bug(format!("'{path}': {error}"));
    let mut rest = serde_json::to_vec(head).map_err(|e| bug(&e))?;
    rest.push(b'\n');
    rest.extend(zstd::bulk::compress(records, ZSTD_LEVEL).map_err(|e| bug(&e))?);
    Ok([first_line(FORMAT, path, &rest).as_bytes(), b"\n", &rest]
        .concat()
        .into())
}

/// Verifies an object's checksum, and returns its header and its compressed records.
fn decode<T: DeserializeOwned>(path: &str, mut object: Bytes) -> std::result::Result<(T, Bytes), String> {
    let take_line = |object: &mut Bytes| {
        let end = object.iter().position(|byte| *byte == b'\n');
        end.map(|end| object.split_to(end + 1).slice(..end))
            .ok_or("the log archive header is missing")
    };
    let line = take_line(&mut object)?;
    let Some(format) =
        (1..=FORMAT).find(|format| line.starts_with(format!("ilmenite log {format} ").as_bytes()))
    else {
        return Err(
            "the object is not part of a log archive, was written by a newer Ilmenite version, or is \
             encrypted"
                .into(),
        );
    };
    if line != first_line(format, path, &object) {
        return Err("checksum mismatch".into());
    }
    let head = serde_json::from_slice(&take_line(&mut object)?);
    Ok((head.map_err(|error| error.to_string())?, object))
}

/// Decompresses the records of an object. This call blocks.
pub(crate) fn unpack(packed: &[u8]) -> Result<Vec<u8>> {
    zstd::decode_all(packed).map_err(|error| Error::Hole(format!("cannot decompress log records: {error}")))
}

/// Converts the error for a missing object to `None`.
fn found<T>(read: std::result::Result<T, StorageError>) -> Result<Option<T>> {
    match read {
        Err(StorageError::Storage {
            kind: StorageErrorKind::NotFound,
            ..
        }) => Ok(None),
        read => Ok(Some(read?)),
    }
}

impl Archive {
    pub(crate) fn new(storage: &ObjectStorage) -> Archive {
        Archive {
            storage: storage.clone(),
            never: CancellationToken::new(),
        }
    }

    pub(crate) fn place(&self) -> &str {
        self.storage.redacted_uri()
    }

    /// Checks that the object store supports all required operations, including conditional puts that refuse
    /// to overwrite an object, even one that is uploaded concurrently.
    pub(crate) async fn probe(&self) -> Result<()> {
        let mut attempts = PROBING.begin();
        loop {
            match self.probe_once().await {
                Err(error) if error.class() == ErrorClass::Transient && attempts.wait_for_retry().await => {}
                probed => return probed,
            }
        }
    }

    async fn probe_once(&self) -> Result<()> {
        self.storage.probe(&self.never).await?;
        let directory = format!("probe-{}", rng::hex_id());
        let defect = self.conditional_write_defect(&directory).await;
        let deleted = self.storage.delete_prefix(&directory, &self.never).await;
        match defect? {
            None => Ok(deleted.map(drop)?),
            Some(defect) => Err(Error::Refused(format!(
                "cannot archive the log at {}: the object store {defect} (If-None-Match), so two stores could \
                 write to the same log",
                self.place()
            ))),
        }
    }

    /// Tests conditional puts under `directory`, and describes their defect if they have one.
    async fn conditional_write_defect(&self, directory: &str) -> Result<Option<&'static str>> {
        let path = format!("{directory}/sequential");
        let create = |text: &'static str| self.storage.create(&path, text.into(), &self.never);
        if !create("first").await? || create("second").await? {
            return Ok(Some("ignores conditional writes"));
        }
        // Some stores evaluate the condition only before the upload.
        for race in 0..RACES {
            let path = format!("{directory}/race-{race}");
            let create = |byte| {
                self.storage
                    .create(&path, vec![byte; RACING_BYTES].into(), &self.never)
            };
            let created = try_join_all((0..RACING_WRITES).map(create)).await?;
            if created.into_iter().filter(|is_created| *is_created).count() != 1 {
                return Ok(Some("does not execute concurrent conditional writes atomically"));
            }
        }
        Ok(None)
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<(T, Bytes)>> {
        let decode = |object, _| decode(path, object);
        found(
            self.storage
                .get_tail(path, MAX_OBJECT_BYTES, decode, &self.never)
                .await,
        )
    }

    pub(crate) async fn exists(&self, path: &str) -> Result<bool> {
        let tail = self.storage.get_tail(path, 1, |_, _| Ok(()), &self.never).await;
        Ok(found(tail)?.is_some())
    }

    /// Reads a segment's header and compressed records. Returns `None` if the segment does not exist.
    pub(crate) async fn segment(&self, number: u64) -> Result<Option<(Segment, Bytes)>> {
        let segment = self.get(&segment_path(number)).await?;
        if segment.is_some() {
            self.storage.require_subdirectory(SEGMENTS);
        }
        Ok(segment)
    }

    /// Encodes a segment as an object. This call blocks.
    pub(crate) fn encode_segment(segment: &Segment, records: &[u8]) -> Result<Bytes> {
        encode(&segment_path(segment.number), segment, records)
    }

    /// Writes log segment `number` unless a different object has that number. Returns whether this object is
    /// now part of the log.
    ///
    /// The number can also be free because a newer leader wrote that segment and has since deleted it as
    /// expired. To detect this, the function checks that the previous segment still exists. `is_sure` skips
    /// the check, and means that the previous segment is known to have existed very recently.
    pub(crate) async fn append(&self, number: u64, object: Bytes, is_sure: bool) -> Result<bool> {
        let created = self
            .storage
            .create(&segment_path(number), object, &self.never)
            .await?;
        self.storage.require_subdirectory(SEGMENTS);
        // Segments are deleted in ascending order, so if the previous segment exists, this number was never
        // deleted.
        if !created || is_sure || number == 0 || self.exists(&segment_path(number - 1)).await? {
            return Ok(created);
        }
        // A newer leader always retains its latest segments. If there are none, something else has deleted
        // the previous segment, and `archive_check` reports the gap.
        Ok(self
            .last_segment()
            .await?
            .is_none_or(|last| last.number <= number))
    }

    async fn groups(&self) -> Result<Vec<String>> {
        let mut groups = self.storage.list_directories(SEGMENTS, &self.never).await?;
        groups.sort_unstable();
        Ok(groups)
    }

    /// Returns the segment numbers in a group, in ascending order.
    async fn numbers(&self, group: &str) -> Result<Vec<u64>> {
        let objects = self
            .storage
            .list(&format!("{SEGMENTS}/{group}"), &self.never)
            .await?;
        let number = |path: &str| u64::from_str_radix(path.rsplit('/').next()?, 16).ok();
        let mut numbers: Vec<u64> = objects.iter().filter_map(|object| number(&object.path)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    pub(crate) async fn numbers_in_group(&self, group: u64) -> Result<Vec<u64>> {
        self.numbers(&format!("{group:08x}")).await
    }

    /// Returns the header of the last segment, or `None` if the archive has no log.
    pub(crate) async fn last_segment(&self) -> Result<Option<Segment>> {
        for group in self.groups().await?.iter().rev() {
            let Some(mut number) = self.numbers(group).await?.pop() else {
                continue;
            };
            // The listing may be stale, so keep reading until a segment is missing.
            let mut last = None;
            while let Some((segment, _)) = self.segment(number).await? {
                (last, number) = (Some(segment), number + 1);
            }
            let gone = || {
                Error::Hole(format!(
                    "log segment '{}' is listed but does not exist",
                    segment_path(number)
                ))
            };
            return last.map(Some).ok_or_else(gone);
        }
        Ok(None)
    }

    pub(crate) async fn delete_segments_before(&self, end: u64) -> Result<()> {
        for group in self.groups().await? {
            let numbers = self.numbers(&group).await?;
            let old = numbers.iter().take_while(|number| **number < end);
            let paths: Vec<String> = old.map(|number| segment_path(*number)).collect();
            self.storage.delete(&paths, &self.never).await?;
            if paths.len() < numbers.len() {
                break;
            }
        }
        Ok(())
    }

    pub(crate) async fn put_part(&self, base: &str, part: u64, records: Vec<u8>) -> Result<()> {
        let path = part_path(base, part);
        let named = path.clone();
        let object = blocking(move || encode(&named, &(), &records)).await?;
        Ok(self.storage.put(&path, object, &self.never).await?)
    }

    /// Returns the compressed records of one part of a base backup.
    pub(crate) async fn part(&self, base: &str, part: u64) -> Result<Bytes> {
        let path = part_path(base, part);
        let found = self.get::<()>(&path).await?;
        let missing = || Error::Hole(format!("'{path}' is missing"));
        found.map(|((), packed)| packed).ok_or_else(missing)
    }

    /// Returns the path of a part that the base backup lacks, if there is one.
    pub(crate) async fn missing_part(&self, base: &Manifest) -> Result<Option<String>> {
        let listed = self
            .storage
            .list(&format!("base/{}", base.name), &self.never)
            .await?;
        let listed: BTreeSet<String> = listed.into_iter().map(|object| object.path).collect();
        for part in 0..base.parts {
            let path = part_path(&base.name, part);
            if !listed.contains(&path) && !self.exists(&path).await? {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    pub(crate) async fn put_manifest(&self, manifest: &Manifest) -> Result<()> {
        let path = format!("base/{}/manifest", manifest.name);
        let object = encode(&path, manifest, &[])?;
        Ok(self.storage.put(&path, object, &self.never).await?)
    }

    pub(crate) async fn manifest(&self, base: &str) -> Result<Option<Manifest>> {
        let found = self.get(&format!("base/{base}/manifest")).await?;
        Ok(found.map(|(manifest, _)| manifest))
    }

    /// Returns the names of all base backups, including incomplete ones.
    pub(crate) async fn base_names(&self) -> Result<Vec<String>> {
        Ok(self.storage.list_directories("base", &self.never).await?)
    }

    /// Returns the complete base backups in the history of `timeline`, oldest first. A timeline is a stretch
    /// of the log without gaps.
    ///
    /// Base backups of abandoned timelines are excluded. An old leader may have started another timeline
    /// before a standby continued this one, and may have written a base backup for it even after the
    /// failover.
    pub(crate) async fn bases(&self, timeline: u64) -> Result<Vec<Manifest>> {
        let mut bases = Vec::new();
        for name in self.base_names().await? {
            bases.extend(self.manifest(&name).await?);
        }
        bases.sort_by_key(Manifest::order);
        let mut has_begun = false;
        bases.retain(|base| {
            has_begun |= base.position.timeline == timeline;
            !has_begun || base.position.timeline == timeline
        });
        Ok(bases)
    }

    /// Returns the base backups that belong to the history of the last log segment, and that segment's
    /// header.
    pub(crate) async fn extent(&self) -> Result<(Vec<Manifest>, Option<Segment>)> {
        let Some(last) = self.last_segment().await? else {
            return Ok((Vec::new(), None));
        };
        let mut bases = self.bases(last.to.timeline).await?;
        // Ignore base backups that were written after the last segment was read.
        bases.retain(|base| base.first_segment <= last.number + 1);
        Ok((bases, Some(last)))
    }

    /// Asks the leader for a base backup after the position at which a standby differs from it.
    pub(crate) async fn report_difference(&self, at: LogPosition) -> Result<()> {
        Ok(self
            .storage
            .put(DIFFERENCE, encode(DIFFERENCE, &at, &[])?, &self.never)
            .await?)
    }

    pub(crate) async fn reported_difference(&self) -> Result<Option<LogPosition>> {
        Ok(self.get(DIFFERENCE).await?.map(|(at, _)| at))
    }

    /// Writes a small object of a collection, such as the pins. `name` is a hexadecimal id.
    pub(crate) async fn put_in(&self, collection: &str, name: &str, head: &impl Serialize) -> Result<()> {
        let path = format!("{collection}/{name}");
        Ok(self
            .storage
            .put(&path, encode(&path, head, &[])?, &self.never)
            .await?)
    }

    /// Returns all objects of a collection with their names.
    pub(crate) async fn all_in<T: DeserializeOwned>(&self, collection: &str) -> Result<Vec<(String, T)>> {
        let mut all = Vec::new();
        for object in self.storage.list(collection, &self.never).await? {
            // Skip temporary files, because a local directory also lists objects that are still being
            // written.
            let is_id = |name: &&str| name.bytes().all(|byte| byte.is_ascii_hexdigit());
            if let Some(name) = object.path.strip_prefix(&format!("{collection}/")).filter(is_id) {
                all.extend(
                    self.get(&object.path)
                        .await?
                        .map(|(head, _)| (name.to_owned(), head)),
                );
            }
        }
        Ok(all)
    }

    pub(crate) async fn delete_in(&self, collection: &str, name: &str) -> Result<()> {
        Ok(self
            .storage
            .delete(&[format!("{collection}/{name}")], &self.never)
            .await?)
    }

    pub(crate) async fn delete_base(&self, name: &str) -> Result<()> {
        let manifest = [format!("base/{name}/manifest")];
        self.storage.delete(&manifest, &self.never).await?;
        self.storage
            .delete_prefix(&format!("base/{name}"), &self.never)
            .await?;
        Ok(())
    }
}
