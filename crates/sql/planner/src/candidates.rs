//! What was weighed for an operator, kept on request (`PlanMode::weighs`) to be shown.

/// So many are kept of an operator's, the cheapest; and the one that was chosen.
const KEPT: usize = 8;

/// One way to get an operator's rows.
#[derive(Debug, Clone, PartialEq)]
pub struct Candidate {
    /// For people: `t by index k`, `IndexJoin of a, b with c`.
    pub way: String,
    /// Of a key those that are read by it, of a join those that come out.
    pub rows: f64,
    /// In rows of a scan; of an inner join with all that is below it.
    pub cost: f64,
    /// A hint may have it chosen though another is cheaper.
    pub is_chosen: bool,
}

/// The cheapest first.
pub(crate) fn best_of(mut all: Vec<Candidate>) -> Vec<Candidate> {
    all.sort_by(|a, b| a.cost.total_cmp(&b.cost));
    let places = all.into_iter().enumerate();
    let kept = places.filter(|(place, candidate)| *place < KEPT || candidate.is_chosen);
    kept.map(|(_, candidate)| candidate).collect()
}
