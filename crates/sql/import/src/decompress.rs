//! Decompresses import files according to their extension: gzip, zstd, or Snappy in its framing format.

use std::io::{self, Read, Write};

use bytes::Bytes;
use flate2::write::MultiGzDecoder;
use ilmenite_alter::Result;
use ilmenite_error::Error;
use zstd::stream::raw::{Decoder, InBuffer, Operation, OutBuffer};

/// The stream identifier frame that starts every Snappy stream.
const SNAPPY: &[u8] = b"\xff\x06\0\0sNaPpY";
/// The number of compressed bytes processed per call. It is small because data can expand a thousandfold.
const PACKED_AT_ONCE: usize = 16 << 10;
const UNPACKED_AT_ONCE: usize = 256 << 10;

pub(crate) enum FileDecompressor {
    None,
    Gzip(Box<MultiGzDecoder<Vec<u8>>>),
    /// Snappy, with the buffered bytes of an incomplete frame.
    Snappy(Vec<u8>),
    Zstd {
        decoder: Decoder<'static>,
        /// Whether the decoder is at a frame boundary, with no partially decoded frame.
        whole: bool,
        /// Whether the last call filled the output buffer, so that the decoder may have more output.
        full: bool,
    },
}

impl FileDecompressor {
    pub(crate) fn of(ending: Option<&str>) -> Result<FileDecompressor> {
        let ending = ending.unwrap_or_default().to_ascii_lowercase();
        Ok(match ending.as_str() {
            "gz" | "gzip" => FileDecompressor::Gzip(Box::new(MultiGzDecoder::new(Vec::new()))),
            "zst" | "zstd" => FileDecompressor::Zstd {
                decoder: Decoder::new().map_err(Error::import_cannot_read)?,
                whole: true,
                full: false,
            },
            "snappy" => FileDecompressor::Snappy(Vec::new()),
            _ => FileDecompressor::None,
        })
    }

    /// Consumes some or all of `packed` and returns the decompressed bytes. For an uncompressed file, returns
    /// at most `plain_bytes` bytes.
    pub(crate) fn unpack(&mut self, packed: &mut Bytes, plain_bytes: usize) -> io::Result<Bytes> {
        match self {
            FileDecompressor::None => Ok(packed.split_to(packed.len().min(plain_bytes))),
            FileDecompressor::Snappy(frames) => {
                frames.extend_from_slice(&packed.split_to(packed.len().min(PACKED_AT_ONCE)));
                // A frame header is one type byte followed by a three-byte length.
                let end_of = |at: usize| {
                    Some(at + 4 + (u32::from_le_bytes(*frames[at..].first_chunk()?) >> 8) as usize)
                };
                let ends =
                    std::iter::successors(Some(0), |at| end_of(*at).filter(|end| *end <= frames.len()));
                let (whole, mut text) = (ends.last().unwrap_or(0), Vec::new());
                snap::read::FrameDecoder::new(SNAPPY.chain(&frames[..whole])).read_to_end(&mut text)?;
                frames.drain(..whole);
                Ok(text.into())
            }
            FileDecompressor::Gzip(decoder) => {
                decoder.write_all(&packed.split_to(packed.len().min(PACKED_AT_ONCE)))?;
                decoder.flush()?;
                Ok(std::mem::take(decoder.get_mut()).into())
            }
            FileDecompressor::Zstd { decoder, whole, full } => {
                if *whole {
                    // A file may contain several concatenated frames.
                    decoder.reinit()?;
                }
                let mut text = vec![0; UNPACKED_AT_ONCE];
                let mut input = InBuffer::around(packed);
                let mut output = OutBuffer::around(&mut text[..]);
                let left = decoder.run(&mut input, &mut output)?;
                let (taken, made) = (input.pos(), output.pos());
                *whole = left == 0;
                *full = !*whole && made == UNPACKED_AT_ONCE;
                text.truncate(made);
                let _taken = packed.split_to(taken);
                Ok(text.into())
            }
        }
    }

    /// Returns whether the decoder can produce more output without further input.
    pub(crate) fn has_more(&self) -> bool {
        matches!(self, FileDecompressor::Zstd { full: true, .. })
    }

    /// Signals the end of the file. Fails if the compressed stream is truncated.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        match self {
            FileDecompressor::Gzip(decoder) => decoder.try_finish(),
            FileDecompressor::Zstd { whole: false, .. } => Err(io::ErrorKind::UnexpectedEof.into()),
            FileDecompressor::Snappy(frames) if !frames.is_empty() => {
                Err(io::ErrorKind::UnexpectedEof.into())
            }
            FileDecompressor::None | FileDecompressor::Snappy(_) | FileDecompressor::Zstd { .. } => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unpacked(name: &str, packed: &[u8]) -> io::Result<Vec<u8>> {
        let mut unpacker = FileDecompressor::of(name.rsplit('.').next()).unwrap();
        let mut text = Vec::new();
        for piece in packed.chunks(1000) {
            let mut piece = Bytes::copy_from_slice(piece);
            while !piece.is_empty() || unpacker.has_more() {
                text.extend_from_slice(&unpacker.unpack(&mut piece, 300)?);
            }
        }
        unpacker.finish()?;
        Ok(text)
    }

    #[test]
    fn snappy_decompresses_and_rejects_truncated_or_corrupt_input() {
        let text: Vec<u8> = (0..100_000u32).flat_map(|n| (n / 7).to_le_bytes()).collect();
        let mut packed = Vec::new();
        snap::write::FrameEncoder::new(&mut packed)
            .write_all(&text)
            .unwrap();
        assert!(unpacked("t.csv.snappy", &packed).unwrap() == text);
        assert!(unpacked("t.csv.snappy", &packed[..packed.len() - 1]).is_err());
        packed[100] ^= 1;
        assert!(unpacked("t.csv.snappy", &packed).is_err());
    }

    #[test]
    fn gzip_and_zstd_decompress_and_reject_truncated_input() {
        let text: Vec<u8> = (0..300_000u32)
            .flat_map(|n| (n.wrapping_mul(n) / 7).to_le_bytes())
            .collect();
        let gzip = |text: &[u8]| {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(text).unwrap();
            encoder.finish().unwrap()
        };
        let zstd = |text: &[u8]| zstd::encode_all(text, 1).unwrap();
        for (name, first, second) in [
            ("a.csv.gz", gzip(&text[..999]), gzip(&text[999..])),
            ("a.ZST", zstd(&text[..999]), zstd(&text[999..])),
        ] {
            let both = [first, second].concat();
            assert!(unpacked(name, &both).unwrap() == text, "{name}");
            for cut in [1, 7, 1000, both.len() - 20] {
                assert!(
                    unpacked(name, &both[..both.len() - cut]).is_err(),
                    "{name} without {cut}"
                );
            }
            let mut wrong = both.clone();
            wrong[40] ^= 0x55;
            assert!(
                unpacked(name, &wrong).map_or(true, |found| found != text),
                "{name}"
            );
        }
        assert_eq!(unpacked("a.csv", b"x").unwrap(), b"x");
    }
}
