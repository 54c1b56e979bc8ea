//! Defines how a statement shares its transaction with its triggers and stored functions.
//!
//! A stored function can write in the middle of any expression, so such a statement cannot keep a reference
//! to its transaction. It borrows the transaction for each read or write, and the session takes the
//! transaction away while a program runs.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{TableRef, TriggerEvent, TriggerTiming};
use ilmenite_error::{Error, Result};
use ilmenite_store::Transaction;
use tokio::sync::{RwLock, RwLockMappedWriteGuard, RwLockReadGuard, RwLockWriteGuard};

use crate::result::Row;

/// Runs the triggers of a statement. The session implements it.
#[boxed_async]
pub trait ProgramHost: Sync {
    fn transaction(&self) -> &SharedTransaction;

    /// Runs the triggers that `call` selects, and returns it with their changes to the new row.
    async fn fire(&self, call: TriggerCall) -> Result<TriggerCall>;
}

/// A request to run a table's triggers of one timing and event for one row.
pub struct TriggerCall {
    pub database: Arc<str>,
    pub table: TableRef,
    pub timing: TriggerTiming,
    pub event: TriggerEvent,
    /// The public columns of OLD and NEW, with TIMESTAMP values in the session's time zone.
    pub old: Option<Row>,
    pub new: Option<Row>,
    /// For each column of `new`, whether a trigger has assigned it.
    pub assigned: Vec<bool>,
}

/// A transaction that a statement and its stored programs use in turns. They run in one task, so no method
/// ever waits. It is empty if the statement uses no table and no transaction has started.
#[derive(Default)]
pub struct SharedTransaction(RwLock<Option<Transaction>>);

fn unavailable() -> Error {
    Error::bug("a statement and its stored program need the transaction at the same time")
}

impl SharedTransaction {
    /// Stores `txn`, and returns the transaction that was stored before.
    pub fn replace(&self, txn: Option<Transaction>) -> Result<Option<Transaction>> {
        let mut stored = self.0.try_write().map_err(|_| unavailable())?;
        Ok(std::mem::replace(&mut *stored, txn))
    }

    pub(crate) fn read(&self) -> Result<RwLockReadGuard<'_, Transaction>> {
        let stored = self.0.try_read().map_err(|_| unavailable())?;
        RwLockReadGuard::try_map(stored, Option::as_ref).map_err(|_| unavailable())
    }

    /// Borrows the transaction. The guard must be dropped before an expression is evaluated.
    pub fn write(&self) -> Result<RwLockMappedWriteGuard<'_, Transaction>> {
        let stored = self.0.try_write().map_err(|_| unavailable())?;
        RwLockWriteGuard::try_map(stored, Option::as_mut).map_err(|_| unavailable())
    }
}

/// The means by which a statement that writes or locks reaches its transaction.
pub enum TxnHandle<'t> {
    Exclusive(&'t mut Transaction),
    /// The statement fires triggers or calls stored functions.
    Shared(&'t dyn ProgramHost),
}

impl TxnHandle<'_> {
    /// Borrows the transaction. The guard must be dropped before an expression is evaluated.
    pub(crate) fn lock(&mut self) -> Result<TxnGuard<'_>> {
        Ok(match self {
            TxnHandle::Exclusive(txn) => TxnGuard::Exclusive(txn),
            TxnHandle::Shared(host) => TxnGuard::Shared(host.transaction().write()?),
        })
    }
}

pub(crate) enum TxnGuard<'t> {
    Exclusive(&'t mut Transaction),
    Shared(RwLockMappedWriteGuard<'t, Transaction>),
}

impl Deref for TxnGuard<'_> {
    type Target = Transaction;

    fn deref(&self) -> &Transaction {
        match self {
            TxnGuard::Exclusive(txn) => txn,
            TxnGuard::Shared(txn) => txn,
        }
    }
}

impl DerefMut for TxnGuard<'_> {
    fn deref_mut(&mut self) -> &mut Transaction {
        match self {
            TxnGuard::Exclusive(txn) => txn,
            TxnGuard::Shared(txn) => txn,
        }
    }
}
