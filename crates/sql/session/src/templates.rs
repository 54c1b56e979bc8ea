//! Plans for statements that come as texts, each with other values: most drivers prepare nothing.
//!
//! A text whose plan has turned out to suit any values is from then on run as the prepared statement that it could have been.

use std::sync::Arc;

use ahash::AHashMap;
use ilmenite_base::memory::Held;
use ilmenite_parser::{LexMode, Statements};
use ilmenite_planner::Planned;

use crate::statement::PreparedPlan;

/// Of one session, and at most this share of its quota; with more they are all forgotten.
const MAX_BYTES: u64 = 512 << 10;
const QUOTA_SHARE: u64 = 64;

pub(crate) struct Kept {
    pub statements: Arc<Statements>,
    pub plan: Option<PreparedPlan>,
    pub held: Held,
}

#[derive(Default)]
pub(crate) struct Templates {
    /// `None`: with parameters its plan is another.
    kept: AHashMap<(LexMode, Vec<u8>), Option<Box<Kept>>>,
    bytes: u64,
    /// While a text runs that has a template: whether its plan suits any values.
    pub suits: Option<bool>,
}

impl Templates {
    /// A statement has run by this plan.
    pub(crate) fn note(&mut self, plan: Option<&Planned>) {
        if let Some(suits) = &mut self.suits {
            *suits = plan.is_some_and(Planned::suits_any_values);
        }
    }

    pub(crate) fn get(&mut self, key: &(LexMode, Vec<u8>)) -> Option<&mut Option<Box<Kept>>> {
        self.kept.get_mut(key)
    }

    pub(crate) fn add(&mut self, key: (LexMode, Vec<u8>), kept: Kept, quota_bytes: u64) {
        self.bytes += kept.held.bytes();
        self.kept.insert(key, Some(Box::new(kept)));
        if self.bytes > MAX_BYTES.min(quota_bytes / QUOTA_SHARE) {
            *self = Templates::default();
        }
    }
}
