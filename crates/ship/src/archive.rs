//! What lies in the object store.
//!
//! ```text
//! log/GROUP/NUMBER        a segment; GROUP is NUMBER / 4096, so that the last is found by two short lists
//! base/NUMBER-ID/PART     records of a base; what follows it is in the segments from NUMBER on
//! base/NUMBER-ID/manifest written last, deleted first
//! pins/ID                 of a restore that reads
//!
//! object := "ilmenite log FORMAT CHECKSUM\n"  JSON "\n"  records, by zstd
//! ```
//!
//! Numbers are hexadecimal. The checksum is xxh3_64 of the object's path and of all behind the first line.

use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::{ErrorClass, RetryPolicy, rng};
use ilmenite_embedded::Position;
use ilmenite_sort::{Error as SortError, ObjectStorage, StorageErrorKind};
use ilmenite_store::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::blocking;
use crate::error::{Error, Result};

const FORMAT: u32 = 1;
const GROUP_SEGMENTS: u64 = 4096;
/// More than the largest transaction takes.
const MAX_OBJECT_BYTES: u64 = 1 << 30;
const ZSTD_LEVEL: i32 = 1;
/// A server that starts is neither to hang, nor to give up over a few requests that fail.
const PROBING: RetryPolicy = RetryPolicy {
    max_attempts: 8,
    max_elapsed: Duration::from_secs(15),
    base_delay: Duration::from_millis(100),
    max_delay: Duration::from_secs(2),
};

