//! Describes the runs that one unit of work wrote, in a bounded size whatever their number.
//!
//! The list of the runs is stored in a *manifest* object. The [`RunSet`] refers to it, and has a
//! [`RunSummary`] that is sufficient for planning.

use std::fmt;

use bytes::Bytes;
use ilmenite_objstore::ObjectStorage;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::{Error, Result};
use crate::key_sample::KeySample;
use crate::memory_plan::RunShape;
use crate::run::{RunMeta, hex_bytes, hex_list, overlap};

/// The number of sampled keys in a summary. A summary has fewer if they would exceed `SUMMARY_KEY_BYTES`.
pub const SUMMARY_KEYS: usize = 32;
const SUMMARY_KEY_BYTES: usize = 4 << 10;
/// The number of keys that are retained while runs are being added.
const BUILDER_KEYS: usize = 1024;
/// A list of at most this many runs is as small as its summary, so it does not justify an object.
const INLINE_RUNS: usize = 2;

/// The size and key distribution of a set of runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSummary {
    /// The number of run files.
    pub runs: u64,
    pub objects: u64,
    pub entries: u64,
    /// The uncompressed size of the keys and values.
    pub bytes: u64,
    /// The maximum number of runs that cover any one key.
    pub overlap: u64,
    #[serde(with = "hex_bytes")]
    pub min_key: Bytes,
    /// The largest key (an inclusive bound).
    #[serde(with = "hex_bytes")]
    pub max_key: Bytes,
    /// Ascending keys, each of which stands for an equal part of `bytes`.
    #[serde(with = "hex_list")]
    pub keys: Vec<Bytes>,
    pub shape: RunShape,
}

impl RunSummary {
    /// Returns whether the runs may contain keys in `[start, end)`. An empty `end` means unbounded.
    pub fn intersects(&self, start: &[u8], end: &[u8]) -> bool {
        self.runs > 0 && &self.max_key[..] >= start && (end.is_empty() || &self.min_key[..] < end)
    }

    pub(crate) fn weighted_keys(&self) -> impl Iterator<Item = (&Bytes, f64)> {
        let weight = self.bytes as f64 / self.keys.len() as f64;
        self.keys.iter().map(move |key| (key, weight))
    }
}

/// A reference to an object that holds a list of `RunMeta` as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RunManifest {
    path: String,
    bytes: u64,
    checksum: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RunSetFields {
    summary: RunSummary,
    /// The runs, if there is no manifest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    runs: Vec<RunMeta>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    manifest: Option<RunManifest>,
}

/// A set of stored runs. It also deserializes from a plain list of runs, which older versions stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RunSet(RunSetFields);

impl RunSet {
    /// Creates a set that can be planned but not read, for a simulation that writes no runs.
    pub fn from_summary(summary: RunSummary) -> RunSet {
        RunSet(RunSetFields {
            summary,
            ..RunSetFields::default()
        })
    }

    pub fn summary(&self) -> &RunSummary {
        &self.0.summary
    }

    pub fn is_empty(&self) -> bool {
        self.0.summary.runs == 0
    }

    /// Returns the runs, without their histograms.
    pub async fn load(&self, storage: &ObjectStorage, cancel: &CancellationToken) -> Result<Vec<RunMeta>> {
        let Some(manifest) = &self.0.manifest else {
            return Ok(self.0.runs.clone());
        };
        let check = |text: &Bytes| match xxh3_64(text) == manifest.checksum {
            true => Ok(()),
            false => Err("the manifest's checksum is wrong".to_owned()),
        };
        let text = storage.get_range(&manifest.path, 0..manifest.bytes, check, cancel);
        serde_json::from_slice(&text.await?).map_err(|error| Error::Damaged {
            path: manifest.path.clone(),
            detail: format!("the manifest cannot be decoded: {error}"),
        })
    }
}

impl From<Vec<RunMeta>> for RunSet {
    /// Creates a set that contains the list itself, however long it is.
    fn from(runs: Vec<RunMeta>) -> RunSet {
        let mut builder = RunSetBuilder::default();
        builder.add(runs);
        RunSet(RunSetFields {
            summary: builder.summary(0),
            runs: builder.runs,
            manifest: None,
        })
    }
}

