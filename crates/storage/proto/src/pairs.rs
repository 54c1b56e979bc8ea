//! Hand-written codecs for `ScanResponse` and `WriteBatch`, the two messages that carry all rows and index
//! entries of an index build.
//!
//! Their key-value pairs stay in wire format in a single buffer. Decoding each pair into its own message
//! costs two reference-counted buffers per pair, which is a large share of a build's time.

use std::ops::{Deref, Range};

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{
    DecodeContext, WireType, encode_varint, encoded_len_varint, message, skip_field, uint64,
};
use prost::{DecodeError, Message};

use crate::errorpb;
use crate::import_sstpb::Pair;
use crate::kvrpcpb::{KeyError, KvPair};

/// The protobuf field number of the repeated pairs, which is the same in both messages.
const PAIRS: u8 = 2;

/// A protobuf message with a key field followed by a value field. A pair is *plain* if no other field is set.
pub trait KeyValue: Message + Default + Clone {
    const KEY: u8;
    fn plain(key: Bytes, value: Bytes) -> Self;
    fn as_plain(&self) -> Option<(&[u8], &[u8])>;
}

impl KeyValue for KvPair {
    const KEY: u8 = 2;

    fn plain(key: Bytes, value: Bytes) -> Self {
        KvPair {
            error: None,
            key,
            value,
        }
    }

    fn as_plain(&self) -> Option<(&[u8], &[u8])> {
        self.error.is_none().then_some((&self.key, &self.value))
    }
}

impl KeyValue for Pair {
    const KEY: u8 = 1;

    fn plain(key: Bytes, value: Bytes) -> Self {
        Pair { key, value, op: 0 }
    }

    fn as_plain(&self) -> Option<(&[u8], &[u8])> {
        (self.op == 0).then_some((&self.key, &self.value))
    }
}

/// A repeated protobuf field of key-value pairs that keeps its leading plain pairs (those with only a key and
/// a value) in wire format.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Pairs<P> {
    /// The encoded pairs before the first non-plain pair. `count` is their number, and `last_at` is the byte
    /// offset of the last encoded pair.
    encoded: PairBuffer,
    count: usize,
    last_at: usize,
    rest: Vec<P>,
}

/// A buffer of encoded pairs. The shared form avoids copies: received pairs stay in the receive buffer, and a
/// batch sent to several stores exists only once in memory.
#[derive(Debug, Clone)]
enum PairBuffer {
    Own(Vec<u8>),
    Shared(Bytes),
}

impl PairBuffer {
    #[inline]
    fn to_mut(&mut self) -> &mut Vec<u8> {
        loop {
            match self {
                PairBuffer::Own(bytes) => return bytes,
                PairBuffer::Shared(bytes) => *self = PairBuffer::Own(bytes.to_vec()),
            }
        }
    }
}

impl Default for PairBuffer {
    fn default() -> Self {
        PairBuffer::Own(Vec::new())
    }
}

impl Deref for PairBuffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            PairBuffer::Own(bytes) => bytes,
            PairBuffer::Shared(bytes) => bytes,
        }
    }
}