/// What a segment says of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub number: u64,
    pub epoch: u64,
    /// Names the directory of the store that wrote it.
    pub writer: String,
    /// Of its records; there may be none.
    pub from: Position,
    pub to: Position,
    /// Every commit up to this is in it or before it.
    pub until: Timestamp,
    /// For so long after it began to put this the writer may serve. `None`: for ever.
    pub lease_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Manifest {
    pub name: String,
    pub position: Position,
    /// No commit in it is later.
    pub ts: Timestamp,
    /// No segment before this one has records that follow it.
    pub first_segment: u64,
    pub parts: u64,
    /// Of its records.
    pub bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Pin {
    pub since: Timestamp,
    /// By the clock of who reads.
    pub renewed_ms: u64,
}

#[derive(Clone)]
pub(crate) struct Archive {
    pub storage: ObjectStorage,
    /// Requests end by being dropped.
    never: CancellationToken,
}

pub(crate) fn segment_path(number: u64) -> String {
    format!("log/{:08x}/{number:016x}", number / GROUP_SEGMENTS)
}

pub(crate) fn new_base_name(first_segment: u64) -> String {
    format!("{first_segment:016x}-{}", rng::hex_id())
}

fn first_line(path: &str, rest: &[u8]) -> String {
    let checksum = xxh3_64_with_seed(rest, xxh3_64(path.as_bytes()));
    format!("ilmenite log {FORMAT} {checksum:016x}")
}

fn encode(path: &str, head: &impl Serialize, records: &[u8]) -> Result<Bytes> {
    let bug = |error: &dyn std::fmt::Display| ilmenite_store::Error::Bug(format!("'{path}': {error}"));
    let mut rest = serde_json::to_vec(head).map_err(|e| bug(&e))?;
    rest.push(b'\n');
    rest.extend(zstd::bulk::compress(records, ZSTD_LEVEL).map_err(|e| bug(&e))?);
    Ok([first_line(path, &rest).as_bytes(), b"\n", &rest].concat().into())
}

/// What the object says of itself, and its records as they are packed.
fn decode<T: DeserializeOwned>(path: &str, mut object: Bytes) -> std::result::Result<(T, Bytes), String> {
    let take_line = |object: &mut Bytes| {
        let end = object.iter().position(|byte| *byte == b'\n');
        end.map(|end| object.split_to(end + 1).slice(..end))
            .ok_or("it does not begin as one of a log")
    };
    let line = take_line(&mut object)?;
    if !line.starts_with(format!("ilmenite log {FORMAT} ").as_bytes()) {
        return Err("it is of no log, of a newer program's, or encrypted".into());
    }
    if line != first_line(path, &object) {
        return Err("its checksum is another".into());
    }
    let head = serde_json::from_slice(&take_line(&mut object)?);
    Ok((head.map_err(|error| error.to_string())?, object))
}

/// The records of an object. Blocks.
pub(crate) fn unpack(packed: &[u8]) -> Result<Vec<u8>> {
    zstd::decode_all(packed).map_err(|error| Error::Hole(format!("records do not unpack: {error}")))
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

    /// Does the store do all that will be asked of it, and refuse a second object of one name?
    pub(crate) async fn probe(&self) -> Result<()> {
        let mut attempts = PROBING.begin();
        loop {
            match self.probe_once().await {
                Err(error) if error.class() == ErrorClass::Transient && attempts.again().await => {}
                probed => return probed,
            }
        }
    }

    async fn probe_once(&self) -> Result<()> {
        self.storage.probe(&self.never).await?;
        let path = format!("probe-{}/object", rng::hex_id());
        let create = |text: &'static str| self.storage.create(&path, text.into(), &self.never);
        let is_conditional = create("first").await? && !create("second").await?;
        self.storage
            .delete(std::slice::from_ref(&path), &self.never)
            .await?;
        match is_conditional {
            true => Ok(()),
            false => Err(Error::Refused(format!(
                "{} replaces objects although told not to (If-None-Match): two stores could write to one log there",
                self.place()
            ))),
        }
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<(T, Bytes)>> {
        let decode = |object, _| decode(path, object);
        match self
            .storage
            .get_tail(path, MAX_OBJECT_BYTES, decode, &self.never)
            .await
        {
            Ok(found) => Ok(Some(found)),
            Err(SortError::Storage {
                kind: StorageErrorKind::NotFound,
                ..
            }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// With its records, packed.
    pub(crate) async fn segment(&self, number: u64) -> Result<Option<(Segment, Bytes)>> {
        self.get(&segment_path(number)).await
    }

    /// The object of a segment. Blocks.
    pub(crate) fn encode_segment(segment: &Segment, records: &[u8]) -> Result<Bytes> {
        encode(&segment_path(segment.number), segment, records)
    }

    /// Puts that object, unless another has its number: whether it is this one now. `is_sure`: the segment before was there a moment
    /// ago. Otherwise the number may be free because others have gone on so far that it was deleted.
    pub(crate) async fn append(&self, number: u64, object: Bytes, is_sure: bool) -> Result<bool> {
        let created = self
            .storage
            .create(&segment_path(number), object, &self.never)
            .await?;
        // They are deleted in their order.
        Ok(created && (is_sure || number == 0 || self.segment(number - 1).await?.is_some()))
    }

    async fn groups(&self) -> Result<Vec<String>> {
        let mut groups = self.storage.list_directories("log", &self.never).await?;
        groups.sort_unstable();
        Ok(groups)
    }

    /// Of the segments in a group, ascending.
    async fn numbers(&self, group: &str) -> Result<Vec<u64>> {
        let objects = self.storage.list(&format!("log/{group}"), &self.never).await?;
        let number = |path: &str| u64::from_str_radix(path.rsplit('/').next()?, 16).ok();
        let mut numbers: Vec<u64> = objects.iter().filter_map(|object| number(&object.path)).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// `None`: there is no log.
    pub(crate) async fn last_segment(&self) -> Result<Option<Segment>> {
        for group in self.groups().await?.iter().rev() {
            let Some(mut number) = self.numbers(group).await?.pop() else {
                continue;
            };
            // A list may lag behind.
            let mut last = None;
            while let Some((segment, _)) = self.segment(number).await? {
                (last, number) = (Some(segment), number + 1);
            }
            let gone = || Error::Hole(format!("'{}' is listed, and not there", segment_path(number)));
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
        let path = format!("base/{base}/{part:08x}");
        let named = path.clone();
        let object = blocking(move || encode(&named, &(), &records)).await?;
        Ok(self.storage.put(&path, object, &self.never).await?)
    }

    /// Its records, packed.
    pub(crate) async fn part(&self, base: &str, part: u64) -> Result<Bytes> {
        let path = format!("base/{base}/{part:08x}");
        let found = self.get::<()>(&path).await?;
        let missing = || Error::Hole(format!("'{path}' is not there"));
        found.map(|((), packed)| packed).ok_or_else(missing)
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

    /// Also of those that were not written to their ends.
    pub(crate) async fn base_names(&self) -> Result<Vec<String>> {
        Ok(self.storage.list_directories("base", &self.never).await?)
    }

    /// The whole ones, the oldest first, that lead to the timeline. A leader may have begun another before a standby went on with
    /// this one, and have put a base of it even afterwards: that leads nowhere.
    pub(crate) async fn bases(&self, timeline: u64) -> Result<Vec<Manifest>> {
        let mut bases = Vec::new();
        for name in self.base_names().await? {
            bases.extend(self.manifest(&name).await?);
        }
        bases.sort_by_key(|base| (base.first_segment, base.ts));
        let mut has_begun = false;
        bases.retain(|base| {
            has_begun |= base.position.timeline == timeline;
            !has_begun || base.position.timeline == timeline
        });
        Ok(bases)
    }

    /// The bases that lead to the last segment, and that.
    pub(crate) async fn extent(&self) -> Result<(Vec<Manifest>, Option<Segment>)> {
        let Some(last) = self.last_segment().await? else {
            return Ok((Vec::new(), None));
        };
        let mut bases = self.bases(last.to.timeline).await?;
        // The log may have gone on meanwhile.
        bases.retain(|base| base.first_segment <= last.number + 1);
        Ok((bases, Some(last)))
    }

    pub(crate) async fn put_pin(&self, name: &str, pin: &Pin) -> Result<()> {
        let path = format!("pins/{name}");
        Ok(self
            .storage
            .put(&path, encode(&path, pin, &[])?, &self.never)
            .await?)
    }

    /// With their names.
    pub(crate) async fn pins(&self) -> Result<Vec<(String, Pin)>> {
        let mut pins = Vec::new();
        for object in self.storage.list("pins", &self.never).await? {
            // A directory lists what is being put, too.
            let is_id = |name: &&str| name.bytes().all(|byte| byte.is_ascii_hexdigit());
            if let Some(name) = object.path.strip_prefix("pins/").filter(is_id) {
                pins.extend(
                    self.get(&object.path)
                        .await?
                        .map(|(pin, _)| (name.to_owned(), pin)),
                );
            }
        }
        Ok(pins)
    }

    pub(crate) async fn delete_pin(&self, name: &str) -> Result<()> {
        Ok(self
            .storage
            .delete(&[format!("pins/{name}")], &self.never)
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
