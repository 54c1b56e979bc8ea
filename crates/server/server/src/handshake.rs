//! The start of the MySQL protocol's connection phase: the greeting, the TLS upgrade and the client's
//! handshake response. See MySQL internals, "Connection Phase".

use bytes::Bytes;
use ilmenite_auth::NATIVE;
use ilmenite_base::rng;
use ilmenite_error::Error;
use ilmenite_session::NodeServices;
use ilmenite_types::Collation;
use mysql_common::constants::{CapabilityFlags, StatusFlags};
use tokio_rustls::TlsAcceptor;

use crate::compress::Compression;
use crate::packet::{MalformedPacket, PacketIo, ReadError, Reader};

const NONCE_BYTES: usize = 20;
pub(crate) type Nonce = [u8; NONCE_BYTES];

/// Returns the capability flags that the server advertises.
pub(crate) fn capabilities(tls: bool) -> CapabilityFlags {
    let mut flags = CapabilityFlags::CLIENT_LONG_PASSWORD
        | CapabilityFlags::CLIENT_FOUND_ROWS
        | CapabilityFlags::CLIENT_LONG_FLAG
        | CapabilityFlags::CLIENT_CONNECT_WITH_DB
        | CapabilityFlags::CLIENT_COMPRESS
        | CapabilityFlags::CLIENT_ZSTD_COMPRESSION_ALGORITHM
        | CapabilityFlags::CLIENT_LOCAL_FILES
        | CapabilityFlags::CLIENT_IGNORE_SPACE
        | CapabilityFlags::CLIENT_PROTOCOL_41
        | CapabilityFlags::CLIENT_INTERACTIVE
        | CapabilityFlags::CLIENT_TRANSACTIONS
        | CapabilityFlags::CLIENT_SECURE_CONNECTION
        | CapabilityFlags::CLIENT_MULTI_STATEMENTS
        | CapabilityFlags::CLIENT_MULTI_RESULTS
        | CapabilityFlags::CLIENT_PS_MULTI_RESULTS
        | CapabilityFlags::CLIENT_PLUGIN_AUTH
        | CapabilityFlags::CLIENT_CONNECT_ATTRS
        | CapabilityFlags::CLIENT_PLUGIN_AUTH_LENENC_CLIENT_DATA
        | CapabilityFlags::CLIENT_CAN_HANDLE_EXPIRED_PASSWORDS
        | CapabilityFlags::CLIENT_SESSION_TRACK
        | CapabilityFlags::CLIENT_DEPRECATE_EOF;
    if tls {
        flags |= CapabilityFlags::CLIENT_SSL;
    }
    flags
}

/// The client's handshake response.
#[derive(Debug, Clone)]
pub(crate) struct ClientHello {
    pub capabilities: CapabilityFlags,
    pub collation: u16,
    pub user: String,
    pub database: Option<String>,
    pub plugin: String,
    /// The response of `plugin` to the current nonce, if the client has sent one.
    pub auth_response: Option<Bytes>,
    pub attributes: Vec<(String, String)>,
    /// The requested zstd level. Only meaningful with `CLIENT_ZSTD_COMPRESSION_ALGORITHM`.
    pub zstd_level: u8,
}

impl ClientHello {
    /// Returns the compression to use after authentication, if the client requested any.
    pub(crate) fn compression(&self) -> std::io::Result<Option<Compression>> {
        let wants = |flag| self.capabilities.contains(flag);
        // As in MySQL, zlib is chosen if the client supports both zlib and zstd.
        Ok(if wants(CapabilityFlags::CLIENT_COMPRESS) {
            Some(Compression::zlib())
        } else if wants(CapabilityFlags::CLIENT_ZSTD_COMPRESSION_ALGORITHM) {
            Some(Compression::zstd(self.zstd_level)?)
        } else {
            None
        })
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("{0:?}")]
    Read(ReadError),
    #[error("malformed packet")]
    Malformed,
    #[error("TLS: {0}")]
    Tls(std::io::Error),
    #[error("the client does not support MySQL protocol 4.1; upgrade the client")]
    TooOld,
    #[error("{}", .0.message)]
    Refused(Error),
    #[error("the login did not finish within connect_timeout")]
    TimedOut,
    #[error("too many handshakes are in progress")]
    Displaced,
}

impl From<Error> for HandshakeError {
    fn from(e: Error) -> Self {
        HandshakeError::Refused(e)
    }
}

impl From<ReadError> for HandshakeError {
    fn from(e: ReadError) -> Self {
        HandshakeError::Read(e)
    }
}

impl From<std::io::Error> for HandshakeError {
    fn from(e: std::io::Error) -> Self {
        HandshakeError::Read(ReadError::Io(e))
    }
}

impl From<MalformedPacket> for HandshakeError {
    fn from(_: MalformedPacket) -> Self {
        HandshakeError::Malformed
    }
}

