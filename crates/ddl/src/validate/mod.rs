//! Looking at every row of a table: does it keep a rule that is new?
//!
//! First the rule holds for whatever is written, on every node. Then the task `validate` takes the rows as they are at a
//! snapshot after that, range by range on all nodes, and shows each to the rules. What is written later keeps them anyway: so
//! when the task ends well every row does, and the rule may be relied upon from the next version on. The first row that breaks
//! one ends the job with the error that MySQL gives; the row's values are kept for `information_schema.ddl_conflicts`.
//!
//! Where rows lack a column that is stored and follows from others (a copy in another type, or a new one that is generated), the same
//! look writes them again: see `rewrite`.
//!
//! Where the job builds indexes, too, rows are read for them anyway: so that is when they are looked at ([`Look`]), and what was
//! just written again is indexed without being read once more.
//!
//! Another kind of rule needs three things:
//!
//! 1. a state in the table's definition in which writers keep to it, made by `schema::begin_alter` and taken back by
//!    `schema::rollback_alter`; `schema::goes_through_rows` sees it there, which is what makes the job come by here;
//! 2. a [`RowCheck`], made by `checks_of` from the same state;
//! 3. its publishing in `schema::publish_alter`.

mod foreign_keys;
mod index_parts;
mod kind;
mod look;
mod new_checks;
mod new_types;
mod rewrite;

use async_trait::async_trait;
use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_codec::HandleRef;
use ilmenite_codec::key::decode_record_handle;
use ilmenite_store::KvBatch;
use ilmenite_task::TaskError;

pub(crate) use kind::{VALIDATE_KIND, ValidateKind, ValidateOutput};
pub(crate) use look::Look;

use crate::backfill::Backfill;
use crate::backfill::meta::BuildMeta;
use crate::error::{DdlError, Result};

/// What rows are held against. Made anew for each range of the table.
#[async_trait]
pub(crate) trait RowCheck: Send {
    /// The first row that breaks the rule. `first` is the number of the batch's first row in the table, from 1, for messages.
    async fn check(&mut self, rows: &Rows, first: u64) -> Result<Option<Violation>, TaskError>;
}

/// All that is to be checked of the rows of a table, by the state of its rules.
fn checks_of(engine: &Backfill, meta: &BuildMeta) -> Result<Vec<Box<dyn RowCheck>>> {
    let mut checks: Vec<Box<dyn RowCheck>> = Vec::new();
    if !meta.only_foreign_keys {
        if let Some(types) = ilmenite_table::NewTypes::of(&meta.table)? {
            checks.push(Box::new(new_types::NewTypesCheck::new(types)));
        }
        if let Some(parts) = index_parts::IndexPartsCheck::new(&meta.table)? {
            checks.push(Box::new(parts));
        }
        if let Some(new) = ilmenite_table::NewChecks::of(&meta.table)? {
            checks.push(Box::new(new));
        }
    }
    let all = meta
        .import
        .as_ref()
        .is_some_and(|import| import.found.checks_foreign_keys);
    if let Some(orphans) = ilmenite_table::Orphans::of(&meta.table, all)? {
        checks.push(Box::new(foreign_keys::ForeignKeysCheck::new(
            orphans, engine, meta,
        )));
    }
    Ok(checks)
}

/// A row that breaks a rule.
pub(crate) struct Violation {
    /// Which of the batch.
    pub at: usize,
    pub error: DdlError,
    /// The rule, or what it is about.
    pub rule: String,
    /// The values that break it, as text.
    pub values: String,
}

impl Violation {
    /// Turns the failure to compute a value of row `at` into a violation, if the row's values are the cause.
    fn of_expression(at: usize, error: ilmenite_table::Error) -> Result<Option<Violation>, TaskError> {
        match error {
            ilmenite_table::Error::Expression(error) if error.class() == ErrorClass::User => {
                Ok(Some(Violation {
                    at,
                    error: error.into(),
                    rule: String::new(),
                    values: String::new(),
                }))
            }
            error => Err(DdlError::from(error).into()),
        }
    }
}

/// Rows as they are stored. Values cut out of them share their memory.
pub(crate) struct Rows {
    data: Bytes,
    /// Start of the key, start and end of the row.
    entries: Vec<(u32, u32, u32)>,
}

impl Rows {
    fn new(batch: KvBatch) -> Self {
        let (data, entries) = batch.into_parts();
        Rows { data, entries }
    }

    fn into_batch(self) -> KvBatch {
        KvBatch::from_parts(self.data, self.entries)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn handle(&self, at: usize) -> Result<HandleRef<'_>> {
        Ok(decode_record_handle(self.key(at))?)
    }

    pub(crate) fn row(&self, at: usize) -> Bytes {
        let (_, start, end) = self.entries[at];
        self.data.slice(start as usize..end as usize)
    }

    fn key(&self, at: usize) -> &[u8] {
        let (start, end, _) = self.entries[at];
        &self.data[start as usize..end as usize]
    }
}
