//! Tests replication between Ilmenite servers: the binary log, the replica and `ilmenite migrate`.

mod apply;
mod apply_innodb;
mod ddl;
mod migrate;
mod programs;
mod replica;
mod replica_logs;
mod serve;
mod serve_client;
mod source;
mod spatial;
mod verify;
