//! MySQL packet framing over a byte stream. A packet has a 3-byte length, a 1-byte sequence number and a
//! payload. A payload longer than 2^24-2 bytes continues in the next packet.
//!
//! See MySQL internals, "MySQL Packets".

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use ilmenite_base::memory::{LARGE_VALUE_BYTES, MemoryExhausted, MemoryReservation, MemoryTracker};
use rustls::ServerConnection;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::compress::Compression;
use crate::stream::{Stream, take_read};

pub(crate) const PAYLOAD_MAX: usize = (1 << 24) - 1;
/// The size at which the write buffer is flushed.
const WRITE_BUFFER_BYTES: usize = 64 << 10;
/// The minimum free space of the read buffer when a packet begins.
const READ_BYTES: usize = 4 << 10;
/// A connection that waits this long for a command frees its buffers, unless they are within
/// `IDLE_BUFFER_BYTES`.
const IDLE_TIME: Duration = Duration::from_millis(100);
const IDLE_BUFFER_BYTES: usize = 8 << 10;
/// The number of leading bytes retained from a payload that is discarded for lack of memory: enough for the
/// command code and the statement ID.
const BEGIN_BYTES: usize = 16;

/// The reason why a packet could not be read.
#[derive(Debug)]
pub(crate) enum ReadError {
    /// The peer closed the connection between two packets.
    Closed,
    /// The payload is longer than `max_allowed_packet`.
    TooLarge,
    /// The packet has an unexpected sequence number.
    OutOfOrder,
    /// There was not enough memory for the payload, so all but its first bytes were discarded. The connection
    /// remains usable.
    NoMemory {
        begin: Bytes,
        why: MemoryExhausted,
    },
    Io(io::Error),
}

impl From<io::Error> for ReadError {
    fn from(e: io::Error) -> Self {
        ReadError::Io(e)
    }
}

/// Reads and writes whole protocol payloads. Writes are buffered until `flush`.
pub(crate) struct PacketIo {
    stream: Stream,
    read: BytesMut,
    /// Whether the read buffer has outgrown `IDLE_BUFFER_BYTES`. Its capacity omits the bytes that were
    /// consumed.
    has_read_much: bool,
    write: Vec<u8>,
    /// The number of bytes at the start of the write buffer that have already been passed to the stream or
    /// the compressor.
    written: usize,
    sequence: u8,
    pub max_allowed_packet: usize,
    /// The time limit between two reads within a packet (`net_read_timeout`).
    pub read_timeout: Duration,
    /// The time limit for the client to accept one write (`net_write_timeout`).
    pub write_timeout: Duration,
    /// The connection's memory tracker, to which large packets are charged.
    pub memory: Arc<MemoryTracker>,
    /// The compression codec, set after the handshake if the client requested compression.
    compression: Option<Compression>,
    /// The bytes that were read and written since the last `take_traffic`, without compression.
    traffic: Traffic,
}

#[derive(Default)]
pub(crate) struct Traffic {
    pub received: u64,
    pub sent: u64,
}

impl PacketIo {
    pub(crate) fn new(stream: Stream, max_allowed_packet: usize) -> Self {
        PacketIo {
            stream,
            read: BytesMut::new(),
            has_read_much: false,
            write: Vec::new(),
            written: 0,
            sequence: 0,
            max_allowed_packet,
            read_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_secs(60),
            memory: Arc::default(),
            compression: None,
            traffic: Traffic::default(),
        }
    }

    pub(crate) fn take_traffic(&mut self) -> Traffic {
        std::mem::take(&mut self.traffic)
    }

    /// Enables compression for all subsequent reads and writes.
    pub(crate) fn compress(&mut self, compression: Compression) {
        self.compression = Some(compression);
    }

    /// Returns the connection's TLS state, if it uses TLS.
    pub(crate) fn tls(&self) -> Option<&ServerConnection> {
        self.stream.tls()
    }

    /// Returns whether the connection uses TLS or the Unix socket.
    pub(crate) fn is_secure(&self) -> bool {
        self.stream.is_secure()
    }

    /// Splits the connection for a TLS upgrade. Returns the raw stream, the bytes already read from it, and
    /// the next sequence number. Bytes may be buffered because a client can send the start of the TLS
    /// handshake together with its SSL request.
    pub(crate) fn into_parts(self) -> (Stream, Bytes, u8) {
        (self.stream, self.read.freeze(), self.sequence)
    }

