//! A second opinion on a difference. MySQL and MariaDB have faults too, and ways that no document promises: they show in that the two,
//! two versions of one, or two plans of one, do not agree with each other. Asking is exact where a pattern in a list of known differences is not.

use crate::check::{Case, Difference, Stand};
use crate::client::Outcome;
use crate::compare::{Given, difference, is_repeated};
use crate::make::Dialect;
use crate::server::Server;
use crate::tree::Style;

/// Errors of a server that lacks a construct, or the table or view that was to be made with one.
const NOT_UNDERSTOOD: &[u16] = &[1054, 1064, 1146, 1221, 1235, 1305, 1582, 1630];

/// Another server beside Ilmenite, which is given a case's tables only when it is asked.
pub(crate) struct Arbiter {
    pub(crate) stand: Stand,
    pub(crate) dialect: Dialect,
    /// It is the peer itself, asked in other words.
    is_peer: bool,
}

/// The later, the more it speaks for Ilmenite's answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Opinion {
    /// It does not understand the case.
    None,
    /// It answers as the peer does.
    AsPeer,
    /// It has an answer of its own: there is none that applications can rely on.
    Third,
    AsIlmenite,
    /// The peer has two answers to one question, and Ilmenite's is the one that no plan has a part in.
    PeerAsIlmenite,
}

impl Arbiter {
    /// With tables of its own in `database`.
    pub(crate) fn new(ours: &Server, server: &Server, dialect: Dialect, database: &str) -> Arbiter {
        let mut stand = Stand::new(ours, std::slice::from_ref(server), database);
        stand.style = Style::NoIndex;
        Arbiter {
            stand,
            dialect,
            is_peer: false,
        }
    }

    pub(crate) fn of_peer(ours: &Server, peer: &Server, dialect: Dialect, database: &str) -> Arbiter {
        let mut arbiter = Arbiter::new(ours, peer, dialect, database);
        (arbiter.stand.style, arbiter.is_peer) = (Style::Opaque, true);
        arbiter
    }

    /// Arbiters read no index and rewrite no query: many faults of theirs lie there.
    pub(crate) fn plain_plans(&self) -> String {
        let pushdown = match self.dialect {
            Dialect::MariaDb => "condition_pushdown_for_derived",
            Dialect::MySql | Dialect::Ilmenite => "derived_condition_pushdown",
        };
        format!("SET optimizer_switch = 'derived_merge=off,semijoin=off,materialization=off,{pushdown}=off'")
    }

    /// The arbiter is held against Ilmenite on new tables. Where that has another answer now, nothing is said of the one that was
    /// found: it may have come of what a cache or the store had kept.
    async fn answers_as_before(&mut self, case: &Case, found: &Difference) -> bool {
        let given = case.given.of_statement(&case.subject[0].sql(Style::Plain));
        let is_same = match (found.seen.first(), &self.stand.our_outcome) {
            (Some((_, before)), Some(now)) => is_repeated(before, now, given),
            _ => false,
        };
        match found.seen.get(2) {
            Some((table, before)) if is_same => {
                is_repeated(before, &self.stand.ours.run(table).await, Given::ROWS)
            }
            _ => is_same,
        }
    }

    async fn opinion(&mut self, case: &Case, found: &Difference) -> Opinion {
        let own = self.stand.judge(case).await;
        let refusal = self.stand.peers_error;
        if self.stand.is_peer_gone || refusal.is_some_and(|code| NOT_UNDERSTOOD.contains(&code)) {
            return Opinion::None;
        }
        if !self.answers_as_before(case, found).await {
            return Opinion::None;
        }
        let is_refused_here = matches!(found.seen.first(), Some((_, Outcome::Error { .. })));
        if own.is_none() && refusal.is_some() == is_refused_here {
            return match self.is_peer {
                true => Opinion::PeerAsIlmenite,
                false => Opinion::AsIlmenite,
            };
        }
        // That the peer has yet another answer says nothing for Ilmenite's. To MariaDB, JSON is text.
        if self.is_peer || self.dialect == Dialect::MariaDb && case.mentions("JSON") {
            return Opinion::None;
        }
        match (own.as_ref().and_then(|own| own.seen.last()), found.seen.last()) {
            (Some((_, own)), Some((_, peers))) if difference(own, peers, case.given).is_none() => {
                Opinion::AsPeer
            }
            _ => Opinion::Third,
        }
    }
}

/// The most that any of them says for Ilmenite. Nothing speaks for a fault that needs no peer to be seen.
pub(crate) async fn ask(arbiters: &mut [Arbiter], case: &Case, found: &Difference) -> Opinion {
    let mut best = Opinion::None;
    for arbiter in arbiters {
        if best >= Opinion::AsIlmenite || found.is_fault() {
            break;
        }
        best = best.max(arbiter.opinion(case, found).await);
    }
    best
}
