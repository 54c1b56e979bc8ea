//! The connection phase of the MySQL protocol, with `mysql_native_password` and `caching_sha2_password`.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use ilmenite_error::{Error, Result};
use mysql_common::constants::CapabilityFlags;
use mysql_common::proto::codec::PacketCodec;
use mysql_common::scramble::{scramble_native, scramble_sha256};
use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use rsa::pkcs8::DecodePublicKey;
use rsa::{Oaep, PublicKey};
use sha1::Sha1;
use tokio::net::TcpStream;

use super::packets::{MAX_MESSAGE_BYTES, OK, Packets, malformed, take, take_string};
use super::tls;
use crate::errors::{AUTHENTICATION_FAILED, CANNOT_CONNECT, TLS_FAILED, transient};
use crate::options::{SourceOptions, TlsMode};

const NATIVE: &[u8] = b"mysql_native_password";
const CACHING_SHA2: &[u8] = b"caching_sha2_password";

const PROTOCOL_VERSION: u8 = 10;
const UTF8MB4_GENERAL_CI: u8 = 45;
const NONCE_BYTES: usize = 20;

const SWITCH_PLUGIN: u8 = 0xfe;
const MORE_DATA: u8 = 1;
// The messages of `caching_sha2_password`.
const REQUEST_PUBLIC_KEY: u8 = 2;
const CACHE_HIT: u8 = 3;
const CACHE_MISS: u8 = 4;

/// The most messages that a login needs: a plugin switch, a cache result and the final OK.
const MAX_MESSAGES: usize = 3;

/// The plugin that the source asks for, and the random bytes that it must use.
struct Challenge {
    plugin: Bytes,
    nonce: Vec<u8>,
}

impl Challenge {
    /// Parses the source's first message. Also returns whether the source offers TLS.
    fn of_greeting(mut greeting: Bytes) -> Result<(Challenge, bool)> {
        if take(&mut greeting, 1)?[0] != PROTOCOL_VERSION {
            return Err(malformed());
        }
        let _version = take_string(&mut greeting);
        let _connection_id = take(&mut greeting, 4)?;
        let mut nonce = take(&mut greeting, 9)?[..8].to_vec();
        let capabilities = u32::from(take(&mut greeting, 18)?.get_u16_le());
        nonce.extend_from_slice(&take(&mut greeting, 13)?[..NONCE_BYTES - 8]);
        // This is only the server's default. The server switches to the account's plugin if that differs.
        let is_sha2 = take_string(&mut greeting) == CACHING_SHA2;
        let plugin = Bytes::from_static(if is_sha2 { CACHING_SHA2 } else { NATIVE });
        let offers_tls = capabilities & CapabilityFlags::CLIENT_SSL.bits() != 0;
        Ok((Challenge { plugin, nonce }, offers_tls))
    }

    fn response(&self, password: &[u8]) -> Result<Vec<u8>> {
        let scrambled = match &self.plugin[..] {
            NATIVE => scramble_native(&self.nonce, password).map(Vec::from),
            CACHING_SHA2 => scramble_sha256(&self.nonce, password).map(Vec::from),
            other => {
                return Err(failed(format!(
                    "the account uses the plugin {}; use caching_sha2_password or mysql_native_password",
                    other.escape_ascii()
                )));
            }
        };
        Ok(scrambled.unwrap_or_default())
    }
}

fn failed(reason: impl std::fmt::Display) -> Error {
    transient(
        AUTHENTICATION_FAILED,
        format!("cannot log in to the source: {reason}"),
    )
}

