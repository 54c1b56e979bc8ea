//! Who is logged in to the pages. Known by a secret in a cookie, kept in memory only: a restart logs everybody out.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_auth::Login;
use ilmenite_base::rng;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A visit ends when nothing was looked at for so long,
const IDLE: Duration = Duration::from_secs(2 * 3600);
/// and at any rate after a working day.
const LONGEST: Duration = Duration::from_secs(12 * 3600);
/// At once. The one that was idle for the longest makes room.
const VISITS_MAX: usize = 2000;

#[derive(Clone)]
pub(crate) struct Visitor {
    pub user: String,
    pub login: Login,
    pub address: IpAddr,
    /// Each form has it: what only our own pages know, no other page can send.
    pub form_token: String,
}

struct Visit {
    visitor: Arc<Visitor>,
    began: Instant,
    seen: Instant,
}

impl Visit {
    fn is_over(&self) -> bool {
        self.seen.elapsed() >= IDLE || self.began.elapsed() >= LONGEST
    }
}

#[derive(Default)]
pub(crate) struct Visitors {
    /// By the secret of the cookie.
    visits: Mutex<HashMap<String, Visit>>,
}

pub(crate) fn secret() -> String {
    rng::hex_id() + &rng::hex_id()
}

impl Visitors {
    /// Somebody has logged in: the secret to know them by.
    pub(crate) fn enter(&self, user: String, login: Login, address: IpAddr) -> String {
        let visitor = Visitor {
            user,
            login,
            address,
            form_token: secret(),
        };
        let now = Instant::now();
        let visit = Visit {
            visitor: Arc::new(visitor),
            began: now,
            seen: now,
        };
        let mut visits = self.visits.lock();
        if visits.len() >= VISITS_MAX {
            visits.retain(|_, visit| !visit.is_over());
        }
        if visits.len() >= VISITS_MAX {
            let idle = visits.iter().min_by_key(|(_, visit)| visit.seen);
            let idle = idle.map(|(secret, _)| secret.clone());
            idle.and_then(|secret| visits.remove(&secret));
        }
        let secret = secret();
        visits.insert(secret.clone(), visit);
        secret
    }

    /// Who that is, who looks at something now. A secret is good only from where it was given to.
    pub(crate) fn find(&self, secret: &str, address: IpAddr) -> Option<Arc<Visitor>> {
        let mut visits = self.visits.lock();
        let visit = visits.get_mut(secret)?;
        if visit.is_over() {
            visits.remove(secret);
            return None;
        }
        if visit.visitor.address != address {
            return None;
        }
        visit.seen = Instant::now();
        Some(visit.visitor.clone())
    }

    pub(crate) fn leave(&self, secret: &str) {
        self.visits.lock().remove(secret);
    }
}
