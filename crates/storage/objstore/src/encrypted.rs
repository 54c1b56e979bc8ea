//! Client-side encryption of objects. The object store cannot read their contents. It also cannot modify them
//! undetected, except by truncation, which the file formats detect.
//!
//! ```text
//! object := unit*
//! unit   := salt (16 bytes), up to 64 KiB encrypted with AES-256-GCM, tag (16 bytes)
//! ```
//!
//! Each unit's key is the HMAC-SHA256 of its salt under the user's key, so no key is reused, however much
//! data is stored. The associated data is the object's path relative to the prefix, and the unit number. A
//! unit is therefore invalid at any other position, but a whole prefix can be moved.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::rng;
use ilmenite_boxed_async::boxed_async;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;

use crate::backend::{Backend, BackendError, BackendResult, ObjectEntry};
use crate::error::{Error, Result, StorageErrorKind};
use crate::uri::ENCRYPTION_KEY;

const UNIT_BYTES: usize = 64 << 10;
const SALT_BYTES: usize = 16;
const TAG_BYTES: usize = 16;
const PLAIN: u64 = UNIT_BYTES as u64;
const ADDED: u64 = (SALT_BYTES + TAG_BYTES) as u64;
const STORED: u64 = PLAIN + ADDED;

pub(crate) struct EncryptedBackend {
    inner: Arc<dyn Backend>,
    prefix_bytes: usize,
    key: hmac::Key,
}

impl fmt::Debug for EncryptedBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Encrypted({:?})", self.inner)
    }
}

fn plain_bytes(stored_bytes: u64) -> u64 {
    stored_bytes.saturating_sub(stored_bytes.div_ceil(STORED) * ADDED)
}

fn unreadable() -> BackendError {
    let text = format!(
        "cannot decrypt the object: it was written with a different '{ENCRYPTION_KEY}' or without one, or \
         has been modified"
    );
    BackendError::new(StorageErrorKind::Damaged, text)
}

impl EncryptedBackend {
    /// Wraps a backend. `key` is the URI's encryption key, as 64 hexadecimal digits.
    pub(crate) fn new(inner: Arc<dyn Backend>, prefix: &str, key: &str) -> Result<EncryptedBackend> {
        let wrong = || Error::InvalidUri(format!("'{ENCRYPTION_KEY}' must be 64 hexadecimal digits"));
        let key = hex::decode(key).ok().filter(|key| key.len() == 32);
        Ok(EncryptedBackend {
            inner,
            prefix_bytes: prefix.len(),
            key: hmac::Key::new(hmac::HMAC_SHA256, &key.ok_or_else(wrong)?),
        })
    }

    fn of_unit(
        &self,
        path: &str,
        number: u64,
        salt: &[u8],
    ) -> BackendResult<(LessSafeKey, Nonce, Aad<Vec<u8>>)> {
        let key = UnboundKey::new(&AES_256_GCM, hmac::sign(&self.key, salt).as_ref());
        let name = path
            .get(self.prefix_bytes..)
            .unwrap_or(path)
            .trim_start_matches('/');
        Ok((
            LessSafeKey::new(key.map_err(|_| unreadable())?),
            Nonce::assume_unique_for_key([0; 12]),
            Aad::from([name.as_bytes(), &number.to_le_bytes()].concat()),
        ))
    }

    fn seal(&self, path: &str, data: &[u8]) -> BackendResult<Bytes> {
        let mut out = Vec::with_capacity(data.len() + data.len().div_ceil(UNIT_BYTES) * ADDED as usize);
        for (unit, number) in data.chunks(UNIT_BYTES).zip(0..) {
            let salt = rng::bytes::<SALT_BYTES>();
            let (key, nonce, aad) = self.of_unit(path, number, &salt)?;
            out.extend_from_slice(&salt);
            let start = out.len();
            out.extend_from_slice(unit);
            let tag = key.seal_in_place_separate_tag(nonce, aad, &mut out[start..]);
            out.extend_from_slice(tag.map_err(|_| unreadable())?.as_ref());
        }
        Ok(out.into())
    }

    /// Decrypts consecutive units. `first` is the number of the first unit in `stored`.
    fn open(&self, path: &str, first: u64, stored: &[u8]) -> BackendResult<Bytes> {
        let mut out = Vec::with_capacity(stored.len());
        for (unit, number) in stored.chunks(STORED as usize).zip(first..) {
            let (salt, sealed) = unit.split_at_checked(SALT_BYTES).ok_or_else(unreadable)?;
            let (key, nonce, aad) = self.of_unit(path, number, salt)?;
            let start = out.len();
            out.extend_from_slice(sealed);
            let opened = key.open_in_place(nonce, aad, &mut out[start..]);
            let length = opened.map_err(|_| unreadable())?.len();
            out.truncate(start + length);
        }
        Ok(out.into())
    }
}

#[boxed_async]
impl Backend for EncryptedBackend {
    async fn put(&self, path: &str, data: Bytes) -> BackendResult<()> {
        self.inner.put(path, self.seal(path, &data)?).await
    }

    async fn create(&self, path: &str, data: Bytes) -> BackendResult<bool> {
        self.inner.create(path, self.seal(path, &data)?).await
    }

    async fn get_range(&self, path: &str, range: Range<u64>) -> BackendResult<Bytes> {
        let first = range.start / PLAIN;
        let units = first * STORED..range.end.div_ceil(PLAIN) * STORED;
        let plain = self.open(path, first, &self.inner.get_range(path, units).await?)?;
        let within = |offset: u64| plain.len().min((offset - first * PLAIN) as usize);
        Ok(plain.slice(within(range.start)..within(range.end)))
    }

    async fn get_tail(&self, path: &str, bytes: u64) -> BackendResult<(Bytes, u64)> {
        let wanted = (bytes.div_ceil(PLAIN) + 1).saturating_mul(STORED);
        let (tail, total) = self.inner.get_tail(path, wanted).await?;
        if tail.len() as u64 != wanted.min(total) {
            return Err(BackendError::new(
                StorageErrorKind::Transient,
                "the response was truncated",
            ));
        }
        let start = total - tail.len() as u64;
        let first = start.div_ceil(STORED);
        let plain = self.open(path, first, &tail[(first * STORED - start) as usize..])?;
        let skipped = (plain.len() as u64).saturating_sub(bytes);
        Ok((plain.slice(skipped as usize..), plain_bytes(total)))
    }

    async fn version(&self, path: &str) -> BackendResult<String> {
        self.inner.version(path).await
    }

    async fn list(&self, prefix: &str) -> BackendResult<Vec<ObjectEntry>> {
        let mut entries = self.inner.list(prefix).await?;
        for entry in &mut entries {
            entry.bytes = plain_bytes(entry.bytes);
        }
        Ok(entries)
    }

    async fn list_directories(&self, prefix: &str) -> BackendResult<Vec<String>> {
        self.inner.list_directories(prefix).await
    }

    async fn delete(&self, paths: &[String]) -> BackendResult<()> {
        self.inner.delete(paths).await
    }

    fn min_part_bytes(&self) -> usize {
        self.inner.min_part_bytes()
    }
}
