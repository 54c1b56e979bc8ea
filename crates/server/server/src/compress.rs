//! MySQL's compressed protocol, a layer between the packets and the byte stream. Outgoing bytes are split
//! into frames, and each frame is compressed independently.
//!
//! A frame has a 7-byte header: the payload length (3 bytes), the frame's own sequence number (1 byte) and
//! the uncompressed length (3 bytes; 0 if the payload is not compressed). See MySQL internals, "Compression".

use std::io;

use bytes::{Buf, BytesMut};
use flate2::{Compress, Decompress, FlushCompress, FlushDecompress, Status};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::stream::take_read;

const HEADER_BYTES: usize = 7;
/// The largest payload that the 3-byte length field can describe.
const PIECE_BYTES_MAX: usize = (1 << 24) - 1;
/// The minimum payload size that is worth compressing. MySQL uses the same threshold.
const WORTHWHILE_BYTES: usize = 50;
const ZLIB_LEVEL: u32 = 6;
const ZSTD_LEVEL_DEFAULT: i32 = 3;
const ZSTD_LEVEL_MAX: i32 = 22;

enum CompressionMethod {
    Zlib(Box<Compress>),
    Zstd(zstd::bulk::Compressor<'static>),
}

pub(crate) struct Compression {
    method: CompressionMethod,
    sequence: u8,
    /// Bytes that have been read from the stream but not yet decompressed.
    packed: BytesMut,
    /// The frame that is being sent. `sent` counts the bytes of the frame that have been written.
    scratch: Vec<u8>,
    sent: usize,
}

impl Compression {
    pub(crate) fn zlib() -> Compression {
        let compress = Compress::new(flate2::Compression::new(ZLIB_LEVEL), true);
        Compression::by(CompressionMethod::Zlib(Box::new(compress)))
    }

    /// Creates a zstd codec. `level` is the compression level requested by the client, from 1 to 22, or 0 for
    /// the default.
    pub(crate) fn zstd(level: u8) -> io::Result<Compression> {
        let level = match i32::from(level) {
            0 => ZSTD_LEVEL_DEFAULT,
            level => level.min(ZSTD_LEVEL_MAX),
        };
        Ok(Compression::by(CompressionMethod::Zstd(
            zstd::bulk::Compressor::new(level)?,
        )))
    }

    fn by(method: CompressionMethod) -> Compression {
        Compression {
            method,
            sequence: 0,
            packed: BytesMut::new(),
            scratch: Vec::new(),
            sent: 0,
        }
    }

    pub(crate) fn reset_sequence(&mut self) {
        self.sequence = 0;
    }

    /// Frees the buffers that hold no data.
    pub(crate) fn free_buffers(&mut self) {
        if self.packed.is_empty() {
            self.packed = BytesMut::new();
        }
        if self.sent == self.scratch.len() {
            (self.scratch, self.sent) = (Vec::new(), 0);
        }
    }

    /// Returns the sequence number of the next frame.
    pub(crate) fn sequence(&self) -> u8 {
        self.sequence
    }

    /// Reads one frame and appends its decompressed payload to `out`. Returns `false` at the end of the
    /// stream.
    pub(crate) async fn read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        out: &mut BytesMut,
    ) -> io::Result<bool> {
        if !self.fill(stream, HEADER_BYTES).await? {
            return Ok(false);
        }
        let length = (&self.packed[..3]).get_uint_le(3) as usize;
        if self.packed[3] != self.sequence {
            return Err(io::Error::other(
                "received a compressed packet with an unexpected sequence number",
            ));
        }
        // Nothing is consumed until the whole frame has arrived, which makes this method cancel-safe.
        self.fill(stream, HEADER_BYTES + length).await?;
        self.sequence = self.sequence.wrapping_add(1);
        self.packed.advance(4);
        let unpacked = self.packed.get_uint_le(3) as usize;
        let piece = take_read(&mut self.packed, length);
        match unpacked {
            0 => out.extend_from_slice(&piece),
            n => self.unpack(&piece, n, out)?,
        }
        Ok(true)
    }

    /// Reads until at least `n` bytes are buffered. Returns `false` if the stream ends while the buffer is
    /// empty.
    async fn fill(&mut self, stream: &mut (impl AsyncRead + Unpin), n: usize) -> io::Result<bool> {
        self.packed.reserve(n.saturating_sub(self.packed.len()));
        while self.packed.len() < n {
            if stream.read_buf(&mut self.packed).await? == 0 {
                return match self.packed.is_empty() {
                    true => Ok(false),
                    false => Err(io::ErrorKind::UnexpectedEof.into()),
                };
            }
        }
        Ok(true)
    }

