//! Runs the simulator with random seeds and with scripted scenarios.

mod many_jobs;
mod newer_version;
mod partitions;
mod scenarios;
mod seeds;
mod shuffle;
