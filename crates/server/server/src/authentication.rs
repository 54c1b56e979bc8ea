//! The authentication exchange that follows a client's handshake response or `COM_CHANGE_USER`.
//!
//! Two plugins are supported: `mysql_native_password` and `caching_sha2_password`. The latter has fast
//! authentication from a cache, and full authentication, in which the client sends the password over a secure
//! transport or encrypted with RSA. See MySQL internals, "Connection Phase".

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_auth::{CACHING_SHA2, Login, NATIVE};
use ilmenite_error::Error;
use ilmenite_frontend::{ConnectionInfo, Session};
use ilmenite_session::{Caller, NodeServices};
use mysql_common::constants::CapabilityFlags;

use crate::handshake::{ClientHello, HandshakeError, Nonce};
use crate::listeners::ClientAddress;
use crate::packet::PacketIo;
use crate::password_key::PasswordKey;
use crate::tls;

const AUTH_SWITCH: u8 = 0xfe;
/// The first byte of a packet with data for the client's plugin.
const MORE_DATA: u8 = 1;
// The messages of `caching_sha2_password`.
const REQUEST_PUBLIC_KEY: u8 = 2;
const FAST_AUTH_SUCCESS: u8 = 3;
const PERFORM_FULL_AUTH: u8 = 4;

pub(crate) struct Authentication<'a> {
    pub engine: &'a Arc<NodeServices>,
    pub key: &'a PasswordKey,
    pub hello: &'a ClientHello,
    pub nonce: &'a Nonce,
}

impl Authentication<'_> {
    /// Checks the client's credentials and opens its session.
    pub(crate) async fn open_session(
        &self,
        io: &mut PacketIo,
        id: u64,
        peer: ClientAddress,
    ) -> Result<Session, HandshakeError> {
        let hello = self.hello;
        let tls = io.tls().map(tls::client);
        let caller = Caller {
            user: &hello.user,
            address: peer.ip(),
            tls: tls.as_ref(),
            on_unix_socket: matches!(peer, ClientAddress::UnixSocket),
        };
        let account = self.log_in(io, caller).await?;
        let has = |flag| hello.capabilities.contains(flag);
        let info = ConnectionInfo {
            id,
            user: hello.user.clone(),
            host: caller.host(),
            account,
            database: hello.database.clone(),
            collation: hello.collation,
            changes_expired_password: has(CapabilityFlags::CLIENT_CAN_HANDLE_EXPIRED_PASSWORDS),
            found_rows: has(CapabilityFlags::CLIENT_FOUND_ROWS),
            interactive: has(CapabilityFlags::CLIENT_INTERACTIVE),
            attributes: hello.attributes.clone(),
            tls,
        };
        Ok(Session::open(self.engine, info).await?)
    }

    async fn log_in(&self, io: &mut PacketIo, caller: Caller<'_>) -> Result<Login, HandshakeError> {
        let login = self.engine.begin_login(caller).await?;
        let plugin = self.plugin(&login, io.is_secure());
        let capabilities = self.hello.capabilities;
        if plugin == CACHING_SHA2 && !capabilities.contains(CapabilityFlags::CLIENT_PLUGIN_AUTH) {
            return Err(Error::client_too_old_for_plugin().into());
        }
        let response = self.response_of(io, plugin).await?;
        let with_password = !matches!(response[..], [] | [0]);
        let check = self.engine.begin_password_check(caller, &login, with_password);
        let proved = if !with_password {
            login.is_passwordless()
        } else if plugin == NATIVE {
            login.verify_native(self.nonce, &response)
        } else if login.verify_fast(self.nonce, &response) {
            io.put(|out| out.extend_from_slice(&[MORE_DATA, FAST_AUTH_SUCCESS]));
            true
        } else {
            match self.request_password(io).await? {
                Some(password) => login.verify_password(&password).await,
                None => false,
            }
        };
        check.finish(proved)?;
        Ok(login)
    }

    /// Chooses the plugin for the exchange. MySQL 9 clients may lack `mysql_native_password`, so a client
    /// that starts with `caching_sha2_password` keeps it for any account, provided that it needs no RSA key:
    /// the password that it sends in full authentication can be checked against either kind of hash. An account
    /// without a password needs no switch of the plugin.
    fn plugin(&self, login: &Login, is_secure: bool) -> &'static str {
        match &*self.hello.plugin {
            CACHING_SHA2 if is_secure || login.is_passwordless() => CACHING_SHA2,
            NATIVE if login.is_passwordless() => NATIVE,
            _ => login.plugin(),
        }
    }

    /// Returns the client's response to the nonce, computed with `plugin`. Sends an authentication switch
    /// request unless the client has already sent that response.
    async fn response_of(&self, io: &mut PacketIo, plugin: &str) -> Result<Bytes, HandshakeError> {
        if let Some(response) = &self.hello.auth_response
            && self.hello.plugin == plugin
        {
            return Ok(response.clone());
        }
        io.put(|out| {
            out.push(AUTH_SWITCH);
            out.extend_from_slice(plugin.as_bytes());
            out.push(0);
            out.extend_from_slice(self.nonce);
            out.push(0);
        });
        io.flush().await?;
        Ok(io.read_packet().await?)
    }

    /// Performs full authentication and returns the password, or `None` if it cannot be decrypted. The caller
    /// must treat that like a wrong password, because a different reply would be a padding oracle.
    async fn request_password(&self, io: &mut PacketIo) -> Result<Option<Vec<u8>>, HandshakeError> {
        io.put(|out| out.extend_from_slice(&[MORE_DATA, PERFORM_FULL_AUTH]));
        io.flush().await?;
        let mut payload = io.read_packet().await?;
        if io.is_secure() {
            return Ok(Some(without_terminator(payload.to_vec())));
        }
        if payload[..] == [REQUEST_PUBLIC_KEY] {
            let pem = self.key.public_pem().await?;
            io.put(|out| {
                out.push(MORE_DATA);
                out.extend_from_slice(pem.as_bytes());
            });
            io.flush().await?;
            payload = io.read_packet().await?;
        }
        let decrypted = self.key.decrypt(payload).await?;
        Ok(decrypted.map(|mut password| {
            for (byte, mask) in password.iter_mut().zip(self.nonce.iter().cycle()) {
                *byte ^= mask;
            }
            without_terminator(password)
        }))
    }
}

fn without_terminator(mut password: Vec<u8>) -> Vec<u8> {
    if password.last() == Some(&0) {
        password.pop();
    }
    password
}
