//! Logging in, by whichever door: what all of them have in common around the proof itself. The MySQL protocol has its own ways
//! to prove a password; where it comes in clear, as from a web page, `login_by_password` is the whole of it.

use std::net::IpAddr;

use ilmenite_error::{Error, Result};

use crate::account::{Login, USER_CHARS_MAX};
use crate::engine::Engine;
use crate::tls::TlsClient;

/// Who asks to be let in.
#[derive(Debug, Clone, Copy)]
pub struct Caller<'a> {
    pub user: &'a str,
    pub address: IpAddr,
    /// None: the connection is in clear.
    pub tls: Option<&'a TlsClient>,
}

impl Engine {
    /// The account to prove oneself to. Who has guessed before waits; an unknown user goes through the same motions, so that
    /// names cannot be probed for.
    pub async fn begin_login(&self, caller: Caller<'_>) -> Result<Login> {
        // Nothing is noted of a name that no account can have.
        if let Some((end, _)) = caller.user.char_indices().nth(USER_CHARS_MAX) {
            return Err(Error::access_denied(&caller.user[..end], caller.address, "YES"));
        }
        if !self.guesses.take_turn(caller.address, caller.user).await {
            return Err(Error::too_many_connections());
        }
        self.login(caller.user, &caller.address.to_string(), caller.tls.is_some())
    }

    /// What the proof came to. `with_password`: one was shown, right or wrong.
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

    /// For doors where the password itself comes in.
    pub async fn login_by_password(&self, caller: Caller<'_>, password: &str) -> Result<Login> {
        let login = self.begin_login(caller).await?;
        let proved = match password {
            "" => login.is_passwordless(),
            password => login.verify_password(password.as_bytes()).await,
        };
        self.end_login(caller, &login, proved, !password.is_empty())?;
        Ok(login)
    }

    /// The login as its account is now. `None`: the caller would not be let in to that account with the same password any more.
    pub fn renewed(&self, login: &Login, caller: Caller<'_>) -> Option<Login> {
        let Caller { user, address, tls } = caller;
        let renewed = self.login(user, &address.to_string(), tls.is_some()).ok()?;
        let (was, is) = (&login.account, &renewed.account);
        let same = (&was.user, &was.host, &was.credential) == (&is.user, &is.host, &is.credential)
            && was.password.changed_ms == is.password.changed_ms;
        (same && !renewed.is_decoy && renewed.is_met_by(tls)).then_some(renewed)
    }
}
