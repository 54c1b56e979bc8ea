//! Defines MariaDB's types `UUID`, `INET4` and `INET6`.
//!
//! Each is a `CHAR` type that holds the value's canonical text, and has a collation of its own. That collation orders
//! the text as MariaDB orders the value's bytes. Clients, dumps and string functions therefore see ordinary text.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FixedBinaryType {
    Uuid,
    Inet4,
    Inet6,
}

/// A value of a [`FixedBinaryType`]. It is displayed as its canonical text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FixedBinary {
    kind: FixedBinaryType,
    /// The value is in the last `kind.size()` bytes.
    bytes: [u8; 16],
}

/// The lengths of the five groups of a UUID, in bytes.
const UUID_GROUPS: [usize; 5] = [4, 2, 2, 2, 6];

/// Parses a dotted-quad IPv4 address. Leading zeros are allowed.
pub fn parse_ipv4(text: &str) -> Option<Ipv4Addr> {
    let mut octets = [0u8; 4];
    let mut parts = text.split('.');
    for octet in &mut octets {
        let part = parts.next()?;
        let is_number = (1..=3).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
        *octet = part.parse().ok().filter(|_| is_number)?;
    }
    parts.next().is_none().then(|| Ipv4Addr::from(octets))
}

/// Parses 32 hexadecimal digits, with any number of hyphens between them.
fn parse_uuid(text: &str) -> Option<u128> {
    let (mut bits, mut digits) = (0, 0);
    for digit in text.bytes().filter(|byte| *byte != b'-') {
        bits = bits << 4 | u128::from(char::from(digit).to_digit(16)?);
        digits += 1;
    }
    (digits == 32 && !text.starts_with('-') && !text.ends_with('-')).then_some(bits)
}

impl FixedBinaryType {
    pub const ALL: [FixedBinaryType; 3] = [Self::Uuid, Self::Inet4, Self::Inet6];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Uuid => "uuid",
            Self::Inet4 => "inet4",
            Self::Inet6 => "inet6",
        }
    }

    /// Returns the number of bytes in a value's binary form.
    pub fn size(self) -> usize {
        match self {
            Self::Inet4 => 4,
            Self::Uuid | Self::Inet6 => 16,
        }
    }

    pub fn zero(self) -> FixedBinary {
        FixedBinary {
            kind: self,
            bytes: [0; 16],
        }
    }

    /// Parses a value's text. An `INET6` also accepts an IPv4 address, and maps it.
    pub fn parse(self, text: &[u8]) -> Option<FixedBinary> {
        let text = std::str::from_utf8(text).ok()?;
        let bits = match self {
            Self::Uuid => parse_uuid(text)?,
            Self::Inet4 => parse_ipv4(text)?.to_bits().into(),
            Self::Inet6 => text
                .parse()
                .ok()
                .or_else(|| Some(parse_ipv4(text)?.to_ipv6_mapped()))?
                .to_bits(),
        };
        Some(FixedBinary {
            kind: self,
            bytes: bits.to_be_bytes(),
        })
    }

    /// Reads a value's binary form, which must have the type's size.
    pub fn decode(self, binary: &[u8]) -> Option<FixedBinary> {
        let mut value = (binary.len() == self.size()).then(|| self.zero())?;
        value.bytes[16 - binary.len()..].copy_from_slice(binary);
        Some(value)
    }

    /// Returns a key that orders valid text by its value, or `None` for other text.
    pub(crate) fn sort_key(self, text: &[u8]) -> Option<[u8; 17]> {
        let FixedBinary { bytes, .. } = self.parse(text)?;
        let mut key = [0; 17];
        key[..16].copy_from_slice(&bytes);
        // MariaDB orders UUIDs of the versions 1 to 5 by their groups in reverse.
        if self == Self::Uuid && (1..0x60).contains(&bytes[6]) && bytes[8] >= 0x80 {
            let mut start = 0;
            for len in UUID_GROUPS {
                key[16 - start - len..16 - start].copy_from_slice(&bytes[start..start + len]);
                start += len;
            }
            // The reversed groups can equal a UUID that MariaDB refuses, and the two must stay distinct here.
            key[16] = 1;
        }
        Some(key)
    }
}

impl FixedBinary {
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[16 - self.kind.size()..]
    }

    /// Returns whether MariaDB accepts the value. It refuses UUIDs from version 8 on with the variant 0, because it
    /// could not tell them from those that it stores with reversed groups.
    pub fn is_valid(&self) -> bool {
        self.kind != FixedBinaryType::Uuid || self.bytes[6] & self.bytes[8].wrapping_neg() < 0x80
    }
}

/// Writes an IPv6 address as MariaDB does. Unlike RFC 5952, it also shortens a single zero group.
fn write_ipv6(address: Ipv6Addr, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let groups = address.segments();
    let zeros_at = |at: usize| groups[at..].iter().take_while(|group| **group == 0).count();
    let start = (0..8).rev().max_by_key(|at| zeros_at(*at)).unwrap_or(0);
    let (end, ipv4) = (
        start + zeros_at(start),
        Ipv4Addr::from_bits(address.to_bits() as u32),
    );
    let join = |groups: &[u16], f: &mut fmt::Formatter<'_>| {
        let mut numbered = groups.iter().enumerate();
        numbered.try_for_each(|(at, group)| write!(f, "{}{group:x}", if at > 0 { ":" } else { "" }))
    };
    match (start, end) {
        (0, 6) => write!(f, "::{ipv4}"),
        (0, 5) if groups[5] == 0xffff => write!(f, "::ffff:{ipv4}"),
        _ if start == end => join(&groups, f),
        _ => join(&groups[..start], f)
            .and_then(|()| f.write_str("::"))
            .and_then(|()| join(&groups[end..], f)),
    }
}

impl fmt::Display for FixedBinary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bits = u128::from_be_bytes(self.bytes);
        match self.kind {
            FixedBinaryType::Inet4 => Ipv4Addr::from_bits(bits as u32).fmt(f),
            FixedBinaryType::Inet6 => write_ipv6(Ipv6Addr::from_bits(bits), f),
            FixedBinaryType::Uuid => {
                let [a, b, c, d] = [96, 80, 64, 48].map(|shift| (bits >> shift) as u32);
                let node = bits as u64 & 0xffff_ffff_ffff;
                write!(
                    f,
                    "{a:08x}-{:04x}-{:04x}-{:04x}-{node:012x}",
                    b as u16, c as u16, d as u16
                )
            }
        }
    }
}
