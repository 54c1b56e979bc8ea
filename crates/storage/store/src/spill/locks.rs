//! The part of a large transaction's lock set that an engine has moved out of memory.

use std::sync::Arc;

use bytes::Bytes;

use super::directory::SpillDir;
use super::join::FallibleIter;
use super::run_set::RunSet;
use super::write::Write;
use crate::{Check, KeyRange, Result};

/// An immutable set of locked keys. For each key, it records whether the key had a value when it was locked.
#[derive(Clone, Default)]
pub struct SpilledLocks(Option<Arc<RunSet>>);

impl SpilledLocks {
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns a set that also has `locks`, whose keys must be new.
    pub async fn with(&self, dir: &Arc<SpillDir>, locks: &[(Bytes, bool)]) -> Result<SpilledLocks> {
        let mut versions = Vec::with_capacity(locks.len());
        for (key, exists) in locks {
            let write = Write {
                value: exists.then(Bytes::new),
                check: Check::None,
                epoch: 0,
                inserted: false,
            };
            versions.push((key.clone(), write));
        }
        let runs = self.0.clone().unwrap_or_default();
        let runs = runs.with(dir, versions, u64::MAX).await?;
        Ok(SpilledLocks(Some(Arc::new(runs))))
    }

    pub fn contains(&self, key: &[u8]) -> Result<bool> {
        match &self.0 {
            Some(runs) => Ok(runs.get(key)?.is_some()),
            None => Ok(false),
        }
    }

    /// Returns the locks in key order.
    pub fn scan(&self) -> Result<FallibleIter<'static, (Bytes, bool)>> {
        let Some(runs) = &self.0 else {
            return Ok(Box::new(std::iter::empty()));
        };
        let locks = runs.scan(&KeyRange::default(), false)?;
        Ok(Box::new(locks.map(|lock| {
            lock.map(|(key, write)| (key, write.value.is_some()))
        })))
    }
}
