//! The alternative plans that the optimizer compared for an operator. They are recorded for display if
//! `PlanMode::weighs` is set.

/// The number of cheapest alternative plans recorded for each operator. The chosen plan is always recorded as
/// well.
const KEPT: usize = 8;

/// An access path or join method that the optimizer considered for an operator.
#[derive(Debug, Clone, PartialEq)]
pub struct Candidate {
    /// A human-readable description, such as `t by index k` or `IndexJoin of a, b with c`.
    pub way: String,
    /// The estimated number of rows: rows scanned for an access path, or rows produced for a join.
    pub rows: f64,
    /// The estimated cost, where scanning one row costs 1. For an inner join, it includes the cost of the
    /// inputs.
    pub cost: f64,
    /// Whether the optimizer chose this candidate. A hint can force the choice of a candidate that is not the
    /// cheapest.
    pub is_chosen: bool,
}

/// Returns the `KEPT` cheapest candidates and the chosen candidate, sorted by ascending cost.
pub(crate) fn best_of(mut all: Vec<Candidate>) -> Vec<Candidate> {
    all.sort_by(|a, b| a.cost.total_cmp(&b.cost));
    let places = all.into_iter().enumerate();
    let kept = places.filter(|(place, candidate)| *place < KEPT || candidate.is_chosen);
    kept.map(|(_, candidate)| candidate).collect()
}
