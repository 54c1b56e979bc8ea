//! The plan cache for non-prepared statements. Most drivers send each statement as text with different
//! literals instead of preparing it.
//!
//! A statement's template is its text with the literals replaced by parameters. If a statement's plan is
//! valid for any literal values, such as a lookup by unique key, later statements with the same template run
//! as if they had been prepared.

use std::sync::Arc;

use ahash::AHashMap;
use ilmenite_base::memory::MemoryReservation;
use ilmenite_parser::{LexMode, Statements};
use ilmenite_plan::PlannedStatement;
use ilmenite_session::statement::PreparedPlan;

/// The maximum cache size for one session, which is also limited to `1 / QUOTA_SHARE` of its memory quota.
/// The whole cache is cleared when the limit is exceeded.
const MAX_BYTES: u64 = 512 << 10;
const QUOTA_SHARE: u64 = 64;

pub(crate) struct CachedTemplate {
    pub statements: Arc<Statements>,
    pub plan: Option<PreparedPlan>,
    pub held: MemoryReservation,
}

#[derive(Default)]
pub(crate) struct TemplatePlanCache {
    /// The cached statements, keyed by template (SQL text with literals replaced by parameters). `None` marks
    /// a template that cannot be cached because its plan is not valid for all parameter values.
    kept: AHashMap<(LexMode, Vec<u8>), Option<Box<CachedTemplate>>>,
    bytes: u64,
    /// Whether the running statement's plan is valid for any literal values, so that it can be cached. `Some`
    /// only while a statement whose literals can be replaced by parameters is running.
    pub suits: Option<bool>,
}

impl TemplatePlanCache {
    /// Records whether the plan that has just run is valid for any literal values, so that it can be cached.
    pub(crate) fn note(&mut self, plan: Option<&PlannedStatement>) {
        if let Some(suits) = &mut self.suits {
            *suits = plan.is_some_and(PlannedStatement::suits_any_values);
        }
    }

    pub(crate) fn get(&mut self, key: &(LexMode, Vec<u8>)) -> Option<&mut Option<Box<CachedTemplate>>> {
        self.kept.get_mut(key)
    }

    pub(crate) fn add(&mut self, key: (LexMode, Vec<u8>), kept: CachedTemplate, quota_bytes: u64) {
        self.bytes += kept.held.bytes();
        self.kept.insert(key, Some(Box::new(kept)));
        if self.bytes > MAX_BYTES.min(quota_bytes / QUOTA_SHARE) {
            *self = TemplatePlanCache::default();
        }
    }
}
