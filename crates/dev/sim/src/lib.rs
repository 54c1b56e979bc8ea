//! Deterministic simulation of a cluster on one thread. Several nodes run the real catalog, task framework
//! and DDL workers in virtual time, on a simulated key-value store and a simulated object store. Clients
//! write rows and change schemas while faults are injected. The seed determines the whole run, so the seed
//! alone reproduces a failure.
//!
//! - `settings.rs` derives the configuration from a seed, and `run.rs` drives a run from setup to the final
//!   checks.
//! - `world.rs` holds the state that all nodes share. `store_state.rs` and `bucket_state.rs` contain the data
//!   of the two stores, which nodes access through `store.rs` and `bucket.rs`.
//! - `link.rs` is a node's connection to the stores, where crashes, freezes and network partitions take
//!   effect.
//! - `node.rs` assembles a node, `task_kinds.rs` wraps its task kinds, and `sim.rs` tracks the running nodes.
//! - `dml.rs`, `jobs.rs` and `recover.rs` are the clients, and `oracle.rs` records the outcomes that they
//!   observed.
//! - `fulltext.rs` and `search_indexes.rs` add FULLTEXT, SPATIAL or VECTOR indexes to some runs, and check their
//!   entries. `exchange.rs` adds tables that exchange a partition.
//! - `nemesis.rs` injects faults, and `newer_version.rs` simulates a newer Ilmenite version that shares the
//!   store.
//! - `check.rs` checks the invariants, and `mutation.rs` defines deliberate bugs that the checks must detect.
//! - `scale.rs` simulates one very large build. `data_model.rs` and `modelled_keys.rs` replace its data, and
//!   `heap.rs` measures each node's memory.
//! - `tikv.rs` simulates the layer below the nodes: real TiKV clients on a fake TiKV cluster.
//!
//! Determinism relies on these rules:
//! - Everything runs on one thread, with Tokio's paused clock, which advances to the next timer whenever all
//!   tasks are idle.
//! - Randomness and wall-clock time come from `ilmenite_base::simulate`.
//! - The code under test uses `select!` only with `biased`, and never iterates over a hash map.
//!
//! A test checks that two runs of the same seed produce the same event hash.

pub mod bucket;
pub mod bucket_state;
pub mod check;
pub mod data_model;
pub mod dml;
mod exchange;
mod fulltext;
pub mod heap;
pub mod jobs;
pub mod link;
pub mod log;
mod modelled_keys;
pub mod mutation;
pub mod nemesis;
pub mod network;
pub mod newer_version;
pub mod node;
pub mod oracle;
pub mod recover;
mod rows;
pub mod run;
pub mod scale;
mod search_indexes;
pub mod settings;
pub mod sim;
pub mod store;
pub mod store_state;
pub mod table;
pub mod task_kinds;
pub mod tikv;
mod trace_format;
pub mod world;