    pub(crate) fn with_sequence(mut self, sequence: u8) -> Self {
        self.sequence = sequence;
        self
    }

    /// Resets the sequence numbers to 0 for a new command.
    pub(crate) fn reset_sequence(&mut self) {
        self.sequence = 0;
        if let Some(compression) = &mut self.compression {
            compression.reset_sequence();
        }
    }

    /// Reads a packet that the client is expected to send, such as a chunk of a `LOAD DATA LOCAL` file. The
    /// packet must start within `read_timeout`.
    pub(crate) async fn read_next_part(&mut self) -> Result<Bytes, ReadError> {
        self.fill(1, false).await?;
        self.read_packet().await
    }

    pub(crate) async fn read_packet(&mut self) -> Result<Bytes, ReadError> {
        let mut whole: Option<BytesMut> = None;
        let mut held: Option<MemoryReservation> = None;
        loop {
            self.fill(4, whole.is_none()).await?;
            let length = self.announced();
            let sequence = self.read[3];
            // Compressed frames have their own sequence numbers. The numbers of the packets inside them are
            // not checked, because clients disagree on them.
            if sequence != self.sequence && self.compression.is_none() {
                return Err(ReadError::OutOfOrder);
            }
            let so_far = whole.as_ref().map_or(0, |w| w.len());
            if so_far + length > self.max_allowed_packet {
                return Err(ReadError::TooLarge);
            }
            if length >= LARGE_VALUE_BYTES {
                let held = held.get_or_insert_with(|| self.memory.empty_reservation());
                // A payload that spans several packets is in memory twice while it is reassembled.
                let copies = 1 + u64::from(length == PAYLOAD_MAX || whole.is_some());
                if let Err(why) = held.grow(length as u64 * copies) {
                    held.reset();
                    let begin = whole.map_or(Vec::new(), |whole| whole[..BEGIN_BYTES].to_vec());
                    self.count_on();
                    return Err(self.pass_over(begin, why).await);
                }
            }
            // Nothing is consumed until the whole packet has arrived, so a cancelled read can be retried.
            self.fill(4 + length, false).await?;
            self.count_on();
            self.read.advance(4);
            let part = take_read(&mut self.read, length);
            let payload = match (&mut whole, length == PAYLOAD_MAX) {
                (None, false) => part.freeze(),
                (None, true) => {
                    whole = Some(part);
                    continue;
                }
                (Some(w), more) => {
                    w.extend_from_slice(&part);
                    if more {
                        continue;
                    }
                    whole.take().unwrap_or_default().freeze()
                }
            };
            return Ok(match held {
                Some(mut held) => {
                    held.shrink_to(payload.len() as u64);
                    held.attach_to(payload)
                }
                None => payload,
            });
        }
    }

    /// Advances the packet sequence number. On a compressed connection, it is set to the sequence number of
    /// the next compressed frame instead, as in MySQL.
    fn count_on(&mut self) {
        self.sequence = match &self.compression {
            None => self.sequence.wrapping_add(1),
            Some(compression) => compression.sequence(),
        };
    }

    /// Returns the payload length from the packet header at the start of the read buffer.
    fn announced(&self) -> usize {
        self.read[0] as usize | (self.read[1] as usize) << 8 | (self.read[2] as usize) << 16
    }

    /// Reads and discards the rest of a payload, starting at a packet header. Only the payload's first bytes
    /// are retained, in the returned error.
    async fn pass_over(&mut self, mut begin: Vec<u8>, why: MemoryExhausted) -> ReadError {
        let mut pass = async || {
            loop {
                self.fill(4, false).await?;
                let length = self.announced();
                self.read.advance(4);
                let mut left = length;
                while left > 0 {
                    self.fill(left.min(WRITE_BUFFER_BYTES), false).await?;
                    let part = self.read.split_to(left.min(self.read.len()));
                    let missing = BEGIN_BYTES.saturating_sub(begin.len()).min(part.len());
                    begin.extend_from_slice(&part[..missing]);
                    left -= part.len();
                }
                if length < PAYLOAD_MAX {
                    return Ok(());
                }
                self.sequence = self.sequence.wrapping_add(1);
            }
        };
        match pass().await {
            Ok(()) => ReadError::NoMemory {
                begin: begin.into(),
                why,
            },
            Err(e) => e,
        }
    }

