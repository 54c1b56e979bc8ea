//! Reads and writes the packets of the MySQL protocol.

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use ilmenite_error::{Error, Result};
use mysql_common::proto::codec::PacketCodec;
use mysql_common::proto::codec::error::PacketCodecError;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::errors::{CONNECTION_LOST, SOURCE_LOG_UNAVAILABLE, invalid_event, permanent, transient};

pub(super) const OK: u8 = 0;
pub(super) const EOF: u8 = 0xfe;
const ERROR: u8 = 0xff;

const HEADER_BYTES: usize = 4;
/// The longest message: MySQL's limit for an event, with room for its header.
pub(super) const MAX_MESSAGE_BYTES: usize = (1 << 30) + 1024;
const READ_BYTES: usize = 128 << 10;

/// The errors of the source that a retry cannot cure: missing privileges, and a log that is off or purged.
const PERMANENT_CODES: [u16; 4] = [1045, 1227, SOURCE_LOG_UNAVAILABLE, 1381];

pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Socket for T {}

pub(super) struct Packets {
    socket: Box<dyn Socket>,
    received: BytesMut,
    /// The decoded part of the next message. Consecutive messages share its allocation.
    message: BytesMut,
    codec: PacketCodec,
    /// The longest time without any byte from the source.
    timeout: Duration,
}

impl Packets {
    /// Continues the sequence of packets that `codec` has seen.
    pub(super) fn new(socket: Box<dyn Socket>, mut codec: PacketCodec, timeout: Duration) -> Packets {
        codec.max_allowed_packet = MAX_MESSAGE_BYTES;
        Packets {
            socket,
            received: BytesMut::new(),
            message: BytesMut::new(),
            codec,
            timeout,
        }
    }

    /// Discards the buffered bytes, so that nothing received before a TLS handshake is trusted after it.
    pub(super) fn into_socket(self) -> (Box<dyn Socket>, PacketCodec) {
        (self.socket, self.codec)
    }

    pub(super) fn start_command(&mut self) {
        self.codec.reset_seq_id();
    }

    pub(super) async fn write(&mut self, mut message: &[u8]) -> Result<()> {
        let mut out = BytesMut::new();
        self.codec.encode(&mut message, &mut out).map_err(framing_error)?;
        within(self.timeout, self.socket.write_all(&out)).await?;
        within(self.timeout, self.socket.flush()).await
    }

    pub(super) fn has_packet(&self) -> bool {
        let header = self.received.split_at_checked(HEADER_BYTES);
        header.is_some_and(|(mut header, rest)| rest.len() as u64 >= header.get_uint_le(3))
    }

    /// Returns the next message, or the error that the source sent instead.
    pub(super) async fn read(&mut self) -> Result<Bytes> {
        while !self
            .codec
            .decode(&mut self.received, &mut self.message)
            .map_err(framing_error)?
        {
            self.received.reserve(READ_BYTES);
            self.message.reserve(READ_BYTES);
            if within(self.timeout, self.socket.read_buf(&mut self.received)).await? == 0 {
                return Err(transient(CONNECTION_LOST, "the source closed the connection"));
            }
        }
        let message = self.message.split();
        match &message[..] {
            [ERROR, low, high, b'#', _, _, _, _, _, text @ ..] | [ERROR, low, high, text @ ..] => {
                let code = u16::from_le_bytes([*low, *high]);
                let text = match (code, text) {
                    // Some versions of MySQL 5.7 send no message in this case.
                    (SOURCE_LOG_UNAVAILABLE, []) => "the source has purged a needed part of its log".into(),
                    _ => format!("the source answered: {}", String::from_utf8_lossy(text)),
                };
                Err(match PERMANENT_CODES.contains(&code) {
                    true => permanent(code, text),
                    false => transient(code, text),
                })
            }
            _ => Ok(message.freeze()),
        }
    }
}

async fn within<T>(timeout: Duration, work: impl Future<Output = io::Result<T>>) -> Result<T> {
    let reason = match tokio::time::timeout(timeout, work).await {
        Ok(Ok(value)) => return Ok(value),
        Ok(Err(error)) => format!("the connection to the source failed: {error}"),
        Err(_) => format!(
            "the source was silent for {} seconds (replica_net_timeout)",
            timeout.as_secs()
        ),
    };
    Err(transient(CONNECTION_LOST, reason))
}

fn framing_error(error: PacketCodecError) -> Error {
    match error {
        PacketCodecError::PacketTooLarge => invalid_event("the source sent an event larger than 1 GiB"),
        _ => malformed(),
    }
}

pub(super) fn malformed() -> Error {
    transient(CONNECTION_LOST, "the source sent a malformed packet")
}

/// Removes and returns the first `len` bytes of a message.
pub(super) fn take(message: &mut Bytes, len: usize) -> Result<Bytes> {
    match message.len() >= len {
        true => Ok(message.split_to(len)),
        false => Err(malformed()),
    }
}

/// Removes and returns a string that ends at a zero byte or at the end of the message.
pub(super) fn take_string(message: &mut Bytes) -> Bytes {
    let len = message.iter().take_while(|byte| **byte != 0).count();
    let text = message.split_to(len);
    message.advance(message.len().min(1));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_span_packets_and_silence_is_an_error() {
        let (near, far) = tokio::io::duplex(64 << 20);
        let mut writer = Packets::new(Box::new(near), PacketCodec::default(), Duration::from_secs(60));
        let mut reader = Packets::new(Box::new(far), PacketCodec::default(), Duration::from_secs(60));
        for len in [0, 0xff_ffff, 0x100_0000] {
            let message = vec![7; len];
            writer.write(&message).await.unwrap();
            assert!(reader.read().await.unwrap() == message, "{len}");
        }
        writer.write(b"\xff\xd4\x04#HY000purged").await.unwrap();
        let error = reader.read().await.unwrap_err();
        assert_eq!(error, permanent(1236, "the source answered: purged"));
        writer.write(b"\xff\xd4\x04#HY000").await.unwrap();
        assert!(reader.read().await.unwrap_err().message.contains("purged"));
        reader.timeout = Duration::from_millis(1);
        assert!(reader.read().await.unwrap_err().message.contains("silent"));
    }
}
