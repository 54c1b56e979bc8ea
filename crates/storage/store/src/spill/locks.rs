//! The part of a large transaction's lock set that an engine has moved out of memory.

use std::sync::Arc;

use bytes::Bytes;

use super::directory::SpillDir;
use super::join::FallibleIter;
use super::run_set::RunSet;
use super::write::Write;
use crate::{Check, KeyRange, LockKind, Result};

/// A pessimistic lock that a transaction holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldLock {
    pub kind: LockKind,
    /// Whether the key had a value when it was locked. This cannot change while the lock is held.
    pub exists: bool,
}

impl HeldLock {
    fn encode(self) -> Bytes {
        let code: &[u8] = match self.kind {
            LockKind::Shared => b"s+",
            LockKind::Exclusive => b"x+",
            LockKind::BlindWrite => b"b+",
        };
        Bytes::from_static(&code[..1 + usize::from(self.exists)])
    }

    fn decode(code: Option<Bytes>) -> Self {
        let code = code.unwrap_or_default();
        let kind = match code.first() {
            Some(b's') => LockKind::Shared,
            Some(b'b') => LockKind::BlindWrite,
            _ => LockKind::Exclusive,
        };
        HeldLock {
            kind,
            exists: code.len() > 1,
        }
    }
}

/// An immutable map from keys to their locks.
#[derive(Clone, Default)]
pub struct SpilledLocks {
    runs: Option<Arc<RunSet>>,
    /// The number of spills, which orders the entries of a key whose lock was upgraded.
    epoch: u64,
}

impl SpilledLocks {
    pub fn is_empty(&self) -> bool {
        self.runs.is_none()
    }

    /// Returns a map that also has `locks`, which replace earlier locks on the same keys.
    pub async fn with(&self, dir: &Arc<SpillDir>, locks: &[(Bytes, HeldLock)]) -> Result<SpilledLocks> {
        let mut versions = Vec::with_capacity(locks.len());
        for (key, held) in locks {
            let write = Write {
                value: Some(held.encode()),
                check: Check::None,
                epoch: self.epoch,
            };
            versions.push((key.clone(), write));
        }
        let runs = self.runs.clone().unwrap_or_default();
        let runs = runs.with(dir, versions, u64::MAX).await?;
        Ok(SpilledLocks {
            runs: Some(Arc::new(runs)),
            epoch: self.epoch + 1,
        })
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<HeldLock>> {
        match &self.runs {
            Some(runs) => Ok(runs.get(key)?.map(HeldLock::decode)),
            None => Ok(None),
        }
    }

    /// Returns the locks in key order.
    pub fn scan(&self) -> Result<FallibleIter<'static, (Bytes, HeldLock)>> {
        let Some(runs) = &self.runs else {
            return Ok(Box::new(std::iter::empty()));
        };
        let locks = runs.scan(&KeyRange::default(), false)?;
        Ok(Box::new(locks.map(|lock| {
            lock.map(|(key, write)| (key, HeldLock::decode(write.value)))
        })))
    }
}
