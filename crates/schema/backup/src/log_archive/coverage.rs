//! Finds the times that a destination can restore, from its backups and a listing of its archive.

use std::collections::BTreeMap;

use ilmenite_base::ErrorClass;
use ilmenite_store::Timestamp;

use super::segment::{GAP, MANIFEST_PREFIX, SegmentName, parse_path};
use super::{ArchiveHead, DIRECTORY, HEAD, LogArchive};
use crate::error::{Error, Result};
use crate::manifest::Manifest;
use crate::scope::BackupScope;

/// The contents of a destination.
pub struct Coverage {
    pub head: ArchiveHead,
    /// The descriptions of the damaged objects that a recovery can do without.
    pub damage: Vec<String>,
    /// For each backup that the archive continues, the times that it can be rolled forward to. The oldest
    /// backup comes first.
    pub ranges: Vec<RestorableRange>,
    /// The snapshot of the newest backup, whether or not the archive continues it.
    pub(super) newest_backup: Timestamp,
    /// The complete segments of the chain with the paths of their manifests, oldest first.
    pub(super) segments: Vec<(SegmentName, String)>,
}

pub struct RestorableRange {
    /// The snapshot of the backup.
    pub from: Timestamp,
    pub until: Timestamp,
    pub scope: BackupScope,
    /// The description of the gap that ends the range, or `None` if the range reaches the end of the archive.
    pub gap: Option<String>,
}

/// A period whose commits the archive lacks.
struct Gap {
    after: Timestamp,
    until: Timestamp,
    reason: String,
}

/// The objects of one segment in a listing.
#[derive(Default)]
pub(super) struct ListedSegment {
    /// The size of the data objects according to the name of the manifest, if there is one.
    expected_bytes: Option<u64>,
    data_bytes: u64,
    is_gap: bool,
}

impl LogArchive {
    /// Lists the destination. This finds missing and truncated objects, but not corrupt ones.
    pub async fn coverage(&self) -> Result<Coverage> {
        let missing = || {
            Error::Unknown(format!(
                "archived binary log at this location ('{HEAD}' not found)"
            ))
        };
        let mut head_error = None;
        let (head, damage) = match self.head().await.and_then(|head| head.ok_or_else(missing)) {
            Ok(head) => (head, Vec::new()),
            Err(error) if error.class() == ErrorClass::Transient || matches!(error, Error::Newer { .. }) => {
                return Err(error);
            }
            Err(error) => {
                let head = self.infer_head().await.ok_or_else(|| error.clone())?;
                head_error = Some(error);
                let end = time_text(head.until);
                (
                    head,
                    vec![format!(
                        "'{HEAD}' is missing or damaged, so any commits after {end} are unknown"
                    )],
                )
            }
        };
        let mut coverage = Coverage {
            head,
            damage,
            ranges: Vec::new(),
            newest_backup: Timestamp::ZERO,
            segments: Vec::new(),
        };
        // The backups are listed after the segments, because a backup expires before its segments do.
        let gaps = self.follow_chain(&mut coverage).await?;
        for path in Manifest::paths(&self.storage, &self.cancel).await? {
            let manifest = match Manifest::read_object(&self.storage, &path, &self.cancel).await {
                Err(Error::Missing) => continue,
                Err(error @ Error::Damaged(_)) => {
                    coverage.damage.push(format!("skipped a {error}"));
                    continue;
                }
                manifest => manifest?,
            };
            let from = manifest.snapshot;
            coverage.newest_backup = from;
            if let Some(link) = manifest
                .log_archive
                .filter(|link| link.archive == coverage.head.since)
            {
                let gap = gaps.iter().rfind(|gap| gap.until > from);
                coverage.ranges.push(RestorableRange {
                    from,
                    until: gap.map_or(coverage.head.until, |gap| gap.after).max(from),
                    scope: link.scope,
                    gap: gap.map(|gap| {
                        let (after, until) = (time_text(gap.after.max(from)), time_text(gap.until));
                        format!(
                            "the archived binary log has a gap from {after} to {until}, because {}",
                            gap.reason
                        )
                    }),
                });
            }
        }
        // If no backup is readable either, the likely cause is a wrong encryption key.
        match head_error {
            Some(error) if coverage.ranges.is_empty() => Err(error),
            _ => Ok(coverage),
        }
    }

