//! Simulates a newer Ilmenite version that shares the store with the nodes.
//!
//! It changes a table as a DDL owner would, waiting for all nodes after each step. It first writes a
//! definition that the nodes cannot read. Later it restores a readable definition, either unchanged or with
//! an additional index.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_catalog::{
    IndexColumn, IndexInfo, Meta, MetaReader, Name, NodeInfo, SchemaDiff, SchemaState, SchemaVersion,
    TableInfo,
};
use ilmenite_codec::key::{decode_record_handle, record_range};
use ilmenite_ddl::JobStage;
use ilmenite_store::{Check, CommitOptions, Transaction, TxnMode, run_txn};
use ilmenite_table::IndexCodec;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::jobs::live_jobs;
use crate::sim::Sim;
use crate::store_state::table_of;

/// The maximum time to wait for the nodes to acknowledge a schema version. After this time, the simulated
/// newer Ilmenite version skips its planned change to the table.
const PATIENCE: Duration = Duration::from_secs(40);
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// A table state that the nodes do not recognize.
const NEWER_STATE: u8 = 9;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Makes a table unreadable for the duration `lasts`, counted from when all nodes have seen the change. If
/// `adds` is set, also adds an index, unless a job is running on the table.
pub async fn visit(sim: Arc<Sim>, number: usize, lasts: Duration, adds: bool) {
    if let Err(error) = NewerVersionChange::run(&sim, number, lasts, adds).await {
        sim.violation(format!("the simulated newer version failed: {error}"));
    }
}

struct NewerVersionChange<'a> {
    sim: &'a Sim,
    schema_id: i64,
    /// The original table definition.
    table: TableInfo,
    key: Bytes,
    /// The serialized definition that is currently stored under `key`.
    row: Bytes,
    /// The job ID under which the simulated newer version asks the nodes to acknowledge a schema version.
    job_id: i64,
}

impl<'a> NewerVersionChange<'a> {
    async fn run(sim: &'a Sim, number: usize, lasts: Duration, adds: bool) -> Result<()> {
        let name = sim.table_name(number);
        let rows = sim.world.pairs(b"m").into_iter();
        let mut tables = rows.filter_map(|(key, row)| {
            table_of(&key)?;
            let table: TableInfo = serde_json::from_slice(&row).ok()?;
            Some((key, row, table))
        });
        let Some((key, row, table)) = tables.find(|(_, _, table)| table.name.lower == name) else {
            // A concurrent call has already made the table unreadable.
            return Ok(());
        };
        let meta = MetaReader::at(&sim.truth, sim.truth.timestamp().await?);
        let version = meta.schema_version().await?;
        let schemas = meta.schemas().await?;
        let schema = schemas.iter().find(|schema| schema.name.lower == "test");
        let job_id = run_txn(&sim.truth, CommitOptions::default(), |txn| {
            Box::pin(async move { Meta::new(txn).alloc_global_ids(1).await })
        })
        .await?;
        let mut visit = NewerVersionChange {
            sim,
            schema_id: schema.ok_or("database 'test' does not exist")?.id,
            table,
            key,
            row,
            job_id,
        };
        // Wait until all nodes have loaded the current schema version before publishing the next one. Nodes
        // must never be two schema versions apart, even if a newer Ilmenite version makes the change.
        if visit.is_everywhere(version).await? {
            visit.acquire_and_release(lasts, adds).await?;
        }
        visit.ask_no_more().await
    }

    async fn acquire_and_release(&mut self, lasts: Duration, adds: bool) -> Result<()> {
        let before = self.row.clone();
        let mut newer: Value = serde_json::from_slice(&before)?;
        newer["state"] = NEWER_STATE.into();
        let Some(version) = self.step(newer.to_string().into()).await? else {
            // A job changed the table concurrently.
            return Ok(());
        };
        let (log, table_id) = (&self.sim.world.log, self.table.id);
        log.event(&[312, table_id as u64], || {
            format!("table {table_id} is unreadable on all nodes for {lasts:?}")
        });
        let all_know = self.is_everywhere(version).await?;
        // Add the index only if no job has started on the table, because the two changes would conflict.
        // Queued jobs are harmless, because they cannot start while the table is unreadable.
        let at_work = |job: &ilmenite_ddl::Job| job.table_id == table_id && job.stage != JobStage::Begin;
        let after = match adds && all_know && !live_jobs(self.sim).iter().any(at_work) {
            true => serde_json::to_vec(&self.with_index()?)?.into(),
            false => before,
        };
        tokio::time::sleep(lasts).await;
        if self.step(after).await?.is_none() {
            return Err(format!("a node overwrote the unreadable definition of table {table_id}").into());
        }
        log.event(&[313, table_id as u64], || {
            format!("table {table_id} can be read again")
        });
        Ok(())
    }