    /// Reads until at least `n` bytes are buffered. `at_start` means that no part of the payload has been
    /// consumed yet.
    async fn fill(&mut self, n: usize, at_start: bool) -> Result<(), ReadError> {
        self.read
            .reserve(n.saturating_sub(self.read.len()).max(if self.read.is_empty() {
                READ_BYTES
            } else {
                0
            }));
        while self.read.len() < n {
            // The wait for the next command is limited by `wait_timeout`, which the caller enforces.
            let more = if at_start && self.read.is_empty() {
                self.wait_for_command().await?
            } else {
                in_time(self.read_timeout, self.read_more()).await?
            };
            if !more {
                return Err(match at_start && self.read.is_empty() {
                    true => ReadError::Closed,
                    false => ReadError::Io(io::ErrorKind::UnexpectedEof.into()),
                });
            }
        }
        Ok(())
    }

    /// Reads like `read_more` while no input is buffered, and frees large buffers if the client stays idle.
    async fn wait_for_command(&mut self) -> io::Result<bool> {
        if self.write.is_empty() && (self.has_read_much || self.write.capacity() > IDLE_BUFFER_BYTES) {
            // The timer is boxed, because it would otherwise enlarge every connection's future.
            if let Ok(more) = Box::pin(tokio::time::timeout(IDLE_TIME, self.read_more())).await {
                return more;
            }
            (self.read, self.has_read_much) = (BytesMut::with_capacity(READ_BYTES), false);
            self.write = Vec::new();
            if let Some(compression) = &mut self.compression {
                compression.free_buffers();
            }
        }
        self.read_more().await
    }

    /// Reads more bytes into the buffer. Returns `false` at the end of the stream.
    async fn read_more(&mut self) -> io::Result<bool> {
        let before = self.read.len();
        let more = match &mut self.compression {
            None => self.stream.read_buf(&mut self.read).await? > 0,
            Some(compression) => {
                let more = compression.read(&mut self.stream, &mut self.read).await?;
                self.sequence = compression.sequence();
                more
            }
        };
        self.has_read_much |= self.read.capacity() > IDLE_BUFFER_BYTES;
        self.traffic.received += (self.read.len() - before) as u64;
        Ok(more)
    }

    /// Calls `build` to append one payload to the write buffer, and adds the packet headers.
    pub(crate) fn put(&mut self, build: impl FnOnce(&mut Vec<u8>)) {
        let start = self.write.len();
        self.write.extend_from_slice(&[0; 4]);
        build(&mut self.write);
        let length = self.write.len() - start - 4;
        if length < PAYLOAD_MAX {
            self.header(start, length);
            return;
        }
        // A payload of 16 MiB or more is split into several packets. If it fills the last packet exactly, an
        // empty packet follows. The parts are shifted in place, last part first, to make space for their
        // headers, because a second copy of the payload might exhaust memory.
        let whole_packets = length / PAYLOAD_MAX;
        self.write.resize(start + 4 + length + 4 * whole_packets, 0);
        for packet in (1..=whole_packets).rev() {
            let from = start + 4 + packet * PAYLOAD_MAX;
            let to = (from + PAYLOAD_MAX).min(start + 4 + length);
            self.write.copy_within(from..to, from + 4 * packet);
        }
        for packet in 0..=whole_packets {
            let part = (length - packet * PAYLOAD_MAX).min(PAYLOAD_MAX);
            self.header(start + packet * (PAYLOAD_MAX + 4), part);
        }
    }