/// Returns 20 random bytes for the authentication challenge. None of them is zero or `$`, because clients
/// treat the nonce as a C string.
pub(crate) fn nonce() -> Nonce {
    let mut nonce: Nonce = rng::bytes();
    for byte in &mut nonce {
        *byte &= 0x7f;
        if *byte == 0 || *byte == b'$' {
            *byte += 1;
        }
    }
    nonce
}

/// The server's description of itself in the greeting.
pub(crate) struct ServerIdentity<'a> {
    version: &'a str,
    /// The ID of the default collation of `utf8mb4`, which some clients adopt.
    collation: u8,
}

impl ServerIdentity<'_> {
    pub(crate) fn of(engine: &NodeServices) -> ServerIdentity<'_> {
        /// The ID of `utf8mb4_general_ci`, which MariaDB also sends if its collation's ID exceeds one byte.
        const SUBSTITUTE: u8 = 45;
        let default = Collation::by_name(&engine.globals.get("default_collation_for_utf8mb4"));
        ServerIdentity {
            version: engine.version(),
            collation: default
                .and_then(|default| default.id().try_into().ok())
                .unwrap_or(SUBSTITUTE),
        }
    }
}

pub(crate) fn put_greeting(out: &mut Vec<u8>, server: &ServerIdentity, id: u64, nonce: &Nonce, tls: bool) {
    let flags = capabilities(tls).bits();
    out.push(10);
    out.extend_from_slice(server.version.as_bytes());
    out.push(0);
    out.extend_from_slice(&(id as u32).to_le_bytes());
    out.extend_from_slice(&nonce[..8]);
    out.push(0);
    out.extend_from_slice(&(flags as u16).to_le_bytes());
    out.push(server.collation);
    out.extend_from_slice(&StatusFlags::SERVER_STATUS_AUTOCOMMIT.bits().to_le_bytes());
    out.extend_from_slice(&((flags >> 16) as u16).to_le_bytes());
    out.push(NONCE_BYTES as u8 + 1);
    out.extend_from_slice(&[0; 10]);
    out.extend_from_slice(&nonce[8..]);
    out.push(0);
    out.extend_from_slice(NATIVE.as_bytes());
    out.push(0);
}

/// Sends the greeting, upgrades to TLS if the client requests it, and returns the client's handshake
/// response.
pub(crate) async fn greet(
    mut io: PacketIo,
    server: ServerIdentity<'_>,
    id: u64,
    nonce: &Nonce,
    tls: Option<&TlsAcceptor>,
) -> Result<(PacketIo, ClientHello), HandshakeError> {
    io.put(|out| put_greeting(out, &server, id, nonce, tls.is_some()));
    io.flush().await?;
    let mut payload = io.read_packet().await?;
    let flags = Reader::new(payload.clone()).uint(4)? as u32;
    let flags = CapabilityFlags::from_bits_truncate(flags);
    if !flags.contains(CapabilityFlags::CLIENT_PROTOCOL_41) {
        return Err(HandshakeError::TooOld);
    }
    if let (true, Some(acceptor)) = (flags.contains(CapabilityFlags::CLIENT_SSL), tls) {
        let limit = io.max_allowed_packet;
        let (stream, read, sequence) = io.into_parts();
        let stream = stream
            .start_tls(read, acceptor)
            .await
            .map_err(HandshakeError::Tls)?;
        io = PacketIo::new(stream, limit).with_sequence(sequence);
        payload = io.read_packet().await?;
    }
    let hello = parse_hello(payload)?;
    Ok((io, hello))
}

fn text(bytes: Bytes) -> String {
    String::from_utf8_lossy(&bytes).into_owned()
}

fn parse_hello(payload: Bytes) -> Result<ClientHello, MalformedPacket> {
    let mut r = Reader::new(payload);
    let claimed = CapabilityFlags::from_bits_truncate(r.uint(4)? as u32);
    // Keep only the capabilities that the server also supports.
    let mut capabilities = claimed & capabilities(true);
    let _max_packet = r.uint(4)?;
    let collation = r.u8()?.into();
    r.bytes(23)?;
    let user = text(r.zero_terminated());
    let auth_response = if capabilities.contains(CapabilityFlags::CLIENT_PLUGIN_AUTH_LENENC_CLIENT_DATA) {
        r.lenenc_bytes()?
    } else if capabilities.contains(CapabilityFlags::CLIENT_SECURE_CONNECTION) {
        let n = r.u8()? as usize;
        r.bytes(n)?
    } else {
        r.zero_terminated()
    };
    let mut database = None;
    if capabilities.contains(CapabilityFlags::CLIENT_CONNECT_WITH_DB) && !r.is_empty() {
        database = Some(text(r.zero_terminated())).filter(|d| !d.is_empty());
    }
    let mut plugin = String::new();
    if capabilities.contains(CapabilityFlags::CLIENT_PLUGIN_AUTH) && !r.is_empty() {
        plugin = text(r.zero_terminated());
    }
    if plugin.is_empty() {
        plugin = NATIVE.to_owned();
    }
    // A client whose plugin differs from the one in the greeting may ignore the greeting's nonce. It then
    // sends an empty response and waits for a switch request, even if it has a password.
    let auth_response = Some(auth_response).filter(|response| plugin == NATIVE || !response.is_empty());
    let mut attributes = Vec::new();
    if capabilities.contains(CapabilityFlags::CLIENT_CONNECT_ATTRS) && !r.is_empty() {
        attributes = parse_attributes(&mut r)?;
    }
    // Enable progress reports for a MariaDB client that requests them, although the server did not advertise
    // that capability. The server cannot advertise it, because MySQL clients give the same capability bit a
    // different meaning.
    if attributes
        .iter()
        .any(|(name, value)| name == "_client_name" && value == "libmariadb")
    {
        capabilities |= claimed & CapabilityFlags::CLIENT_PROGRESS_OBSOLETE;
    }
    let mut zstd_level = 0;
    if capabilities.contains(CapabilityFlags::CLIENT_ZSTD_COMPRESSION_ALGORITHM) && !r.is_empty() {
        zstd_level = r.u8()?;
    }
    Ok(ClientHello {
        capabilities,
        collation,
        user,
        database,
        plugin,
        auth_response,
        attributes,
        zstd_level,
    })
}