    /// Decompresses `piece` and appends the result to `out`. Fails unless the result is exactly `length`
    /// bytes long.
    fn unpack(&mut self, piece: &[u8], length: usize, out: &mut BytesMut) -> io::Result<()> {
        let damaged = || io::Error::other("received a corrupt compressed packet");
        let at = out.len();
        out.resize(at + length, 0);
        let unpacked = match &self.method {
            CompressionMethod::Zlib(_) => {
                let mut zlib = Decompress::new(true);
                let status = zlib
                    .decompress(piece, &mut out[at..], FlushDecompress::Finish)
                    .map_err(|_| damaged())?;
                match status {
                    Status::StreamEnd => zlib.total_out() as usize,
                    _ => return Err(damaged()),
                }
            }
            CompressionMethod::Zstd(_) => {
                zstd::bulk::decompress_to_buffer(piece, &mut out[at..]).map_err(|_| damaged())?
            }
        };
        if unpacked != length {
            return Err(damaged());
        }
        Ok(())
    }

    /// Builds the next frame from a prefix of `bytes` and returns the length of that prefix. The previous
    /// frame must have been sent completely.
    pub(crate) fn pack_next(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES_MAX)];
        // The header and the payload share one buffer, so that a single write sends both.
        self.scratch.clear();
        self.scratch.resize(HEADER_BYTES, 0);
        let packed = piece.len() >= WORTHWHILE_BYTES && self.pack(piece)?;
        if !packed {
            self.scratch.truncate(HEADER_BYTES);
            self.scratch.extend_from_slice(piece);
        }
        let length = self.scratch.len() - HEADER_BYTES;
        let unpacked = if packed { piece.len() } else { 0 };
        self.scratch[..3].copy_from_slice(&(length as u32).to_le_bytes()[..3]);
        self.scratch[3] = self.sequence;
        self.scratch[4..HEADER_BYTES].copy_from_slice(&(unpacked as u32).to_le_bytes()[..3]);
        self.sequence = self.sequence.wrapping_add(1);
        self.sent = 0;
        Ok(piece.len())
    }

    /// Writes the unsent remainder of the current frame.
    pub(crate) async fn send(&mut self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        while self.sent < self.scratch.len() {
            match stream.write(&self.scratch[self.sent..]).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                n => self.sent += n,
            }
        }
        Ok(())
    }

    /// Compresses `piece` and appends it to the scratch buffer. Returns `false` if compression does not make
    /// the data shorter.
    fn pack(&mut self, piece: &[u8]) -> io::Result<bool> {
        match &mut self.method {
            CompressionMethod::Zlib(zlib) => {
                zlib.reset();
                self.scratch.reserve_exact(piece.len());
                let status = zlib
                    .compress_vec(piece, &mut self.scratch, FlushCompress::Finish)
                    .map_err(io::Error::other)?;
                Ok(status == Status::StreamEnd && self.scratch.len() - HEADER_BYTES < piece.len())
            }
            CompressionMethod::Zstd(zstd) => {
                let bound = zstd::zstd_safe::compress_bound(piece.len());
                self.scratch.resize(HEADER_BYTES + bound, 0);
                let n = zstd.compress_to_buffer(piece, &mut self.scratch[HEADER_BYTES..])?;
                self.scratch.truncate(HEADER_BYTES + n);
                Ok(n < piece.len())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn write(writer: &mut Compression, wire: &mut Vec<u8>, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let packed = writer.pack_next(bytes).unwrap();
            writer.send(wire).await.unwrap();
            bytes = &bytes[packed..];
        }
    }

    #[tokio::test]
    async fn payloads_round_trip_with_zlib_and_zstd() {
        let noise: Vec<u8> = (0..100_000u64)
            .map(|i| (i.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as u8)
            .collect();
        let texts: Vec<Vec<u8>> = vec![
            vec![],
            b"short".to_vec(),
            vec![b'a'; 49],
            vec![b'a'; 50],
            vec![b'a'; PIECE_BYTES_MAX + 10],
            noise,
        ];
        let methods: [fn() -> Compression; 2] = [Compression::zlib, || Compression::zstd(3).unwrap()];
        for method in methods {
            let (mut writer, mut reader) = (method(), method());
            for text in &texts {
                writer.reset_sequence();
                reader.reset_sequence();
                let mut wire = Vec::new();
                write(&mut writer, &mut wire, text).await;
                let (mut wire, mut out) = (&wire[..], BytesMut::new());
                while reader.read(&mut wire, &mut out).await.unwrap() {}
                assert!(out == text[..], "{} bytes", text.len());
                assert_eq!(reader.sequence(), writer.sequence());
            }
        }
    }

    #[tokio::test]
    async fn corrupt_or_truncated_frames_are_detected_with_bounded_memory() {
        let mut wire = Vec::new();
        write(&mut Compression::zlib(), &mut wire, &[b'a'; 10_000]).await;
        for at in 0..wire.len() {
            let mut damaged = wire.clone();
            damaged[at] ^= 0x55;
            let mut out = BytesMut::new();
            let read = Compression::zlib().read(&mut &damaged[..], &mut out).await;
            assert!(read.is_err() || out[..] != [b'a'; 10_000], "byte {at}");
            assert!(out.len() <= PIECE_BYTES_MAX);
        }
        for length in 1..wire.len() {
            let mut out = BytesMut::new();
            let read = Compression::zlib().read(&mut &wire[..length], &mut out).await;
            assert!(read.is_err(), "{length} bytes");
        }
    }
}