pub(super) async fn log_in(options: &SourceOptions, password: &[u8], timeout: Duration) -> Result<Packets> {
    let mode = options.tls.mode;
    let connecting = TcpStream::connect((options.host.as_str(), options.port));
    let socket = match tokio::time::timeout(timeout, connecting).await {
        Ok(connected) => connected.and_then(|socket| socket.set_nodelay(true).map(|()| socket)),
        Err(elapsed) => Err(elapsed.into()),
    };
    let socket =
        socket.map_err(|e| transient(CANNOT_CONNECT, format!("cannot connect to the source: {e}")))?;
    let mut packets = Packets::new(Box::new(socket), PacketCodec::default(), timeout);
    let (challenge, offers_tls) = Challenge::of_greeting(packets.read().await?)?;
    if mode >= TlsMode::Required && !offers_tls {
        return Err(transient(
            TLS_FAILED,
            "TLS is required, but the source does not offer it",
        ));
    }
    let uses_tls = offers_tls && mode != TlsMode::Disabled;

    let mut capabilities = CapabilityFlags::CLIENT_LONG_PASSWORD
        | CapabilityFlags::CLIENT_PROTOCOL_41
        | CapabilityFlags::CLIENT_TRANSACTIONS
        | CapabilityFlags::CLIENT_SECURE_CONNECTION
        | CapabilityFlags::CLIENT_PLUGIN_AUTH;
    capabilities.set(CapabilityFlags::CLIENT_SSL, uses_tls);
    let mut response = Vec::new();
    response.put_u32_le(capabilities.bits());
    response.put_u32_le(MAX_MESSAGE_BYTES as u32);
    response.put_u8(UTF8MB4_GENERAL_CI);
    response.put_bytes(0, 23);
    if uses_tls {
        packets.write(&response).await?;
        let (socket, codec) = packets.into_socket();
        packets = Packets::new(tls::secure(socket, options, timeout).await?, codec, timeout);
    }
    let scrambled = challenge.response(password)?;
    response.put_slice(options.user.as_bytes());
    response.put_slice(&[0, scrambled.len() as u8]);
    response.put_slice(&scrambled);
    response.put_slice(&challenge.plugin);
    response.put_u8(0);
    packets.write(&response).await?;
    authenticate(&mut packets, challenge, options, password, uses_tls).await?;
    Ok(packets)
}

/// Answers the source's requests until it accepts the login.
async fn authenticate(
    packets: &mut Packets,
    mut challenge: Challenge,
    options: &SourceOptions,
    password: &[u8],
    uses_tls: bool,
) -> Result<()> {
    for _ in 0..MAX_MESSAGES {
        let message = packets.read().await?;
        match message[..] {
            [OK, ..] => return Ok(()),
            [SWITCH_PLUGIN, ..] => {
                let mut rest = message.slice(1..);
                challenge.plugin = take_string(&mut rest);
                challenge.nonce = rest.iter().copied().take(NONCE_BYTES).collect();
                packets.write(&challenge.response(password)?).await?;
            }
            [MORE_DATA, CACHE_HIT] => {}
            [MORE_DATA, CACHE_MISS] if uses_tls => packets.write(&[password, &[0]].concat()).await?,
            [MORE_DATA, CACHE_MISS] if options.get_public_key => {
                packets.write(&[REQUEST_PUBLIC_KEY]).await?;
                let key = packets.read().await?;
                let key = key.strip_prefix(&[MORE_DATA]).ok_or_else(malformed)?;
                packets.write(&encrypt(password, &challenge.nonce, key)?).await?;
            }
            [MORE_DATA, CACHE_MISS] => {
                return Err(failed(
                    "the account needs SOURCE_SSL = 1 or GET_SOURCE_PUBLIC_KEY = 1",
                ));
            }
            _ => break,
        }
    }
    Err(malformed())
}

/// Encrypts the password with the source's public key, which is in PEM format.
fn encrypt(password: &[u8], nonce: &[u8], key: &[u8]) -> Result<Vec<u8>> {
    let key = String::from_utf8_lossy(key);
    let key = PublicKey::from_public_key_pem(key.trim_end_matches('\0').trim());
    let key = key.map_err(|e| failed(format!("its public key is invalid ({e})")))?;
    if nonce.len() != NONCE_BYTES {
        return Err(malformed());
    }
    let pairs = password.iter().chain(&[0]).zip(nonce.iter().cycle());
    let masked: Vec<u8> = pairs.map(|(byte, mask)| byte ^ mask).collect();
    key.encrypt(&mut UnwrapErr(SysRng), Oaep::<Sha1>::new(), &masked)
        .map_err(failed)
}
