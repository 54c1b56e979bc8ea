//! The login steps that all entry points share before and after the password check. The MySQL protocol runs
//! its own challenge-response exchange between those steps. Entry points that receive a plain-text password,
//! such as the web console, only need `login_by_password`.

use std::net::IpAddr;

use ilmenite_auth::{Login, TlsClient, USER_CHARS_MAX};
use ilmenite_error::{Error, Result};

use crate::node_services::NodeServices;

/// The client that is attempting to log in.
#[derive(Debug, Clone, Copy)]
pub struct Caller<'a> {
    pub user: &'a str,
    pub address: IpAddr,
    /// The connection's TLS properties, or `None` if the connection is unencrypted.
    pub tls: Option<&'a TlsClient>,
}

impl NodeServices {
    /// Starts a login and returns the account to authenticate against. A client with earlier failures is
    /// delayed first. An unknown user gets a decoy account, so that user names cannot be probed.
    pub async fn begin_login(&self, caller: Caller<'_>) -> Result<Login> {
        // A name that is too long for any account is rejected without creating a throttling record.
        if let Some((end, _)) = caller.user.char_indices().nth(USER_CHARS_MAX) {
            return Err(Error::access_denied(&caller.user[..end], caller.address, "YES"));
        }
        if !self.guesses.take_turn(caller.address, caller.user).await {
            return Err(Error::too_many_connections());
        }
        self.login(caller.user, &caller.address.to_string(), caller.tls.is_some())
    }

    /// Finishes a login with the result of the password check. `with_password` is whether the client supplied
    /// a password, correct or not.
    pub fn end_login(
        &self,
        caller: Caller<'_>,
        login: &Login,
        proved: bool,
        with_password: bool,
    ) -> Result<()> {
        let Caller { user, address, tls } = caller;
        let host = address.to_string();
        let with_password = if with_password { "YES" } else { "NO" };
        let refused = match login.settle(&host, proved) {
            Err(blocked) => Some(blocked),
            Ok(()) if proved && login.is_met_by(tls) => None,
            Ok(()) => Some(Error::access_denied(user, &host, with_password)),
        };
        match refused {
            Some(error) => {
                self.guesses.failed(address, user);
                tracing::info!(target: "audit", user, host, error = error.message, "login refused");
                Err(error)
            }
            None => {
                self.guesses.succeeded(address, user);
                Ok(())
            }
        }
    }

    /// Performs a complete login for an entry point that receives a plain-text password.
    pub async fn login_by_password(&self, caller: Caller<'_>, password: &str) -> Result<Login> {
        let login = self.begin_login(caller).await?;
        let proved = match password {
            "" => login.is_passwordless(),
            password => login.verify_password(password.as_bytes()).await,
        };
        self.end_login(caller, &login, proved, !password.is_empty())?;
        Ok(login)
    }

    /// Revalidates an earlier login against the current accounts and returns the updated login. Returns
    /// `None` if the caller could no longer log in to the same account with the same password.
    pub fn renewed(&self, login: &Login, caller: Caller<'_>) -> Option<Login> {
        let Caller { user, address, tls } = caller;
        let renewed = self.login(user, &address.to_string(), tls.is_some()).ok()?;
        let (was, is) = (&login.account, &renewed.account);
        let same = (&was.user, &was.host, &was.credential) == (&is.user, &is.host, &is.credential)
            && was.password.changed_ms == is.password.changed_ms;
        (same && !renewed.is_decoy && renewed.is_met_by(tls)).then_some(renewed)
    }
}
