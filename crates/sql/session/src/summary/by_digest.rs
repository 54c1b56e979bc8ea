//! Groups the statement summary by digest and database, across users and plans.

use super::counters::Counters;
use super::{Entry, OperatorCounts, Summary, SummaryKey, Totals};

/// The statistics of one digest in one database.
#[derive(Default)]
pub struct DigestStatistics {
    /// The digest, or `None` for the row that aggregates all evicted entries.
    pub digest: Option<u64>,
    pub database: Option<String>,
    pub totals: Totals,
    pub operators: OperatorCounts,
    /// The 95th, 99th and 99.9th percentiles of the execution time.
    pub quantile_nanos: [u64; 3],
    /// The SQL text, the end time and the duration of the first execution.
    pub first_text: Option<String>,
    pub first_ms: u64,
    pub first_nanos: u64,
}

impl DigestStatistics {
    fn of_counters(counters: &Counters, operators: OperatorCounts) -> Self {
        let totals = counters.read();
        let quantile = |per_mille| counters.latencies.quantile(per_mille).min(totals.max_nanos);
        DigestStatistics {
            totals,
            operators,
            quantile_nanos: [950, 990, 999].map(quantile),
            ..DigestStatistics::default()
        }
    }

    fn of_entries(entries: &[(&SummaryKey, &Entry)]) -> Option<Self> {
        let (key, first) = entries.iter().min_by_key(|(_, entry)| entry.sample.at_ms)?;
        let (counters, mut operators) = (Counters::default(), OperatorCounts::default());
        for (_, entry) in entries {
            counters.merge(&entry.counters);
            operators.add(&entry.operators, entry.counters.read().count);
        }
        Some(DigestStatistics {
            digest: Some(key.digest),
            database: key.database.clone(),
            first_text: Some(first.sample.text.clone()).filter(|text| !text.is_empty()),
            first_ms: first.sample.at_ms,
            first_nanos: first.sample_nanos,
            ..DigestStatistics::of_counters(&counters, operators)
        })
    }
}

impl Summary {
    /// Returns the statistics of all users' statements.
    pub fn by_digest(&self) -> Vec<DigestStatistics> {
        let state = self.state.lock();
        let entries: Vec<_> = state.entries.iter().collect();
        let groups = entries.chunk_by(|(a, _), (b, _)| a.digest == b.digest && a.database == b.database);
        let mut rows: Vec<_> = groups.filter_map(DigestStatistics::of_entries).collect();
        // A statement without text failed to parse, so it has no digest.
        rows.retain(|row| row.first_text.is_some());
        if state.evicted.read().count > 0 {
            rows.push(DigestStatistics {
                first_ms: state.cleared_ms.or(state.since_ms).unwrap_or_default(),
                ..DigestStatistics::of_counters(&state.evicted, state.evicted_operators)
            });
        }
        rows
    }
}