fn parse_attributes(r: &mut Reader) -> Result<Vec<(String, String)>, MalformedPacket> {
    let mut inner = Reader::new(r.lenenc_bytes()?);
    let mut attributes = Vec::new();
    while !inner.is_empty() {
        attributes.push((text(inner.lenenc_bytes()?), text(inner.lenenc_bytes()?)));
    }
    Ok(attributes)
}

/// Parses `COM_CHANGE_USER`, which has the fields of a handshake response in a different order.
pub(crate) fn parse_change_user(
    payload: Bytes,
    capabilities: CapabilityFlags,
) -> Result<ClientHello, MalformedPacket> {
    let mut r = Reader::new(payload);
    let user = text(r.zero_terminated());
    // Skip the response, because the client computed it from the nonce of its earlier login.
    let n = r.u8()? as usize;
    r.bytes(n)?;
    let database = Some(text(r.zero_terminated())).filter(|d| !d.is_empty());
    let collation = if r.is_empty() { 0 } else { r.uint(2)? as u16 };
    let plugin = if r.is_empty() {
        String::new()
    } else {
        text(r.zero_terminated())
    };
    let mut attributes = Vec::new();
    if capabilities.contains(CapabilityFlags::CLIENT_CONNECT_ATTRS) && !r.is_empty() {
        attributes = parse_attributes(&mut r)?;
    }
    Ok(ClientHello {
        capabilities,
        collation,
        user,
        database,
        plugin,
        auth_response: None,
        attributes,
        // `COM_CHANGE_USER` does not change the connection's compression.
        zstd_level: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greeting_has_the_published_layout() {
        let mut out = Vec::new();
        let nonce = [7; NONCE_BYTES];
        let server = ServerIdentity {
            version: "8.0.36-X",
            collation: 46,
        };
        put_greeting(&mut out, &server, 9, &nonce, false);
        assert_eq!(out[0], 10);
        assert_eq!(&out[1..10], b"8.0.36-X\0");
        assert_eq!(&out[10..14], [9, 0, 0, 0]);
        assert_eq!(&out[14..22], [7; 8]);
        assert_eq!(out[22], 0);
        let after_caps = 10 + 4 + 8 + 1 + 2 + 1 + 2 + 2;
        assert_eq!(out[after_caps], 21);
        assert_eq!(&out[after_caps + 11..after_caps + 23], [7; 12]);
        assert!(out.ends_with(b"\0mysql_native_password\0"));
    }

    /// A truncated handshake response from an unauthenticated client must not crash the server.
    #[test]
    fn truncated_handshake_responses_never_panic() {
        let mut full = Vec::new();
        full.extend_from_slice(&capabilities(true).bits().to_le_bytes());
        full.extend_from_slice(&[0, 0, 0, 1, 46]);
        full.extend_from_slice(&[0; 23]);
        full.extend_from_slice(b"root\0\x03abcmydb\0mysql_native_password\0\x08\x03key\x03val");
        let hello = parse_hello(full.clone().into()).unwrap();
        assert_eq!(
            (hello.user.as_str(), hello.database.as_deref()),
            ("root", Some("mydb"))
        );
        assert_eq!(hello.attributes, [("key".to_string(), "val".to_string())]);
        for n in 0..full.len() {
            let _ = parse_hello(full[..n].to_vec().into());
        }
        assert!(parse_hello(full[..20].to_vec().into()).is_err());
    }

    #[test]
    fn nonce_has_no_zero() {
        for _ in 0..200 {
            assert!(nonce().iter().all(|b| *b != 0 && *b < 0x80 && *b != b'$'));
        }
    }
}
