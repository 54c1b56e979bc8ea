//! Gets a second opinion on a difference from additional reference servers, called arbiters.
//!
//! MySQL and MariaDB have bugs and undocumented behaviour too. These show up as disagreements between the two
//! products, between two versions of one product, or between two plans on one server. Consulting an arbiter
//! is more precise than matching a pattern from the list of known differences.

use crate::check::{Case, CaseRunner, Difference};
use crate::client::Outcome;
use crate::compare::{ComparisonMode, difference, is_repeated};
use crate::generator::Dialect;
use crate::server::Server;
use crate::tree::Style;

/// The error codes of a server that does not support a construct, or that failed to create a table or view
/// using that construct.
const NOT_UNDERSTOOD: &[u16] = &[1054, 1064, 1146, 1221, 1235, 1305, 1582, 1630];

/// An additional reference server. A test case's tables are created on it only when it is consulted.
pub(crate) struct Arbiter {
    pub(crate) stand: CaseRunner,
    pub(crate) dialect: Dialect,
    /// Whether this arbiter is the main reference server itself, queried again in a form that its optimizer
    /// cannot rewrite.
    is_peer: bool,
}

/// The verdict of an additional reference server (an arbiter) on a result in which Ilmenite and the main
/// reference server differ. Later variants are stronger evidence that Ilmenite is right.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ArbiterVerdict {
    /// The arbiter cannot run or judge the case.
    None,
    /// The arbiter agrees with the main reference server, and not with Ilmenite.
    AsPeer,
    /// The arbiter agrees with neither Ilmenite nor the main reference server, so there is no behaviour that
    /// applications can rely on.
    Third,
    AsIlmenite,
    /// The main reference server's result depends on its query plan, and its unoptimized result agrees with
    /// Ilmenite's.
    PeerAsIlmenite,
}

impl Arbiter {
    /// Creates an arbiter that keeps its own copies of the tables in `database`.
    pub(crate) fn new(ours: &Server, server: &Server, dialect: Dialect, database: &str) -> Arbiter {
        let mut stand = CaseRunner::new(ours, std::slice::from_ref(server), database);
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

    /// Returns the statement that disables query rewrites on the arbiter. Arbiters use neither indexes nor
    /// rewrites, because those cause many of MySQL's and MariaDB's bugs.
    pub(crate) fn plain_plans(&self) -> String {
        let pushdown = match self.dialect {
            Dialect::MariaDb => "condition_pushdown_for_derived",
            Dialect::MySql | Dialect::Ilmenite => "derived_condition_pushdown",
        };
        format!("SET optimizer_switch = 'derived_merge=off,semijoin=off,materialization=off,{pushdown}=off'")
    }

    /// Returns whether Ilmenite repeats its original result on the tables that were freshly created for this
    /// arbiter. If not, the arbiter's verdict does not apply, because the original result may have depended
    /// on stale state in a cache or in the store.
    async fn answers_as_before(&mut self, case: &Case, found: &Difference) -> bool {
        let given = case.given.of_statement(&case.subject[0].sql(Style::Plain));
        let is_same = match (found.seen.first(), &self.stand.our_outcome) {
            (Some((_, before)), Some(now)) => is_repeated(before, now, given),
            _ => false,
        };
        match found.seen.get(2) {
            Some((table, before)) if is_same => {
                is_repeated(before, &self.stand.ours.run(table).await, ComparisonMode::ROWS)
            }
            _ => is_same,
        }
    }

    async fn opinion(&mut self, case: &Case, found: &Difference) -> ArbiterVerdict {
        let own = self.stand.judge(case).await;
        let refusal = self.stand.peers_error;
        if self.stand.is_peer_gone || refusal.is_some_and(|code| NOT_UNDERSTOOD.contains(&code)) {
            return ArbiterVerdict::None;
        }
        if !self.answers_as_before(case, found).await {
            return ArbiterVerdict::None;
        }
        let is_refused_here = matches!(found.seen.first(), Some((_, Outcome::Error { .. })));
        if own.is_none() && refusal.is_some() == is_refused_here {
            return match self.is_peer {
                true => ArbiterVerdict::PeerAsIlmenite,
                false => ArbiterVerdict::AsIlmenite,
            };
        }
        // The arbiter disagrees with Ilmenite. Ignore its result if it is the main reference server itself,
        // or if it is MariaDB and the case involves JSON, which MariaDB treats as text. In those cases, yet
        // another result would be no evidence in Ilmenite's favour.
        if self.is_peer || self.dialect == Dialect::MariaDb && case.mentions("JSON") {
            return ArbiterVerdict::None;
        }
        match (own.as_ref().and_then(|own| own.seen.last()), found.seen.last()) {
            (Some((_, own)), Some((_, peers))) if difference(own, peers, case.given).is_none() => {
                ArbiterVerdict::AsPeer
            }
            _ => ArbiterVerdict::Third,
        }
    }
}

/// Consults the additional reference servers about a difference, and returns the verdict that most favours
/// Ilmenite. An outcome that is a bug in itself, such as a lost connection, is never excused.
pub(crate) async fn ask(arbiters: &mut [Arbiter], case: &Case, found: &Difference) -> ArbiterVerdict {
    let mut best = ArbiterVerdict::None;
    for arbiter in arbiters {
        if best >= ArbiterVerdict::AsIlmenite || found.is_fault() {
            break;
        }
        best = best.max(arbiter.opinion(case, found).await);
    }
    best
}
