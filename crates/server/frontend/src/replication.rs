//! Implements the statements and functions of replication on top of `ilmenite_source`, `ilmenite_replica` and
//! `ilmenite_migrate`.

pub(crate) mod binary_log;
mod dump;
pub(crate) mod gtids;
pub(crate) mod internal_session;
pub(crate) mod replica;