    /// Writes a new table definition and returns the resulting schema version. Returns `None` if the table
    /// was changed concurrently.
    async fn step(&mut self, row: Bytes) -> Result<Option<SchemaVersion>> {
        let diff = SchemaDiff {
            schema_id: self.schema_id,
            table_id: self.table.id,
            ..SchemaDiff::default()
        };
        let made = run_txn(&self.sim.truth, CommitOptions::default(), |txn| {
            let (diff, row) = (diff.clone(), row.clone());
            let (key, before) = (self.key.clone(), self.row.clone());
            Box::pin(async move {
                if txn.get(&key).await? != Some(before) {
                    return Ok::<_, ilmenite_catalog::Error>(None);
                }
                txn.put(key, row, Check::Unchanged)?;
                Ok(Some(Meta::new(txn).bump_schema_version(diff).await?))
            })
        })
        .await?;
        if made.is_some() {
            self.row = row;
        }
        Ok(made)
    }

    /// Waits until every node has loaded `version` and no transaction uses an older definition of the table.
    /// Returns false on timeout.
    async fn is_everywhere(&self, version: SchemaVersion) -> Result<bool> {
        let table_ids = [self.table.id];
        let question = json!({
            "job_id": self.job_id, "owner": "newer", "epoch": 0, "version": version, "table_ids": table_ids
        });
        let question = Bytes::from(question.to_string());
        let (key, prefix) = (self.sync_request_key(), format!("i/sync/{}/", self.job_id));
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            // Write the request for schema version acknowledgements again if it is missing, because a new DDL
            // owner deletes requests that it did not create.
            if self.sim.world.with_memory(|memory, _| memory.newest(&key)) != Some(question.clone()) {
                self.write(vec![(key.clone(), Some(question.clone()))]).await?;
            }
            let now = self.sim.truth.timestamp().await?;
            let nodes = self.sim.world.pairs(b"i/node/").into_iter();
            let nodes = nodes.map(|(_, row)| serde_json::from_slice::<NodeInfo>(&row));
            let nodes = nodes.collect::<std::result::Result<Vec<_>, _>>()?;
            let answers: BTreeMap<Bytes, Bytes> =
                self.sim.world.pairs(prefix.as_bytes()).into_iter().collect();
            let holds = |node: &NodeInfo| {
                let answer = answers.get(format!("{prefix}{}", node.id).as_bytes());
                let answer = answer.and_then(|row| serde_json::from_slice::<Value>(row).ok());
                answer.is_some_and(|said| {
                    said["version"].as_i64() >= Some(version) && said["blockers"] == json!([])
                })
            };
            if nodes.iter().filter(|node| node.lease_end >= now).all(holds) {
                return Ok(true);
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        Ok(false)
    }

    fn sync_request_key(&self) -> Bytes {
        format!("i/mdl/newer{}", self.job_id).into()
    }

    async fn ask_no_more(&self) -> Result<()> {
        // Delete the request for schema version acknowledgements first, so that the nodes write no more of
        // them.
        self.write(vec![(self.sync_request_key(), None)]).await?;
        let answers = self
            .sim
            .world
            .pairs(format!("i/sync/{}/", self.job_id).as_bytes());
        self.write(answers.into_iter().map(|(key, _)| (key, None)).collect())
            .await
    }

    async fn write(&self, rows: Vec<(Bytes, Option<Bytes>)>) -> Result<()> {
        let mut txn = Transaction::begin(&self.sim.truth, TxnMode::Optimistic).await?;
        for (key, value) in rows {
            match value {
                Some(value) => txn.put(key, value, Check::None)?,
                None => txn.delete(key, Check::None)?,
            }
        }
        txn.commit(CommitOptions::default()).await?;
        Ok(())
    }

    /// Builds an additional index for all rows and returns the table definition that includes it. No node can
    /// write to the table at this point.
    fn with_index(&self) -> Result<TableInfo> {
        let mut table = self.table.clone();
        let offset = table.columns.iter().position(|column| column.name.lower == "a");
        let part = IndexColumn {
            name: Name::new("a"),
            offset: offset.ok_or("column 'a' does not exist")?,
            length: -1,
            descending: false,
            unknown: Default::default(),
        };
        table.max_idx_id += 1;
        let number = self.sim.jobs.next_index.fetch_add(1, Ordering::Relaxed);
        let mut index = IndexInfo {
            id: table.max_idx_id,
            name: Name::new(format!("n{number}")),
            columns: vec![part],
            state: SchemaState::Public,
            comment: String::new(),
            unique: false,
            primary: false,
            invisible: false,
            condition: String::new(),
            kind: Default::default(),
            using_btree: false,
            value_version: 1,
            readable_since: 0,
            building_job: None,
            implicit: false,
            local: false,
            global: Default::default(),
            unknown: Default::default(),
        };
        let mut encoder = IndexCodec::new(&table, &index)?.encoder()?;
        let mut entries = Vec::new();
        for place in table.physical_ids() {
            encoder.set_table(place);
            for (row_key, row) in self.sim.world.pairs(&record_range(place).0) {
                let (mut key, mut value) = (Vec::new(), Vec::new());
                encoder.encode_row(&row, decode_record_handle(&row_key)?, &mut key, &mut value)?;
                entries.push((key, value));
            }
        }
        let mut core = self.sim.world.core.lock();
        let now = core.timestamp(self.sim.world.log.now_ms());
        for (key, value) in entries {
            core.memory.put(key.into(), now, Some(value.into()));
        }
        index.readable_since = now.0;
        table.indexes.push(index);
        Ok(table)
    }
}