    /// Reserves exactly `bytes` of buffer space, so that a large payload does not make the buffer double in
    /// size.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.write.reserve_exact(bytes);
    }

    fn header(&mut self, at: usize, length: usize) {
        self.write[at..at + 3].copy_from_slice(&(length as u32).to_le_bytes()[..3]);
        self.write[at + 3] = self.sequence;
        self.sequence = self.sequence.wrapping_add(1);
    }

    /// Flushes the write buffer if it is large, which keeps a large result set from accumulating in memory.
    pub(crate) async fn flush_if_large(&mut self) -> io::Result<()> {
        if self.write.len() >= WRITE_BUFFER_BYTES {
            self.flush().await
        } else {
            Ok(())
        }
    }

    /// Writes out the buffer. This method is cancel-safe: if a flush is dropped, for example by an
    /// interrupted statement, the next flush resumes at the same position.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        loop {
            let end = self.write.len().min(self.written + WRITE_BUFFER_BYTES * 2);
            let part = &self.write[self.written..end];
            match &mut self.compression {
                None if part.is_empty() => break,
                None => match in_time(self.write_timeout, self.stream.write(part)).await? {
                    0 => return Err(io::ErrorKind::WriteZero.into()),
                    n => self.written += n,
                },
                Some(compression) => {
                    in_time(self.write_timeout, compression.send(&mut self.stream)).await?;
                    if part.is_empty() {
                        break;
                    }
                    self.written += compression.pack_next(part)?;
                    self.sequence = compression.sequence();
                }
            }
        }
        self.traffic.sent += self.write.len() as u64;
        self.write.clear();
        self.written = 0;
        if self.write.capacity() > 4 * WRITE_BUFFER_BYTES {
            self.write.shrink_to(WRITE_BUFFER_BYTES);
        }
        self.stream.flush().await
    }

    /// Drops the buffered output. The connection must be closed afterwards.
    pub(crate) fn discard_unsent(&mut self) {
        (self.write, self.written, self.compression) = (Vec::new(), 0, None);
    }

    /// Completes when the client closes the connection. Its input is discarded, because some replication
    /// clients send pings during a dump and expect no response. This method is cancel-safe.
    pub(crate) async fn closed_by_peer(&mut self) {
        let mut ignored = [0; 256];
        while self.stream.read(&mut ignored).await.is_ok_and(|read| read > 0) {}
    }

    pub(crate) async fn shutdown(&mut self) {
        let _ = self.flush().await;
        let _ = self.stream.shutdown().await;
    }
}

