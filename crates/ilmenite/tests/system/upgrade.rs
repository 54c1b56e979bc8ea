//! Tests that data directories, backups and shipped logs written by older versions still open, and that their
//! unfinished jobs finish. `input/README.md` describes the fixtures.

// The jobs stored in the archived data directories refer to files through `/proc/self/cwd`.
#![cfg(target_os = "linux")]

mod paused_builds;
mod released;
mod replication;
mod revision_9d3efb69;
mod revision_a864b524;
