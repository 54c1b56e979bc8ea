//! Stores the console's login sessions. A session is identified by a secret in a cookie. Sessions are held in
//! memory only, so a restart logs out all users.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_auth::Login;
use ilmenite_base::rng;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A session expires after this much time without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2 * 3600);
/// A session expires at this age even if it is in use.
const LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// The maximum number of sessions. At the limit, a login evicts the least recently used session.
const SESSIONS_MAX: usize = 2000;

#[derive(Clone)]
pub(crate) struct SessionUser {
    pub user: String,
    pub login: Login,
    pub address: IpAddr,
    /// The CSRF token, which every form must send back. Pages of other sites cannot read it.
    pub form_token: String,
}

struct LoginSession {
    viewer: Arc<SessionUser>,
    created: Instant,
    last_used: Instant,
}

impl LoginSession {
    fn is_expired(&self) -> bool {
        self.last_used.elapsed() >= IDLE_TIMEOUT || self.created.elapsed() >= LIFETIME
    }
}

#[derive(Default)]
pub(crate) struct SessionStore {
    /// The sessions, keyed by the secret in the cookie.
    sessions: Mutex<HashMap<String, LoginSession>>,
}

pub(crate) fn secret() -> String {
    rng::hex_id() + &rng::hex_id()
}

impl SessionStore {
    /// Creates a session and returns the secret for its cookie.
    pub(crate) fn create(&self, user: String, login: Login, address: IpAddr) -> String {
        let viewer = SessionUser {
            user,
            login,
            address,
            form_token: secret(),
        };
        let now = Instant::now();
        let session = LoginSession {
            viewer: Arc::new(viewer),
            created: now,
            last_used: now,
        };
        let mut sessions = self.sessions.lock();
        if sessions.len() >= SESSIONS_MAX {
            sessions.retain(|_, session| !session.is_expired());
        }
        if sessions.len() >= SESSIONS_MAX {
            let idle = sessions.iter().min_by_key(|(_, session)| session.last_used);
            let idle = idle.map(|(secret, _)| secret.clone());
            idle.and_then(|secret| sessions.remove(&secret));
        }
        let secret = secret();
        sessions.insert(secret.clone(), session);
        secret
    }

    /// Returns the session's user and resets the idle timer. A secret is valid only from the IP address to
    /// which it was issued.
    pub(crate) fn find(&self, secret: &str, address: IpAddr) -> Option<Arc<SessionUser>> {
        let mut sessions = self.sessions.lock();
        let session = sessions.get_mut(secret)?;
        if session.is_expired() {
            sessions.remove(secret);
            return None;
        }
        if session.viewer.address != address {
            return None;
        }
        session.last_used = Instant::now();
        Some(session.viewer.clone())
    }

    pub(crate) fn remove(&self, secret: &str) {
        self.sessions.lock().remove(secret);
    }
}
