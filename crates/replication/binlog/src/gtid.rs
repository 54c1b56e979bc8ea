//! Defines MySQL's global transaction identifier (GTID) and its parts.

use std::fmt;
use std::str::FromStr;

use crate::cursor::Cursor;
use crate::error::{Error, Result};

/// The exclusive upper bound of transaction numbers, as in MySQL.
pub(crate) const NUMBER_END: u64 = i64::MAX as u64;

/// Serializes types as their text, so that stored positions are readable and independent of field names.
macro_rules! serialize_as_text {
    ($($name:ty),*) => {$(
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, to: S) -> std::result::Result<S::Ok, S::Error> {
                to.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> std::result::Result<Self, D::Error> {
                let text: String = serde::Deserialize::deserialize(from)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    )*};
}
pub(crate) use serialize_as_text;

serialize_as_text!(ServerUuid, Gtid);

/// The identifier of the server on which a transaction was first committed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerUuid(pub [u8; 16]);

impl fmt::Display for ServerUuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = hex::encode(self.0);
        let groups = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]];
        f.write_str(&groups.join("-"))
    }
}

impl FromStr for ServerUuid {
    type Err = Error;

    fn from_str(text: &str) -> Result<ServerUuid> {
        let is_grouped = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
        let mut bytes = [0; 16];
        match hex::decode_to_slice(text.replace('-', ""), &mut bytes) {
            Ok(()) if is_grouped || text.len() == 32 => Ok(ServerUuid(bytes)),
            _ => Err(Error::syntax("server UUID", text)),
        }
    }
}

/// The name of a separate sequence of transaction numbers (MySQL 8.3 and later). The default is no tag.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag([u8; 32]);

impl Tag {
    pub fn is_empty(&self) -> bool {
        self.0[0] == 0
    }

    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).map_or("", |text| text.trim_end_matches('\0'))
    }

    pub(crate) fn read(input: &mut Cursor<'_>) -> Result<Tag> {
        let len = crate::cursor::narrow(input.varlen()?)?;
        let tag = match input.take(len)? {
            [] => Some(Tag::default()),
            bytes => std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok()),
        };
        tag.ok_or_else(|| Error::corrupt("a GTID tag is invalid"))
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        // The length is below 128, so its variable-length form is one byte.
        out.push((self.as_str().len() as u8) << 1);
        out.extend_from_slice(self.as_str().as_bytes());
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.as_str())
    }
}

impl FromStr for Tag {
    type Err = Error;

    fn from_str(text: &str) -> Result<Tag> {
        let is_valid = text.len() <= 32
            && text.starts_with(|c: char| !c.is_ascii_digit())
            && text
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        if !is_valid {
            return Err(Error::syntax("GTID tag", text));
        }
        let mut bytes = [0; 32];
        bytes[..text.len()].copy_from_slice(text.as_bytes());
        bytes.make_ascii_lowercase();
        Ok(Tag(bytes))
    }
}

/// The identifier of one transaction. Its text is `uuid:number` or `uuid:tag:number`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Gtid {
    pub uuid: ServerUuid,
    pub tag: Tag,
    /// The transaction number, which starts at 1.
    pub number: u64,
}

impl Gtid {
    /// Creates a GTID without a tag.
    pub fn new(uuid: ServerUuid, number: u64) -> Gtid {
        Gtid {
            uuid,
            tag: Tag::default(),
            number,
        }
    }
}

pub(crate) fn parse_number(text: &str) -> Option<u64> {
    let number = text.trim().parse().ok()?;
    (1..NUMBER_END).contains(&number).then_some(number)
}

impl fmt::Display for Gtid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tag.is_empty() {
            true => write!(f, "{}:{}", self.uuid, self.number),
            false => write!(f, "{}:{}:{}", self.uuid, self.tag, self.number),
        }
    }
}

impl FromStr for Gtid {
    type Err = Error;

    fn from_str(text: &str) -> Result<Gtid> {
        let parts: Vec<&str> = text.split(':').map(str::trim).collect();
        let (uuid, tag, number) = match parts[..] {
            [uuid, number] => (uuid, Tag::default(), number),
            [uuid, tag, number] => (uuid, tag.parse()?, number),
            _ => return Err(Error::syntax("GTID", text)),
        };
        let number = parse_number(number).ok_or_else(|| Error::syntax("GTID", text))?;
        Ok(Gtid {
            uuid: uuid.parse()?,
            tag,
            number,
        })
    }
}