impl PartialEq for PairBuffer {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

const fn tag(field: u8) -> u8 {
    field << 3 | WireType::LengthDelimited as u8
}

#[inline(always)]
fn put_head(out: &mut Vec<u8>, field: u8, length: usize) {
    match length {
        ..0x80 => out.extend_from_slice(&[tag(field), length as u8]),
        0x80..0x4000 => out.extend_from_slice(&[tag(field), length as u8 | 0x80, (length >> 7) as u8]),
        _ => put_long_head(out, field, length),
    }
}

#[cold]
fn put_long_head(out: &mut Vec<u8>, field: u8, length: usize) {
    out.push(tag(field));
    encode_varint(length as u64, out);
}

/// Parses a varint length prefix. Returns the payload of that length and the remaining bytes.
#[inline(always)]
fn delimited(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    match bytes {
        [length @ ..0x80, rest @ ..] => rest.split_at_checked(usize::from(*length)),
        [low, high @ ..0x80, rest @ ..] => {
            rest.split_at_checked(usize::from(low & 0x7f) | usize::from(*high) << 7)
        }
        _ => long_delimited(bytes),
    }
}

#[cold]
fn long_delimited(mut bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = prost::decode_length_delimiter(&mut bytes).ok()?;
    bytes.split_at_checked(length)
}

/// Parses the length-delimited field `number`. Returns its payload and the remaining bytes. The payload is
/// empty if `bytes` does not start with that field.
#[inline(always)]
fn field(bytes: &[u8], number: u8) -> Option<(&[u8], &[u8])> {
    match bytes {
        [first, rest @ ..] if *first == tag(number) => delimited(rest),
        _ => Some((&[], bytes)),
    }
}

impl<P: KeyValue> Pairs<P> {
    pub fn len(&self) -> usize {
        self.count + self.rest.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub fn push_plain(&mut self, key: &[u8], value: &[u8]) {
        if !self.rest.is_empty() {
            return self.rest.push(Self::copied((key, value)));
        }
        let length = |bytes: &[u8]| match bytes.len() {
            0 => 0,
            length => 1 + encoded_len_varint(length as u64) + length,
        };
        let out = self.begin(length(key) + length(value));
        for (number, bytes) in [(P::KEY, key), (P::KEY + 1, value)] {
            if !bytes.is_empty() {
                put_head(out, number, bytes.len());
                out.extend_from_slice(bytes);
            }
        }
    }

    pub fn push(&mut self, pair: P) {
        match pair.as_plain().filter(|_| self.rest.is_empty()) {
            Some((key, value)) => self.push_plain(key, value),
            None => self.rest.push(pair),
        }
    }

    /// Iterates over the keys and values of the pairs before the first non-plain pair.
    pub fn plain(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut at = 0;
        std::iter::from_fn(move || self.next_plain(&mut at))
    }

    /// Returns the plain pair at byte offset `at` and advances `at`. The offset starts at 0 and ends at
    /// `plain_bytes`.
    #[inline]
    pub fn next_plain(&self, at: &mut usize) -> Option<(&[u8], &[u8])> {
        let (pair, after) = delimited(self.encoded.get(*at + 1..)?)?;
        *at = self.encoded.len() - after.len();
        Self::split(pair)
    }

    pub fn last_plain(&self) -> Option<(&[u8], &[u8])> {
        let mut at = self.last_at;
        self.next_plain(&mut at)
    }

    /// Reserves capacity for `bytes` more bytes of encoded pairs.
    pub fn reserve(&mut self, bytes: usize) {
        self.encoded.to_mut().reserve(bytes);
    }

    /// Converts the buffer to shared form, so that clones do not copy the plain pairs.
    pub fn into_shared(mut self) -> Self {
        self.encoded = PairBuffer::Shared(std::mem::take(self.encoded.to_mut()).into());
        self
    }

    /// Returns the plain pairs in the byte range `places`, whose bounds must be offsets produced by
    /// `next_plain`.
    pub fn part(&self, places: Range<usize>) -> Self {
        match places.len() == self.plain_bytes() && self.rest.is_empty() {
            true => self.clone(),
            false => Self::take_plain(&mut &self.encoded[places]),
        }
    }

    /// Consumes the plain pairs at the start of `buf`. The buffer must end where the enclosing message ends.
    fn take_plain(buf: &mut impl Buf) -> Self {
        let (all, mut count, mut last_at) = (buf.chunk(), 0, 0);
        let mut left = all;
        while let Some(bytes) = left.strip_prefix(&[tag(PAIRS)])
            && let Some((pair, after)) = delimited(bytes)
            && Self::split(pair).is_some()
        {
            (count, last_at, left) = (count + 1, all.len() - left.len(), after);
        }
        Pairs {
            encoded: PairBuffer::Shared(buf.copy_to_bytes(all.len() - left.len())),
            count,
            last_at,
            rest: Vec::new(),
        }
    }

    /// Returns the encoded size of the plain pairs in bytes.
    pub fn plain_bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Removes and returns the first non-plain pair and all pairs after it.
    pub fn take_rest(&mut self) -> Vec<P> {
        std::mem::take(&mut self.rest)
    }

    pub fn to_vec(&self) -> Vec<P> {
        self.plain()
            .map(Self::copied)
            .chain(self.rest.iter().cloned())
            .collect()
    }

    fn copied((key, value): (&[u8], &[u8])) -> P {
        P::plain(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))
    }