    /// Derives a lost head from the last finished segment.
    async fn infer_head(&self) -> Option<ArchiveHead> {
        let mut segments = self.list_segments().await.ok()?.into_iter();
        let (last, _) = segments.rfind(|(_, listed)| listed.is_gap || listed.expected_bytes.is_some())?;
        Some(ArchiveHead {
            cluster: String::new(),
            since: last.archive,
            segments_until: last.until,
            until: last.until,
        })
    }

    /// Follows the chain backwards from the head. Adds the segments to `coverage`, and returns the gaps,
    /// newest first.
    async fn follow_chain(&self, coverage: &mut Coverage) -> Result<Vec<Gap>> {
        let (mut gaps, mut end) = (Vec::new(), coverage.head.segments_until);
        let missing = |after, until| Gap {
            after,
            until,
            reason: format!("objects under '{DIRECTORY}/' are missing"),
        };
        for (name, listed) in self.list_segments().await?.into_iter().rev() {
            let is_complete = listed.is_gap || listed.expected_bytes == Some(listed.data_bytes);
            if name.until > end || name.archive != coverage.head.since || !is_complete {
                continue;
            }
            if name.until < end {
                gaps.push(missing(name.until, end));
            }
            end = name.after;
            if listed.is_gap {
                let reason = self
                    .get(&name.path(GAP))
                    .await
                    .unwrap_or_else(|error| format!("of an unknown cause ({error})"));
                gaps.push(Gap {
                    after: name.after,
                    until: name.until,
                    reason,
                });
            } else {
                let path = name.path(&format!("{MANIFEST_PREFIX}{}", listed.data_bytes));
                coverage.segments.push((name, path));
            }
        }
        gaps.push(missing(Timestamp::ZERO, end));
        coverage.segments.reverse();
        Ok(gaps)
    }

    pub(super) async fn list_segments(&self) -> Result<BTreeMap<SegmentName, ListedSegment>> {
        let mut segments = BTreeMap::<SegmentName, ListedSegment>::new();
        for entry in self.storage.list(DIRECTORY, &self.cancel).await? {
            let Some((name, object)) = parse_path(&entry.path) else {
                continue;
            };
            let listed = segments.entry(name).or_default();
            match object.strip_prefix(MANIFEST_PREFIX) {
                Some(bytes) => listed.expected_bytes = listed.expected_bytes.or(bytes.parse().ok()),
                None if object == GAP => listed.is_gap = true,
                None => listed.data_bytes += entry.bytes,
            }
        }
        Ok(segments)
    }
}

impl Coverage {
    /// Returns the longest range that reaches the end of the archive.
    pub fn current_range(&self) -> Option<&RestorableRange> {
        self.ranges.iter().find(|range| range.gap.is_none())
    }

    /// Describes everything that limits a recovery: the newest gap, damaged objects, and partial backups.
    pub fn limitations(&self) -> String {
        let mut notes = Vec::from_iter(self.last_gap().map(str::to_owned));
        notes.extend_from_slice(&self.damage);
        match self.current_range().map(|range| &range.scope) {
            Some(BackupScope::Everything) => {}
            Some(scope) => notes.push(format!("the range starts with a backup of only {scope}")),
            None if notes.is_empty() => {
                notes.push("the destination has no backup that was taken after BACKUP LOGS".into())
            }
            None => {}
        }
        notes.join("; ")
    }

    /// Describes the newest gap that follows a backup.
    pub fn last_gap(&self) -> Option<&str> {
        self.ranges.iter().rev().find_map(|range| range.gap.as_deref())
    }
}

impl RestorableRange {
    /// Returns the end of the range for display as a time. A time stands for the end of its millisecond, so the
    /// last millisecond, which the range has only in part, is left out.
    pub fn last_time(&self) -> Timestamp {
        Timestamp::from_millis(self.until.millis().saturating_sub(1)).max(self.from)
    }
}

/// Formats a timestamp for a message.
pub(super) fn time_text(ts: Timestamp) -> String {
    match jiff::Timestamp::from_millisecond(ts.millis() as i64) {
        Ok(time) => format!("{} UTC (timestamp {ts})", time.strftime("%F %T%.3f")),
        Err(_) => format!("timestamp {ts}"),
    }
}
