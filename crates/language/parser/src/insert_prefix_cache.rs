//! Caches parsed INSERT prefixes (heads). A prefix such as `INSERT INTO t (a, b) VALUES` usually repeats with
//! different rows.

use std::collections::HashMap;

use ahash::RandomState;
use parking_lot::Mutex;
use sqlparser::ast::Statement;

use super::LexMode;

/// The maximum size of a cached prefix. Longer prefixes are rare.
const MAX_HEAD_BYTES: usize = 1 << 10;
/// The number of entries at which the INSERT prefix cache is cleared. A workload with this many different
/// prefixes is unlikely to repeat them.
const MAX_HEADS: usize = 512;

/// INSERT statements without their rows, keyed by the text before the rows.
type Statements = HashMap<(LexMode, Box<[u8]>), Statement, RandomState>;

#[derive(Default)]
pub(crate) struct InsertPrefixCache(Mutex<Statements>);

impl InsertPrefixCache {
    pub(crate) fn get(&self, head: &[u8], mode: LexMode) -> Option<Statement> {
        if head.len() > MAX_HEAD_BYTES {
            return None;
        }
        self.0.lock().get(&(mode, head.into())).cloned()
    }

    pub(crate) fn add(&self, head: &[u8], mode: LexMode, statement: &Statement) {
        if head.len() > MAX_HEAD_BYTES {
            return;
        }
        let mut heads = self.0.lock();
        if heads.len() >= MAX_HEADS {
            heads.clear();
        }
        heads.insert((mode, head.into()), statement.clone());
    }
}
