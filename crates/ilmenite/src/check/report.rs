//! Formats the results of `ilmenite check` as text or JSON, and derives the exit code.

use std::fmt;

use ilmenite_store::Timestamp;
use ilmenite_table::IndexReport;
use serde_json::{Value, json};

use super::progress::CheckReadTotals;

pub(super) enum TableCheckVerdict {
    /// One report per index, with the partition name if the index is local to a partition.
    Compared(Vec<(Option<String>, IndexReport)>),
    /// The table could not be checked, for the given reason.
    Unknown(String),
}

pub(super) struct TableCheckOutcome {
    pub table: String,
    pub verdict: TableCheckVerdict,
    pub left_out: Vec<String>,
}

pub(super) struct Report {
    ts: Timestamp,
    outcomes: Vec<TableCheckOutcome>,
    read: CheckReadTotals,
}

impl TableCheckOutcome {
    fn state(&self) -> &'static str {
        match &self.verdict {
            TableCheckVerdict::Compared(indexes)
                if indexes.iter().any(|(_, index)| !index.differences.is_empty()) =>
            {
                "different"
            }
            TableCheckVerdict::Compared(_) if self.left_out.is_empty() => "equal",
            TableCheckVerdict::Compared(_) => "equal as far as checked",
            TableCheckVerdict::Unknown(_) => "not checked",
        }
    }

    /// Returns the reasons why the table, or some of its indexes, could not be checked.
    fn unknown(&self) -> impl Iterator<Item = &String> {
        let whole = match &self.verdict {
            TableCheckVerdict::Unknown(why) => Some(why),
            TableCheckVerdict::Compared(_) => None,
        };
        whole.into_iter().chain(&self.left_out)
    }

    fn json(&self) -> Value {
        let indexes = match &self.verdict {
            TableCheckVerdict::Compared(indexes) => indexes.as_slice(),
            TableCheckVerdict::Unknown(_) => &[],
        };
        let indexes = indexes.iter().map(|(partition, index)| {
            let differences = index.differences.iter();
            let differences = differences.map(|d| json!({"handle": d.handle, "entry": d.entry, "row": d.row}));
            json!({
                "index": index.index, "partition": partition, "entries_due": index.expected_entries, "entries": index.actual_entries,
                "differences": differences.collect::<Vec<_>>(),
            })
        });
        json!({
            "table": self.table, "state": self.state(), "indexes": indexes.collect::<Vec<_>>(),
            "not_checked": self.unknown().collect::<Vec<_>>(),
        })
    }
}

impl Report {
    pub(super) fn new(ts: Timestamp, outcomes: Vec<TableCheckOutcome>, read: CheckReadTotals) -> Report {
        Report { ts, outcomes, read }
    }

    fn count(&self, of: impl Fn(&TableCheckOutcome) -> bool) -> usize {
        self.outcomes.iter().filter(|outcome| of(outcome)).count()
    }

    fn different(&self) -> usize {
        self.count(|outcome| outcome.state() == "different")
    }

    /// Returns the number of tables that were skipped or only partly checked.
    fn unknown(&self) -> usize {
        self.count(|outcome| outcome.unknown().next().is_some())
    }

    pub(super) fn exit_code(&self) -> u8 {
        match (self.different(), self.unknown()) {
            (0, 0) => 0,
            (0, _) => 2,
            _ => 1,
        }
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "timestamp": self.ts.0, "tables": self.outcomes.iter().map(TableCheckOutcome::json).collect::<Vec<_>>(),
            "different": self.different(), "not_checked": self.unknown(),
            "rows_and_entries": self.read.pairs, "bytes": self.read.bytes, "seconds": self.read.seconds,
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for outcome in &self.outcomes {
            for why in outcome.unknown() {
                writeln!(f, "{}: not checked: {why}", outcome.table)?;
            }
            let TableCheckVerdict::Compared(indexes) = &outcome.verdict else {
                continue;
            };
            for (partition, index) in indexes.iter().filter(|(_, index)| !index.differences.is_empty()) {
                let partition = partition.as_ref().map(|name| format!(" partition {name}"));
                writeln!(
                    f,
                    "{}{} index {}: DIFFERENT: {} entries, {} expected",
                    outcome.table,
                    partition.unwrap_or_default(),
                    index.index,
                    index.actual_entries,
                    index.expected_entries,
                )?;
                let shown = |text: &str| {
                    if text.is_empty() {
                        "none".into()
                    } else {
                        format!("({text})")
                    }
                };
                for d in &index.differences {
                    writeln!(f, "  row {}, entry {}", shown(&d.row), shown(&d.entry))?;
                }
            }
        }
        writeln!(
            f,
            "{} tables: {} inconsistent, {} skipped or partly checked; {} rows and index entries read in \
             {:.1} s ({:.0}/s)",
            self.outcomes.len(),
            self.different(),
            self.unknown(),
            self.read.pairs,
            self.read.seconds,
            self.read.pairs_per_second(),
        )
    }
}
