//! Runs the simulator with random seeds and with scripted scenarios.

mod many_jobs;
mod many_partitions;
mod newer_version;
mod scale;
mod scenarios;
mod seeds;
mod shuffle;
mod tikv;
mod workers;

use ilmenite_sim::heap::MeteredAllocator;

#[global_allocator]
static ALLOCATOR: MeteredAllocator = MeteredAllocator;