impl<'de> Deserialize<'de> for RunSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<RunSet, D::Error> {
        deserializer.deserialize_any(RunSetVisitor)
    }
}

struct RunSetVisitor;

impl<'de> Visitor<'de> for RunSetVisitor {
    type Value = RunSet;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a run set or a list of runs")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> std::result::Result<RunSet, A::Error> {
        RunSetFields::deserialize(MapAccessDeserializer::new(map)).map(RunSet)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> std::result::Result<RunSet, A::Error> {
        Vec::<RunMeta>::deserialize(SeqAccessDeserializer::new(list)).map(RunSet::from)
    }
}

/// Collects runs as they are written, and stores the set at checkpoints and at the end.
#[derive(Debug)]
pub struct RunSetBuilder {
    runs: Vec<RunMeta>,
    sample: KeySample,
    /// The manifest of `runs`, if it has been written.
    manifest: Option<RunManifest>,
}

impl Default for RunSetBuilder {
    fn default() -> Self {
        RunSetBuilder {
            runs: Vec::new(),
            sample: KeySample::new(BUILDER_KEYS),
            manifest: None,
        }
    }
}

impl RunSetBuilder {
    /// Continues a set that an earlier attempt stored.
    pub async fn resume(set: &RunSet, storage: &ObjectStorage, cancel: &CancellationToken) -> Result<Self> {
        let mut builder = RunSetBuilder {
            runs: set.load(storage, cancel).await?,
            manifest: set.0.manifest.clone(),
            ..RunSetBuilder::default()
        };
        for (key, weight) in set.summary().weighted_keys() {
            builder.sample.add(key.clone(), weight);
        }
        Ok(builder)
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Adds runs. Their histograms go into the sample and are not retained.
    pub fn add(&mut self, runs: Vec<RunMeta>) {
        for mut run in runs {
            if run.histogram.is_empty() {
                self.sample.add(run.min_key.clone(), run.raw_bytes() as f64);
            }
            for bucket in std::mem::take(&mut run.histogram) {
                self.sample.add(bucket.start, bucket.bytes as f64);
            }
            self.runs.push(run);
            self.manifest = None;
        }
    }

    /// Returns the set of all runs added so far, after writing its manifest under `prefix`, which must be
    /// unique to this builder. Sets that are planned together should have consecutive seeds.
    pub async fn store(
        &mut self,
        storage: &ObjectStorage,
        prefix: &str,
        seed: u64,
        cancel: &CancellationToken,
    ) -> Result<RunSet> {
        let mut set = RunSet::from_summary(self.summary(seed));
        if self.runs.len() <= INLINE_RUNS {
            set.0.runs.clone_from(&self.runs);
        } else if self.manifest.is_none() {
            let text = serde_json::to_vec(&self.runs)
                .map_err(|error| Error::Bug(format!("cannot encode a run manifest: {error}")))?;
            let manifest = RunManifest {
                path: format!("{prefix}/{:06}.manifest", self.runs.len()),
                bytes: text.len() as u64,
                checksum: xxh3_64(&text),
            };
            storage.put(&manifest.path, text.into(), cancel).await?;
            self.manifest = Some(manifest);
        }
        set.0.manifest.clone_from(&self.manifest);
        Ok(set)
    }

    fn summary(&mut self, seed: u64) -> RunSummary {
        let mut keys = self.sample.quantiles(SUMMARY_KEYS, seed);
        while keys.len() > 1 && keys.iter().map(Bytes::len).sum::<usize>() > SUMMARY_KEY_BYTES {
            keys = self.sample.quantiles(keys.len() / 2, seed);
        }
        let runs = || self.runs.iter();
        RunSummary {
            runs: self.runs.len() as u64,
            objects: runs().map(|run| u64::from(run.parts) + 1).sum(),
            entries: runs().map(RunMeta::entries).sum(),
            bytes: runs().map(RunMeta::raw_bytes).sum(),
            overlap: overlap(&self.runs) as u64,
            min_key: runs().map(|run| &run.min_key).min().cloned().unwrap_or_default(),
            max_key: runs().map(|run| &run.max_key).max().cloned().unwrap_or_default(),
            keys,
            shape: RunShape::from_runs(runs()),
        }
    }
}
