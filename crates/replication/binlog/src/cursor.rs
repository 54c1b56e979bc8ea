//! Reads and writes the integers, strings and bitmaps that events consist of.

use crate::error::{Error, Result};

/// The unread part of a buffer. Every read checks its bounds.
#[derive(Clone, Copy)]
pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(crate) fn take(&mut self, len: usize) -> Result<&'a [u8]> {
        let Some((taken, rest)) = self.0.split_at_checked(len) else {
            return Err(Error::corrupt("a field extends beyond the end of the data"));
        };
        self.0 = rest;
        Ok(taken)
    }

    /// Fails if any bytes are unread.
    pub(crate) fn finish(&self) -> Result<()> {
        match self.0.len() {
            0 => Ok(()),
            len => Err(Error::corrupt(format!(
                "{len} unexpected bytes follow the last field"
            ))),
        }
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    /// Reads a little-endian integer of at most eight bytes.
    #[inline]
    pub(crate) fn uint(&mut self, len: usize) -> Result<u64> {
        let bytes = self.take(len)?;
        Ok(bytes.iter().rfold(0, |n, byte| n << 8 | u64::from(*byte)))
    }

    /// Reads a big-endian integer of at most eight bytes.
    #[inline]
    pub(crate) fn big_endian(&mut self, len: usize) -> Result<u64> {
        let bytes = self.take(len)?;
        Ok(bytes.iter().fold(0, |n, byte| n << 8 | u64::from(*byte)))
    }

    pub(crate) fn u8(&mut self) -> Result<u8> {
        Ok(self.take(1)?[0])
    }

    pub(crate) fn u16(&mut self) -> Result<u16> {
        self.array().map(u16::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a length-encoded integer of the client protocol.
    pub(crate) fn packed(&mut self) -> Result<u64> {
        match self.u8()? {
            small @ 0..=250 => Ok(small.into()),
            252 => self.uint(2),
            253 => self.uint(3),
            254 => self.u64(),
            _ => Err(Error::corrupt("a length-encoded integer is invalid")),
        }
    }

    /// Reads a length-encoded integer that must fit into `T`.
    pub(crate) fn packed_as<T: TryFrom<u64>>(&mut self) -> Result<T> {
        narrow(self.packed()?)
    }

    pub(crate) fn packed_bytes(&mut self) -> Result<&'a [u8]> {
        let len = self.packed_as()?;
        self.take(len)
    }

    /// Reads bytes that follow their length, which takes `length_bytes` bytes.
    #[inline]
    pub(crate) fn prefixed(&mut self, length_bytes: usize) -> Result<&'a [u8]> {
        let len = self.uint(length_bytes)?;
        self.take(narrow(len)?)
    }

    /// Reads an integer of MySQL's serialization library, which tagged GTIDs use. The number of trailing one
    /// bits in the first byte is the number of further bytes.
    pub(crate) fn varlen(&mut self) -> Result<u64> {
        let first = self.u8()?;
        match first.trailing_ones() as usize {
            8 => self.u64(),
            more => Ok((self.uint(more)? << 8 | u64::from(first)) >> (more + 1)),
        }
    }
}

#[inline]
pub(crate) fn narrow<T: TryFrom<u64>>(number: u64) -> Result<T> {
    T::try_from(number).map_err(|_| Error::corrupt(format!("the number {number} is too large for its field")))
}

/// Returns a name from an event. Servers write names in UTF-8.
pub(crate) fn name(bytes: &[u8]) -> Result<String> {
    String::from_utf8(bytes.to_vec()).map_err(|_| Error::corrupt("a name is not valid UTF-8"))
}

/// Returns a bit of a bitmap that starts with the lowest bit of each byte. Bits beyond the end are zero.
#[inline]
pub(crate) fn bit(bitmap: &[u8], index: usize) -> bool {
    bitmap
        .get(index / 8)
        .is_some_and(|byte| byte >> (index % 8) & 1 == 1)
}

#[inline]
pub(crate) fn put_uint(out: &mut Vec<u8>, number: u64, len: usize) {
    out.extend_from_slice(&number.to_le_bytes()[..len]);
}

#[inline]
pub(crate) fn put_big_endian(out: &mut Vec<u8>, number: u64, len: usize) {
    out.extend_from_slice(&number.to_be_bytes()[8 - len..]);
}

/// Returns the size of a length-encoded integer.
pub(crate) fn packed_len(number: u64) -> u64 {
    match number {
        0..=250 => 1,
        251..=0xffff => 3,
        0x1_0000..=0xff_ffff => 4,
        _ => 9,
    }
}

pub(crate) fn put_packed(out: &mut Vec<u8>, number: u64) {
    let (marker, len) = match packed_len(number) {
        1 => (number as u8, 0),
        3 => (252, 2),
        4 => (253, 3),
        _ => (254, 8),
    };
    out.push(marker);
    put_uint(out, number, len);
}

pub(crate) fn put_packed_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_packed(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends a one-byte length and the text, which is cut to 255 bytes.
pub(crate) fn put_short_text(out: &mut Vec<u8>, text: &str) {
    let text = &text[..text.floor_char_boundary(255)];
    out.push(text.len() as u8);
    out.extend_from_slice(text.as_bytes());
}
