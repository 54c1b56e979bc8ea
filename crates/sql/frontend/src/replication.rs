//! Implements the statements and functions of replication on top of `ilmenite_source`, `ilmenite_replica` and
//! `ilmenite_migrate`.

pub(crate) mod binary_log;
pub(crate) mod gtids;
pub(crate) mod migration;
pub(crate) mod replica;
