//! Repeats a statement on MySQL without indexes and query rewrites, because those cause many of MySQL's bugs.

use crate::check::{Case, CaseRunner, DATABASE, Difference};
use crate::server::Server;
use crate::tree::Style;

pub(crate) const PLAIN_PLAN_AGREES: &str =
    "MySQL agrees with Ilmenite when its indexes and query rewrites are disabled.";

/// Runs cases on its own copies of the tables, with plain plans on the reference server.
pub(crate) struct PlainPlan {
    runner: CaseRunner,
}

impl PlainPlan {
    pub(crate) fn new(ours: &Server, peer: &Server) -> PlainPlan {
        let mut runner = CaseRunner::new(ours, std::slice::from_ref(peer), &format!("{DATABASE}0"));
        runner.style = Style::Opaque;
        PlainPlan { runner }
    }

    /// Starts new sessions with the given initialization statements.
    pub(crate) fn greet(&mut self, server: &Server, ours: &[String], peers: &[String]) {
        let switches = "SET optimizer_switch = \
                        'derived_merge=off,semijoin=off,materialization=off,derived_condition_pushdown=off'";
        self.runner.ours.move_to(server.place.clone());
        self.runner.greet(ours, &[peers, &[switches.to_owned()]].concat());
    }

    pub(crate) async fn agrees(&mut self, case: &Case, found: &Difference) -> bool {
        self.runner.confirms(case, found).await
    }
}
