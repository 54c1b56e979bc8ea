//! Detects segments and parts of base backups that have disappeared from the archive, for example through a
//! bucket's expiry rule. Shipping would continue without an error, but no restore could pass the gap.
//!
//! The first check lists the whole archive. Each later check lists the recent segments and the newest base
//! backup, and one older group of segments and one older base backup in rotation. Its cost therefore does not
//! grow with the retention period.

use std::sync::LazyLock;

use ilmenite_base::metrics::{IntCounter, counter};
use ilmenite_store::Timestamp;

use crate::archive::{Archive, GROUP_SEGMENTS, Manifest, segment_path};
use crate::error::Result;

/// The number of segments before the previous check that every check covers again.
const RECENT_SEGMENTS: u64 = 1024;

static GAPS: LazyLock<IntCounter> = LazyLock::new(|| {
    counter(
        "ilmenite_log_gaps_total",
        "Times that an object was found to be missing from the log archive.",
    )
});

/// The newest missing object.
struct Gap {
    /// The position, as in `Manifest::order`, of the last base backup from which a restore needs the object.
    last_affected: (u64, Timestamp),
    path: String,
}

pub(crate) struct ArchiveCheck {
    gap: Option<Gap>,
    /// The number of the first segment that did not exist at the previous check.
    checked_to: u64,
    /// The number of completed checks.
    turn: u64,
}

impl ArchiveCheck {
    pub(crate) fn new() -> ArchiveCheck {
        LazyLock::force(&GAPS);
        ArchiveCheck {
            gap: None,
            checked_to: 0,
            turn: 0,
        }
    }

    /// Returns the base backups, oldest first, from which the log can be replayed without reaching a gap.
    pub(crate) fn usable<'a>(&self, bases: &'a [Manifest]) -> &'a [Manifest] {
        let is_affected = |base: &Manifest| {
            self.gap
                .as_ref()
                .is_some_and(|gap| base.order() <= gap.last_affected)
        };
        &bases[bases.partition_point(is_affected)..]
    }

    /// Describes the gap for the operator, for as long as one of `bases` is affected by it.
    pub(crate) fn describe(&self, bases: &[Manifest]) -> Option<String> {
        let gap = self
            .gap
            .as_ref()
            .filter(|_| self.usable(bases).len() < bases.len())?;
        Some(format!(
            "'{}' is missing from the log archive, so times before the next base backup may not be \
             restorable; make sure that no expiry rule or other program deletes objects there",
            gap.path
        ))
    }

    /// Checks the archive up to segment `next`, which is not written yet. Returns whether it found a new gap.
    pub(crate) async fn run(&mut self, archive: &Archive, bases: &[Manifest], next: u64) -> Result<bool> {
        let usable = self.usable(bases);
        let gaps = [
            self.missing_segment(archive, usable, next).await?,
            self.missing_part(archive, usable).await?,
        ];
        (self.checked_to, self.turn) = (next, self.turn + 1);
        let Some(gap) = gaps.into_iter().flatten().max_by_key(|gap| gap.last_affected) else {
            return Ok(false);
        };
        tracing::error!(
            object = gap.path,
            "an object is missing from the log archive; restores must start at a later base backup"
        );
        GAPS.inc();
        self.gap = Some(gap);
        Ok(true)
    }

    /// Returns whether this check covers the older item at `index` among `count`.
    fn has_turn(&self, index: u64, count: u64) -> bool {
        self.turn == 0 || self.turn % count == index
    }

    async fn missing_segment(&self, archive: &Archive, bases: &[Manifest], next: u64) -> Result<Option<Gap>> {
        let Some(first) = bases.first().map(|base| base.first_segment) else {
            return Ok(None);
        };
        let (start, end) = (first / GROUP_SEGMENTS, next.div_ceil(GROUP_SEGMENTS));
        let recent = self.checked_to.saturating_sub(RECENT_SEGMENTS) / GROUP_SEGMENTS;
        for group in (start..end).rev() {
            if group < recent && !self.has_turn(group - start, end - start) {
                continue;
            }
            let listed = archive.numbers_in_group(group).await?;
            let expected = first.max(group * GROUP_SEGMENTS)..next.min((group + 1) * GROUP_SEGMENTS);
            for number in expected.rev() {
                // A listing can be stale, so only a failed read proves that the segment is missing.
                if listed.binary_search(&number).is_err() && !archive.exists(&segment_path(number)).await? {
                    return Ok(Some(Gap {
                        last_affected: (number, Timestamp::MAX),
                        path: segment_path(number),
                    }));
                }
            }
        }
        Ok(None)
    }

    async fn missing_part(&self, archive: &Archive, bases: &[Manifest]) -> Result<Option<Gap>> {
        for (index, base) in bases.iter().enumerate().rev() {
            if (index + 1 == bases.len() || self.has_turn(index as u64, bases.len() as u64))
                && let Some(path) = archive.missing_part(base).await?
            {
                let last_affected = base.order();
                return Ok(Some(Gap { last_affected, path }));
            }
        }
        Ok(None)
    }
}
