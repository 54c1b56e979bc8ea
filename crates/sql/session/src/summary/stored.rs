//! Stores the statements that a node has recorded, so that the check of a migration knows them after a restart or a
//! failover. Only their normalized text is stored, because values must not outlive their rows.

use ahash::AHashMap;
use bytes::Bytes;
use ilmenite_base::{clock, json_codec};
use ilmenite_catalog::Catalog;
use ilmenite_error::Result;
use ilmenite_store::rows::{self, ConditionalWrite, ConditionalWriteOutcome};
use ilmenite_store::{KeyRange, ScanOptions, StoreRef};
use serde::{Deserialize, Serialize};

use super::{Sample, Summary, SummaryKey, SummaryRow};

const PREFIX: &[u8] = b"i/statement/";
/// The time for which a statement stays stored after its last execution.
const RETENTION_MS: u64 = 7 * 24 * 3_600_000;
/// The interval at which a statement that is still in use is stored again, and at which old ones are removed.
const REFRESH_MS: u64 = 3_600_000;
/// The number of statements above which the least recently run ones are removed.
const MAX_STATEMENTS: usize = 10_000;
/// The maximum number of statements that one transaction writes.
const WRITTEN_TOGETHER: usize = 500;

#[derive(Serialize, Deserialize)]
struct StoredStatement {
    database: Option<String>,
    account: String,
    digest: u64,
    kind: String,
    text: String,
    tables: std::collections::BTreeSet<String>,
    executions: u64,
    first_ms: u64,
    last_ms: u64,
}

json_codec!(StoredStatement);

/// The statements that this node has stored, each with the stored time of its last execution and its count.
#[derive(Default)]
pub(crate) struct StatementSaver {
    stored: AHashMap<Bytes, (u64, u64)>,
    cleaned_ms: Option<u64>,
}

fn key_of(key: &SummaryKey) -> Bytes {
    let names = format!(
        "{:016x}/{}/{}",
        key.digest,
        key.database.as_deref().unwrap_or_default(),
        key.account
    );
    [PREFIX, names.as_bytes()].concat().into()
}

impl SummaryRow {
    /// Returns the key of a query, DML or CALL that has succeeded, and that a schema change could therefore break.
    pub(crate) fn checked_key(&self) -> Option<&SummaryKey> {
        let is_checked = |key: &&SummaryKey| key.plan.is_some() || self.sample.kind == "Call";
        let is_own = self.sample.text.contains(super::COPY_COMMENT);
        self.key
            .as_ref()
            .filter(is_checked)
            .filter(|_| self.totals.count > self.totals.errors && !is_own)
    }
}

impl StatementSaver {
    /// Stores the statements that are new, or whose stored rows are out of date.
    pub(crate) async fn save(&mut self, summary: &Summary, catalog: &Catalog) -> Result<()> {
        let (mut write, mut written, now_ms) = (ConditionalWrite::default(), Vec::new(), clock::wall_ms());
        let is_due = |key: &SummaryKey, last_ms: u64, count: u64| {
            // The check treats a statement that has run only once as part of a migration.
            let is_stale =
                |(ms, stored): &(u64, u64)| last_ms > ms + REFRESH_MS || (*stored == 1 && count > 1);
            self.stored.get(&key_of(key)).is_none_or(is_stale)
        };
        for row in summary.statements_where(is_due) {
            let is_stored = |_: &&SummaryKey| !row.sample.tables.is_empty() || row.sample.kind == "Call";
            let Some(key) = row.checked_key().filter(is_stored) else {
                continue;
            };
            let stored = StoredStatement {
                database: key.database.clone(),
                account: key.account.clone(),
                digest: key.digest,
                kind: row.sample.kind.clone(),
                text: row.sample.digest_text.clone(),
                tables: row.sample.tables.clone(),
                executions: row.totals.count,
                first_ms: row.sample.at_ms,
                last_ms: row.totals.last_ms,
            };
            write.put(key_of(key), rows::encode(&stored)?);
            written.push((key_of(key), (stored.last_ms, stored.executions)));
            if written.len() == WRITTEN_TOGETHER {
                break;
            }
        }
        if written.is_empty() {
            return Ok(());
        }
        if self.cleaned_ms.is_none_or(|ms| now_ms > ms + REFRESH_MS) || self.stored.len() > MAX_STATEMENTS {
            let mut all = scan(catalog.store()).await?;
            all.sort_by_key(|row| std::cmp::Reverse(row.value.last_ms));
            let current = all.partition_point(|row| row.value.last_ms + RETENTION_MS > now_ms);
            let old = all
                .into_iter()
                .skip(current.min(MAX_STATEMENTS))
                .map(|row| row.key);
            old.filter(|key| written.iter().all(|(own, _)| own != key))
                .for_each(|key| write.delete(key));
            self.stored.clear();
            self.cleaned_ms = Some(now_ms);
        }
        if write.commit(catalog.store(), catalog.commit_options()?).await? == ConditionalWriteOutcome::Written
        {
            self.stored.extend(written);
        }
        Ok(())
    }

    /// Removes the stored statements of all nodes.
    pub(crate) async fn clear(&mut self, store: &StoreRef) -> Result<()> {
        self.stored.clear();
        Ok(store.delete_range(KeyRange::prefix(PREFIX)).await?)
    }
}

async fn scan(store: &StoreRef) -> ilmenite_catalog::Result<Vec<rows::StoredMetadataRow<StoredStatement>>> {
    Ok(rows::scan(store, KeyRange::prefix(PREFIX), ScanOptions::default()).await?)
}

/// Returns the stored statements as rows of a summary. Their samples have no values.
pub(crate) async fn stored_statements(store: &StoreRef) -> Result<Vec<SummaryRow>> {
    let (all, now_ms) = (scan(store).await?, clock::wall_ms());
    let current = all
        .into_iter()
        .map(|row| row.value)
        .filter(|stored| stored.last_ms + RETENTION_MS > now_ms);
    let row = |stored: StoredStatement| SummaryRow {
        key: Some(SummaryKey {
            digest: stored.digest,
            database: stored.database,
            account: stored.account,
            plan: Some(0),
            ..SummaryKey::default()
        }),
        sample: Sample {
            kind: stored.kind,
            digest_text: stored.text.clone(),
            text: stored.text,
            tables: stored.tables,
            at_ms: stored.first_ms,
            ..Sample::default()
        },
        totals: super::Totals {
            count: stored.executions,
            last_ms: stored.last_ms,
            ..Default::default()
        },
    };
    Ok(current.map(row).collect())
}