/// Runs `work` with a timeout of `limit`. The timer is created only if `work` is not immediately ready.
async fn in_time<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::select! {
        biased;
        done = work => done,
        () = async { tokio::time::sleep(limit).await } => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// Appends a length-encoded integer.
pub(crate) fn put_lenenc_int(out: &mut Vec<u8>, n: u64) {
    match n {
        0..=250 => out.push(n as u8),
        251..=0xffff => {
            out.push(0xfc);
            out.extend_from_slice(&(n as u16).to_le_bytes());
        }
        0x1_0000..=0xff_ffff => {
            out.push(0xfd);
            out.extend_from_slice(&(n as u32).to_le_bytes()[..3]);
        }
        _ => {
            out.push(0xfe);
            out.extend_from_slice(&n.to_le_bytes());
        }
    }
}

/// Appends a length-encoded string.
pub(crate) fn put_lenenc_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_lenenc_int(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// A cursor over a received payload. Reads return an error instead of panicking when the payload is too
/// short.
pub(crate) struct Reader {
    pub rest: Bytes,
}

/// The error for a packet that does not match the format of its command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MalformedPacket;

impl Reader {
    pub(crate) fn new(payload: Bytes) -> Self {
        Reader { rest: payload }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn bytes(&mut self, n: usize) -> Result<Bytes, MalformedPacket> {
        if n > self.rest.len() {
            return Err(MalformedPacket);
        }
        Ok(self.rest.split_to(n))
    }

    pub(crate) fn uint(&mut self, n: usize) -> Result<u64, MalformedPacket> {
        let bytes = self.bytes(n)?;
        let mut le = [0; 8];
        le[..n].copy_from_slice(&bytes);
        Ok(u64::from_le_bytes(le))
    }

    pub(crate) fn u8(&mut self) -> Result<u8, MalformedPacket> {
        Ok(self.uint(1)? as u8)
    }

    pub(crate) fn lenenc_int(&mut self) -> Result<u64, MalformedPacket> {
        match self.u8()? {
            n @ 0..=250 => Ok(n as u64),
            0xfc => self.uint(2),
            0xfd => self.uint(3),
            0xfe => self.uint(8),
            _ => Err(MalformedPacket),
        }
    }

    pub(crate) fn lenenc_bytes(&mut self) -> Result<Bytes, MalformedPacket> {
        let n = usize::try_from(self.lenenc_int()?).map_err(|_| MalformedPacket)?;
        self.bytes(n)
    }

    /// Reads up to a zero byte, or to the end of the payload, because some clients omit the final terminator.
    pub(crate) fn zero_terminated(&mut self) -> Bytes {
        match self.rest.iter().position(|b| *b == 0) {
            Some(n) => {
                let s = self.rest.split_to(n);
                self.rest.advance(1);
                s
            }
            None => self.rest.split_off(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[test]
    fn lenenc_round_trip_at_every_boundary() {
        for n in [
            0,
            250,
            251,
            252,
            0xffff,
            0x1_0000,
            0xff_ffff,
            0x100_0000,
            u64::MAX,
        ] {
            let mut out = Vec::new();
            put_lenenc_int(&mut out, n);
            let mut reader = Reader::new(out.into());
            assert_eq!(reader.lenenc_int(), Ok(n));
            assert!(reader.is_empty());
        }
        assert_eq!(
            Reader::new(Bytes::from_static(&[0xfc, 1])).lenenc_int(),
            Err(MalformedPacket)
        );
        assert_eq!(
            Reader::new(Bytes::from_static(&[0xfb])).lenenc_int(),
            Err(MalformedPacket)
        );
        assert_eq!(
            Reader::new(Bytes::from_static(&[5, 1, 2])).lenenc_bytes(),
            Err(MalformedPacket)
        );
    }

    #[tokio::test]
    async fn idle_connection_frees_its_buffers() {
        let (mut client, mut server) = pair().await;
        async fn send(from: &mut PacketIo, to: &mut PacketIo, bytes: usize) {
            from.put(|out| out.resize(out.len() + bytes, 7));
            let (sent, read) = tokio::join!(from.flush(), to.read_packet());
            assert!(sent.is_ok() && read.unwrap().len() == bytes);
        }
        send(&mut client, &mut server, 50_000).await;
        send(&mut server, &mut client, 200_000).await;
        assert!(
            tokio::time::timeout(IDLE_TIME * 2, server.read_packet())
                .await
                .is_err()
        );
        assert!(!server.read.try_reclaim(2 * IDLE_BUFFER_BYTES));
        assert_eq!(server.write.capacity(), 0);
        send(&mut client, &mut server, 10).await;
    }

    async fn pair() -> (PacketIo, PacketIo) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap());
        let (client, server) = tokio::join!(client, listener.accept());
        (
            PacketIo::new(Stream::Plain(client.unwrap()), 64 << 20),
            PacketIo::new(Stream::Plain(server.unwrap().0), 64 << 20),
        )
    }

    #[tokio::test]
    async fn payloads_around_16_mib_are_split_and_joined() {
        for length in [
            0,
            1,
            PAYLOAD_MAX - 1,
            PAYLOAD_MAX,
            PAYLOAD_MAX + 1,
            2 * PAYLOAD_MAX,
        ] {
            let (mut a, mut b) = pair().await;
            let payload: Vec<u8> = (0..length).map(|i| (i % 251) as u8).collect();
            let sent = payload.clone();
            let sender = tokio::spawn(async move {
                a.put(|out| out.extend_from_slice(&sent));
                a.put(|out| out.push(7));
                a.flush().await.unwrap();
                a
            });
            assert!(b.read_packet().await.unwrap() == payload, "length {length}");
            assert_eq!(&b.read_packet().await.unwrap()[..], [7]);
            sender.await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_buffer_of_a_large_packet_is_not_kept() {
        let (mut a, mut b) = pair().await;
        a.put(|out| out.extend_from_slice(&vec![7; 1 << 20]));
        let (sent, read) = tokio::join!(a.flush(), b.read_packet());
        sent.unwrap();
        drop(read.unwrap());
        assert!(!b.read.try_reclaim(1 << 20));
    }

    #[tokio::test]
    async fn oversized_and_out_of_order_packets_are_rejected() {
        let (mut a, mut b) = pair().await;
        b.max_allowed_packet = 10;
        a.put(|out| out.extend_from_slice(&[0; 11]));
        a.flush().await.unwrap();
        assert!(matches!(b.read_packet().await, Err(ReadError::TooLarge)));
        let (mut a, mut b) = pair().await;
        a.sequence = 3;
        a.put(|out| out.push(1));
        a.flush().await.unwrap();
        assert!(matches!(b.read_packet().await, Err(ReadError::OutOfOrder)));
        let (a, mut b) = pair().await;
        drop(a);
        assert!(matches!(b.read_packet().await, Err(ReadError::Closed)));
    }
}
