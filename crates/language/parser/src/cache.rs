//! Caches parsed statements by their text, so that a frequent statement is parsed only once.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;

use ahash::RandomState;
use ilmenite_base::memory::{MemoryReservation, MemoryTracker};
use parking_lot::Mutex;

use super::{LexMode, ParsedStatement, Statement, parse_within, sql};
use ilmenite_error::Result;

/// The maximum size of a cached text. Longer texts are mostly bulk data and rarely repeat.
const MAX_CACHED_TEXT_BYTES: usize = 4 << 10;
/// The number of copies of a long statement's literals that memory accounting assumes: one each in the
/// tokens, the statement text retained for display, and the plan.
const TEXT_COPIES: u64 = 3;
/// The limits for each of the two cache generations: the number of entries, and their total text size. The
/// syntax trees take about fifty times as much memory as the texts.
const GENERATION_ENTRIES: usize = 512;
const GENERATION_TEXT_BYTES: usize = 512 << 10;

/// The parsed statements of one SQL text.
#[derive(Debug)]
pub struct Statements {
    all: Vec<ParsedStatement>,
    /// The memory reservation for a long text's statements, held for as long as they are in use.
    _held: Option<MemoryReservation>,
}

impl Deref for Statements {
    type Target = [ParsedStatement];

    fn deref(&self) -> &[ParsedStatement] {
        &self.all
    }
}

type StatementsByText = HashMap<(LexMode, Box<[u8]>), Arc<Statements>, RandomState>;

/// A two-generation approximation of an LRU cache. A hit moves the entry to the young generation. When the
/// young generation is full, it replaces the old one.
#[derive(Default)]
struct Generations {
    young: StatementsByText,
    young_text_bytes: usize,
    old: StatementsByText,
}

#[derive(Default)]
pub struct ParseCache {
    generations: Mutex<Generations>,
}

impl ParseCache {
    /// Returns the statements of `text`, from the cache if possible. Texts that fail to parse are not cached.
    /// A long text is charged to the caller's `memory`.
    pub fn parse(&self, text: &[u8], mode: LexMode, memory: &Arc<MemoryTracker>) -> Result<Arc<Statements>> {
        if text.len() > MAX_CACHED_TEXT_BYTES {
            let mut held = memory.hold(text.len() as u64 * TEXT_COPIES)?;
            return Ok(Arc::new(Statements {
                all: parse_within(text, mode, &mut held)?,
                _held: Some(held),
            }));
        }
        let key = (mode, Box::from(text));
        {
            let mut generations = self.generations.lock();
            if let Some(found) = generations.young.get(&key) {
                return Ok(found.clone());
            }
            if let Some(found) = generations.old.remove(&key) {
                generations.insert(key, found.clone());
                return Ok(found);
            }
        }
        let parsed = Arc::new(Statements {
            all: parse_within(
                text,
                mode,
                &mut Arc::<MemoryTracker>::default().empty_reservation(),
            )?,
            _held: None,
        });
        if let [
            ParsedStatement {
                statement: Statement::Query(query),
                ..
            },
        ] = &parsed.all[..]
            && inserts_literals(query)
        {
            // Do not cache an INSERT whose rows are all literals, because the same rows rarely repeat.
            return Ok(parsed);
        }
        self.generations.lock().insert(key, parsed.clone());
        Ok(parsed)
    }
}

impl Generations {
    fn insert(&mut self, key: (LexMode, Box<[u8]>), statements: Arc<Statements>) {
        if self.young.len() >= GENERATION_ENTRIES || self.young_text_bytes >= GENERATION_TEXT_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_text_bytes = 0;
        }
        self.young_text_bytes += key.1.len();
        self.young.insert(key, statements);
    }
}

fn inserts_literals(statement: &sql::Statement) -> bool {
    let sql::Statement::Insert(insert) = statement else {
        return false;
    };
    let is_literal = |value: &sql::Expr| match value {
        sql::Expr::Unary { operand, .. } => matches!(**operand, sql::Expr::Literal(_)),
        other => matches!(other, sql::Expr::Literal(_)),
    };
    matches!(&insert.source, sql::InsertSource::Rows { rows, .. } if rows.iter().flatten().all(is_literal))
}
