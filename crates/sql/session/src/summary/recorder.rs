//! A session's way into the summary: it keeps the counters of the statements that it has run, so that counting one again takes no
//! lock and allocates nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use ahash::AHashMap;
use ilmenite_catalog::Catalog;
use ilmenite_parser::{Digest, Parsed};
use ilmenite_planner::Planned;

use super::Summary;
use super::figures::{Counters, Key, Sample, Totals};

/// With so many a session forgets them all, and asks again for those that it still needs.
const KNOWN_MAX: usize = 1024;

/// A plan with its digest: one that is kept is hashed once.
pub(crate) struct DigestedPlan {
    pub planned: Planned,
    pub digest: u64,
}

impl AsRef<Planned> for DigestedPlan {
    fn as_ref(&self) -> &Planned {
        &self.planned
    }
}

impl DigestedPlan {
    pub(crate) fn new(planned: Planned) -> Arc<Self> {
        let digest = planned.digest();
        Arc::new(DigestedPlan { planned, digest })
    }
}

/// A statement that has just ended.
pub(crate) struct Execution<'a> {
    pub parsed: &'a Parsed,
    pub kind: &'static str,
    pub plan: Option<&'a DigestedPlan>,
    pub database: &'a Option<String>,
    pub user: &'a str,
    pub catalog: &'a Catalog,
    pub totals: Totals,
}

impl Execution<'_> {
    pub(super) fn key(&self) -> Key {
        Key {
            digest: self.parsed.digest.hash,
            database: self.database.clone(),
            user: self.user.to_owned(),
            plan: self.plan.map(|plan| plan.digest),
        }
    }

    /// Its text is the one that the parser has masked secrets in, and has no values of parameters.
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
                // A temporary table is in no schema.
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
pub(crate) struct Recorder {
    /// In which those that are known ran.
    database: Option<String>,
    /// By both digests in one.
    known: AHashMap<u64, Arc<Counters>>,
}

impl Recorder {
    pub(crate) fn record(&mut self, summary: &Summary, execution: &Execution<'_>) {
        if !summary.is_on.load(Relaxed) {
            return;
        }
        if self.database != *execution.database || self.known.len() >= KNOWN_MAX {
            self.database.clone_from(execution.database);
            self.known.clear();
        }
        let digests = execution.parsed.digest.hash ^ execution.plan.map_or(0, |plan| plan.digest);
        match self.known.get(&digests) {
            Some(counters) if !counters.is_evicted.load(Relaxed) => counters.add(&execution.totals),
            _ => self
                .known
                .extend(summary.enter(execution).map(|counters| (digests, counters))),
        }
    }
}
