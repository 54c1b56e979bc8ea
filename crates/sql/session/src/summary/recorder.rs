//! Records a session's executions in the statement summary. The session caches the counters of statements
//! that it has already run, so that recording a repeated statement needs no lock and no allocation.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ahash::AHashMap;
use ilmenite_catalog::{Catalog, TableId};
use ilmenite_parser::{Digest, ParsedStatement};
use ilmenite_plan::PlannedStatement;

use super::counters::{Counters, Sample, SummaryKey, Totals};
use super::{OperatorCounts, Summary};

/// The maximum number of counters that a session caches. The whole cache is cleared when it is full.
const KNOWN_MAX: usize = 1024;

/// A plan together with its digest, so that a cached plan is hashed only once.
pub struct DigestedPlan {
    pub planned: PlannedStatement,
    pub digest: u64,
}

impl AsRef<PlannedStatement> for DigestedPlan {
    fn as_ref(&self) -> &PlannedStatement {
        &self.planned
    }
}

impl DigestedPlan {
    pub fn new(planned: PlannedStatement) -> Arc<Self> {
        let digest = planned.digest();
        Arc::new(DigestedPlan { planned, digest })
    }
}

/// A statement execution that has just finished.
pub struct Execution<'a> {
    pub parsed: &'a ParsedStatement,
    pub kind: &'static str,
    pub plan: Option<&'a DigestedPlan>,
    pub database: &'a Option<String>,
    pub user: &'a str,
    pub account: &'a str,
    pub catalog: &'a Catalog,
    pub totals: Totals,
    /// The rows that full scans have read from each table.
    pub full_scans: &'a [(TableId, u64)],
}

impl Execution<'_> {
    pub(crate) fn operators(&self) -> OperatorCounts {
        self.plan
            .map(|plan| OperatorCounts::of(&plan.planned))
            .unwrap_or_default()
    }

    pub(super) fn key(&self) -> SummaryKey {
        SummaryKey {
            digest: self.parsed.digest.hash,
            database: self.database.clone(),
            user: self.user.to_owned(),
            account: self.account.to_owned(),
            plan: self.plan.map(|plan| plan.digest),
        }
    }

    /// Builds the descriptive data (`Sample`) that the statement summary stores for this execution. Its SQL
    /// text has secrets masked by the parser and contains no parameter values.
    pub(super) fn sample(&self, previous_plan: Option<u64>) -> Sample {
        let cut = |text: &str| text[..text.floor_char_boundary(Digest::TEXT_BYTES)].to_owned();
        let mut sample = Sample {
            kind: self.kind[..1].to_uppercase() + &self.kind[1..],
            digest_text: self.parsed.digest.text().into_owned(),
            text: cut(&self.parsed.text),
            previous_plan,
            at_ms: self.totals.last_ms,
            ..Sample::default()
        };
        let Some(plan) = self.plan else {
            return sample;
        };
        let view = self.catalog.view();
        let mut steps = Vec::new();
        plan.planned.outline(&mut |step| {
            let mut text = step.operator.to_owned();
            if let Some(table) = step.table {
                let name = &table.name.original;
                let index = step.index.map(|index| &index.name.original);
                text += &index.map_or_else(|| format!(" {name}"), |index| format!(" {name}:{index}"));
                // A temporary table belongs to no schema and is not listed.
                if let Some(database) = view.schema_of(table.id).map(|schema| &schema.name.original) {
                    sample.tables.insert(format!("{database}.{name}"));
                    sample
                        .indexes
                        .extend(index.map(|index| (database.clone(), name.clone(), index.clone())));
                }
            }
            steps.push(text);
        });
        sample.plan = cut(&steps.join(", "));
        sample
    }
}

#[derive(Default)]
pub struct Recorder {
    /// The current database to which the cached counters apply.
    database: Option<String>,
    /// The cached counters, keyed by the XOR of the statement digest and the plan digest.
    known: AHashMap<u64, Arc<Counters>>,
}

impl Recorder {
    pub fn record(&mut self, summary: &Summary, execution: &Execution<'_>) {
        if !summary.is_on.load(Relaxed) {
            return;
        }
        if !execution.full_scans.is_empty() {
            summary.count_full_scans(execution);
        }
        if self.database != *execution.database || self.known.len() >= KNOWN_MAX {
            self.database.clone_from(execution.database);
            self.known.clear();
        }
        let digests = execution.parsed.digest.hash ^ execution.plan.map_or(0, |plan| plan.digest);
        match self.known.get(&digests) {
            Some(counters) if !counters.is_evicted.load(Relaxed) => counters.record(&execution.totals),
            _ => self
                .known
                .extend(summary.enter(execution).map(|counters| (digests, counters))),
        }
    }
}
