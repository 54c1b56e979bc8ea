//! The alternative plans that the optimizer compared for an operator. They are recorded for display if
//! `PlanMode::weighs` is set.

use ilmenite_plan::Candidate;

/// The number of cheapest alternative plans recorded for each operator. The chosen plan is always recorded as
/// well.
const KEPT: usize = 8;

/// Returns the `KEPT` cheapest candidates and the chosen candidate, sorted by ascending cost.
pub(crate) fn best_of(mut all: Vec<Candidate>) -> Vec<Candidate> {
    all.sort_by(|a, b| a.cost.total_cmp(&b.cost));
    let places = all.into_iter().enumerate();
    let kept = places.filter(|(place, candidate)| *place < KEPT || candidate.is_chosen);
    kept.map(|(_, candidate)| candidate).collect()
}
