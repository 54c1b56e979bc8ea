//! The counters that an INSERT, REPLACE or LOAD DATA statement reports.

#[derive(Debug, Clone, Default)]
pub struct InsertSummary {
    pub affected: u64,
    /// The number of valid rows, whether or not they were inserted.
    pub records: u64,
    pub duplicates: u64,
    /// The first generated AUTO_INCREMENT value of an inserted row. It becomes the result of
    /// LAST_INSERT_ID().
    pub first_generated: Option<u64>,
    /// The AUTO_INCREMENT value of the last row, whether generated or explicit.
    pub(super) last_id: Option<u64>,
    /// Whether any row was inserted or changed.
    pub(super) wrote: bool,
    /// Whether the statement can insert several rows, in which case the client receives the "Records: …"
    /// summary.
    pub(crate) several: bool,
}

impl InsertSummary {
    /// Returns the insert ID to report to the client. `set` is the argument of LAST_INSERT_ID(n), if the
    /// statement called it.
    pub(crate) fn reported_insert_id(&self, set: Option<u64>) -> Option<u64> {
        let last = self.last_id.filter(|_| self.wrote);
        self.first_generated.or(set).or(last)
    }
}