    #[inline]
    fn begin(&mut self, length: usize) -> &mut Vec<u8> {
        let out = self.encoded.to_mut();
        (self.count, self.last_at) = (self.count + 1, out.len());
        put_head(out, PAIRS, length);
        out
    }

    /// Splits an encoded pair into key and value. Returns `None` if the pair has other fields or an unusual
    /// encoding.
    #[inline(always)]
    fn split(pair: &[u8]) -> Option<(&[u8], &[u8])> {
        let (key, rest) = field(pair, P::KEY)?;
        let (value, rest) = field(rest, P::KEY + 1)?;
        rest.is_empty().then_some((key, value))
    }

    /// Decodes the next pair. Falls back to the generated decoder if the pair is not plain or has an unusual
    /// encoding.
    #[inline]
    fn merge(
        &mut self,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        let bytes = buf.chunk();
        if wire_type == WireType::LengthDelimited
            && self.rest.is_empty()
            && let Some((pair, after)) = delimited(bytes)
            && Self::split(pair).is_some()
        {
            if self.count == 0 {
                self.reserve(1 + bytes.len());
            }
            self.begin(pair.len()).extend_from_slice(pair);
            buf.advance(bytes.len() - after.len());
            return Ok(());
        }
        let mut pair = P::default();
        message::merge(wire_type, &mut pair, buf, ctx)?;
        self.push(pair);
        Ok(())
    }

    fn encode(&self, buf: &mut impl BufMut) {
        buf.put_slice(&self.encoded);
        message::encode_repeated(PAIRS.into(), &self.rest, buf);
    }

    fn encoded_len(&self) -> usize {
        self.encoded.len() + message::encoded_len_repeated(PAIRS.into(), &self.rest)
    }
}

impl<P: KeyValue> From<Vec<P>> for Pairs<P> {
    fn from(all: Vec<P>) -> Self {
        let mut pairs = Pairs::default();
        all.into_iter().for_each(|pair| pairs.push(pair));
        pairs
    }
}

/// The hand-written implementation of `kvrpcpb.ScanResponse`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ScanResponse {
    pub region_error: Option<Box<errorpb::Error>>,
    pub pairs: Pairs<KvPair>,
    pub error: Option<Box<KeyError>>,
}

impl Message for ScanResponse {
    /// Decodes the leading pairs without copying them. This is possible only for a top-level message, whose
    /// end is known. A nested message is decoded field by field through `merge_field`.
    fn decode(mut buf: impl Buf) -> Result<Self, DecodeError> {
        let mut answer = ScanResponse {
            pairs: Pairs::take_plain(&mut buf),
            ..Self::default()
        };
        answer.merge(buf).map(|()| answer)
    }

    fn encode_raw(&self, buf: &mut impl BufMut) {
        message::encode_repeated(1, self.region_error.as_slice(), buf);
        self.pairs.encode(buf);
        message::encode_repeated(3, self.error.as_slice(), buf);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        match tag {
            1 => message::merge(wire_type, self.region_error.get_or_insert_default(), buf, ctx),
            2 => self.pairs.merge(wire_type, buf, ctx),
            3 => message::merge(wire_type, self.error.get_or_insert_default(), buf, ctx),
            _ => skip_field(wire_type, tag, buf, ctx),
        }
    }

    fn encoded_len(&self) -> usize {
        message::encoded_len_repeated(1, self.region_error.as_slice())
            + self.pairs.encoded_len()
            + message::encoded_len_repeated(3, self.error.as_slice())
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

/// The hand-written implementation of `import_sstpb.WriteBatch`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WriteBatch {
    pub commit_ts: u64,
    pub pairs: Pairs<Pair>,
}

impl Message for WriteBatch {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        uint64::encode(1, &self.commit_ts, buf);
        self.pairs.encode(buf);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        match tag {
            1 => uint64::merge(wire_type, &mut self.commit_ts, buf, ctx),
            2 => self.pairs.merge(wire_type, buf, ctx),
            _ => skip_field(wire_type, tag, buf, ctx),
        }
    }

    fn encoded_len(&self) -> usize {
        uint64::encoded_len(1, &self.commit_ts) + self.pairs.encoded_len()
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}
