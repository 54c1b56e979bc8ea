//! The login steps that all entry points share before and after the password check. The MySQL protocol runs
//! its own challenge-response exchange between those steps. Entry points that receive a plain-text password,
//! such as the web console, only need `login_by_password`.

use std::net::IpAddr;

use ilmenite_auth::{Login, TlsClient, USER_CHARS_MAX};
use ilmenite_error::{Error, Result};

use crate::node_services::NodeServices;
use crate::status::Counter;

/// The client that is attempting to log in.
#[derive(Debug, Clone, Copy)]
pub struct Caller<'a> {
    pub user: &'a str,
    pub address: IpAddr,
    /// The connection's TLS properties, or `None` if the connection is unencrypted.
    pub tls: Option<&'a TlsClient>,
    /// Whether the client connected through the Unix socket. Its `address` is then the loopback address.
    pub on_unix_socket: bool,
}

impl Caller<'_> {
    /// Returns the host that is matched against accounts. As in MySQL, it is `localhost` on the Unix socket.
    pub fn host(&self) -> String {
        match self.on_unix_socket {
            true => "localhost".to_owned(),
            false => self.address.to_string(),
        }
    }

    /// Returns whether the connection satisfies `require_secure_transport`.
    fn is_secure(&self) -> bool {
        self.tls.is_some() || self.on_unix_socket
    }
}

/// A password check in progress. Dropping it counts as a failed login, because a client can learn that a
/// guess is wrong before the check ends: `caching_sha2_password` then asks for full authentication.
pub struct PasswordCheck<'a> {
    engine: &'a NodeServices,
    caller: Caller<'a>,
    login: &'a Login,
    /// Whether the client supplied a password, correct or not.
    with_password: bool,
    is_finished: bool,
}

impl PasswordCheck<'_> {
    /// Finishes the login with the result of the check.
    pub fn finish(mut self, proved: bool) -> Result<()> {
        self.record(proved)
    }

    fn record(&mut self, proved: bool) -> Result<()> {
        self.is_finished = true;
        let (engine, caller, host) = (self.engine, self.caller, self.caller.host());
        let error = match self.login.settle(&host, proved) {
            Ok(()) if proved && self.login.is_met_by(caller.tls) => {
                engine.guesses.succeeded(caller.address, caller.user);
                return Ok(());
            }
            Ok(()) => Error::access_denied(caller.user, &host, if self.with_password { "YES" } else { "NO" }),
            Err(blocked) => blocked,
        };
        engine.guesses.failed(caller.address, caller.user);
        tracing::info!(target: "audit", user = caller.user, host, error = error.message, "login refused");
        engine.count_refused_login();
        Err(error)
    }
}

impl Drop for PasswordCheck<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            // No client is waiting for the error.
            drop(self.record(false));
        }
    }
}

impl NodeServices {
    /// Starts a login and returns the account to authenticate against. A client with earlier failures is
    /// delayed first. An unknown user gets a decoy account, so that user names cannot be probed.
    pub async fn begin_login(&self, caller: Caller<'_>) -> Result<Login> {
        // A name that is too long for any account is rejected without creating a throttling record.
        let login = if let Some((end, _)) = caller.user.char_indices().nth(USER_CHARS_MAX) {
            Err(Error::access_denied(&caller.user[..end], caller.address, "YES"))
        } else if self.guesses.take_turn(caller.address, caller.user).await {
            self.login(caller.user, &caller.host(), caller.is_secure())
        } else {
            Err(Error::too_many_connections())
        };
        login.inspect_err(|_| self.count_refused_login())
    }

    /// Call this when the client has presented its credentials, and before verifying them.
    pub fn begin_password_check<'a>(
        &'a self,
        caller: Caller<'a>,
        login: &'a Login,
        with_password: bool,
    ) -> PasswordCheck<'a> {
        PasswordCheck {
            engine: self,
            caller,
            login,
            with_password,
            is_finished: false,
        }
    }

    fn count_refused_login(&self) {
        self.registry.counters.increment(Counter::Ilmenite_logins_refused);
    }

    /// Ends the delays that earlier failed logins cause on this node, for FLUSH HOSTS.
    pub fn forget_failed_logins(&self) {
        self.guesses.forget_failures();
    }

    /// Performs a complete login for an entry point that receives a plain-text password.
    pub async fn login_by_password(&self, caller: Caller<'_>, password: &str) -> Result<Login> {
        let login = self.begin_login(caller).await?;
        let check = self.begin_password_check(caller, &login, !password.is_empty());
        let proved = match password {
            "" => login.is_passwordless(),
            password => login.verify_password(password.as_bytes()).await,
        };
        check.finish(proved)?;
        Ok(login)
    }

    /// Revalidates an earlier login against the current accounts and returns the updated login. Returns
    /// `None` if the caller could no longer log in to the same account with the same password.
    pub fn renewed(&self, login: &Login, caller: Caller<'_>) -> Option<Login> {
        let renewed = self.login(caller.user, &caller.host(), caller.is_secure()).ok()?;
        let (was, is) = (&login.account, &renewed.account);
        let same = (&was.user, &was.host, &was.credential) == (&is.user, &is.host, &is.credential)
            && was.password.changed_ms == is.password.changed_ms;
        (same && !renewed.is_decoy && renewed.is_met_by(caller.tls)).then_some(renewed)
    }
}
