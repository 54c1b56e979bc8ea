//! Decompresses MariaDB's compressed events and column values.

use std::io::Read;

use bytes::Bytes;
use flate2::bufread::{DeflateDecoder, ZlibDecoder};

use crate::cursor::Cursor;
use crate::error::{Error, Result};
use crate::header::MAX_EVENT_LEN;

/// Decompresses data that starts with a header byte and its original length.
///
/// The header byte has the algorithm in its four high bits, then a bit that is set if the zlib wrapper is
/// omitted, and then the size of the length.
pub(crate) fn inflate(data: &[u8]) -> Result<Bytes> {
    const ZLIB: u8 = 8;
    let mut input = Cursor(data);
    let header = input.u8()?;
    if header >> 4 != ZLIB {
        return Err(Error::Unsupported(format!(
            "compression algorithm {}",
            header >> 4
        )));
    }
    let len = input.big_endian(usize::from(header & 7))?;
    let (limit, mut out) = (len.min(MAX_EVENT_LEN) + 1, Vec::new());
    let read = match header & 8 {
        0 => ZlibDecoder::new(input.0).take(limit).read_to_end(&mut out),
        _ => DeflateDecoder::new(input.0).take(limit).read_to_end(&mut out),
    };
    match read {
        Ok(read) if read as u64 == len => Ok(out.into()),
        Ok(_) => Err(Error::corrupt(
            "compressed data does not have its declared length",
        )),
        Err(error) => Err(Error::corrupt(format!("cannot decompress the data: {error}"))),
    }
}
