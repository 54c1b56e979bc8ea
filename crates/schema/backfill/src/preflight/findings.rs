//! Counts the rows that violate each rule and retains a bounded number of examples.

use bytes::Bytes;
use ilmenite_error::Error;
use serde::{Deserialize, Serialize};

use crate::validate::Violation;

/// The maximum number of examples of one finding.
pub(super) const MAX_EXAMPLES: usize = 100;
/// The length in bytes at which an example's values are truncated.
const MAX_VALUE_BYTES: usize = 200;

/// The part of a job that detects a violation. The job fails with the error of the earliest phase.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Phase {
    Numbering,
    Scan,
    /// The sort for the key rule with this number.
    Sort(u16),
    /// The scan for foreign keys that follows an index build.
    SecondScan,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Example {
    pub values: String,
    /// The stored keys of some rows that have the values.
    pub keys: Vec<Bytes>,
    /// The number of rows that the example stands for.
    pub rows: u64,
}

/// The rows that get the same error code from the same column, index or constraint.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Finding {
    pub phase: Phase,
    pub object: String,
    pub code: u16,
    /// The error message for the first example.
    pub message: String,
    /// The smallest stored key of the examples.
    pub first_key: Bytes,
    /// The first example's position among the scanned rows of its table or partition, counted from 1. It is
    /// `None` if the message has no row number or already has the right one.
    pub row_number: Option<u64>,
    pub rows: u64,
    pub examples: Vec<Example>,
}

impl Finding {
    pub(super) fn new(phase: Phase, violation: Violation, keys: Vec<Bytes>, rows: u64) -> Self {
        let (error, mut values) = (Error::from(violation.error), violation.values);
        if values.len() > MAX_VALUE_BYTES {
            values = format!("{}…", &values[..values.floor_char_boundary(MAX_VALUE_BYTES)]);
        }
        Finding {
            phase,
            object: violation.rule,
            code: error.code,
            message: error.message,
            first_key: keys.first().cloned().unwrap_or_default(),
            row_number: None,
            rows,
            examples: vec![Example { values, keys, rows }],
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Findings(pub Vec<Finding>);

impl Findings {
    /// Merges `new` into the finding of the same kind, and returns that finding's position.
    pub(super) fn add(&mut self, new: Finding) -> usize {
        let is_same =
            |old: &Finding| (old.phase, old.code, &old.object) == (new.phase, new.code, &new.object);
        let Some(at) = self.0.iter().position(is_same) else {
            self.0.push(new);
            return self.0.len() - 1;
        };
        let old = &mut self.0[at];
        old.rows += new.rows;
        old.first_key = new.first_key.min(old.first_key.clone());
        let free = MAX_EXAMPLES.saturating_sub(old.examples.len());
        old.examples.extend(new.examples.into_iter().take(free));
        at
    }
}
