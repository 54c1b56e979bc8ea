//! Measures the time to read a table's rows twice and to write the output of a schema change once.
//!
//! A verified change must do at least this. The *machine limit* reads the rows' file from the page cache on
//! all CPUs. The *scan limit* has Ilmenite count the rows instead, so it includes the cost of the storage
//! format. Neither decodes columns, sorts or compresses.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Instant;

use super::testbed::Testbed;
use crate::data::Table;
use crate::database::System;
use crate::machine;
use crate::report::Samples;

const CHUNK_BYTES: usize = 256 << 10;

/// Adds both limits to `samples`. The table must be loaded.
pub(super) async fn measure(
    testbed: &mut Testbed,
    table: &Table,
    output_bytes: u64,
    title: &str,
    samples: &mut Samples,
) -> Result<(), String> {
    let Some(at) = testbed
        .databases
        .iter()
        .position(|d| d.system == System::Ilmenite)
    else {
        return Ok(());
    };
    let dir = testbed.dir.clone();
    let failed = |e: io::Error| format!("cannot measure the machine limit in {}: {e}", dir.display());
    let scan = format!("SELECT COUNT(*) FROM {} USE INDEX (PRIMARY)", table.name);
    for _ in 0..testbed.rounds {
        let server = testbed.settled(at).await;
        let scans = server.run(&scan).await? + server.run(&scan).await?;
        let reads = read(&table.file).map_err(failed)? + read(&table.file).map_err(failed)?;
        let write = write(&dir, output_bytes).map_err(failed)?;
        samples.add(title, "Scan limit", scans + write);
        samples.add(title, "Machine limit", reads + write);
    }
    Ok(())
}

/// Reads a file on all CPUs, and returns the duration in seconds.
fn read(path: &Path) -> io::Result<f64> {
    let (file, cores, began) = (&File::open(path)?, machine::cores(), Instant::now());
    let read_share = move |core: usize| {
        let (mut chunk, mut offset) = (vec![0; CHUNK_BYTES], core * CHUNK_BYTES);
        while file.read_at(&mut chunk, offset as u64)? > 0 {
            offset += cores * CHUNK_BYTES;
        }
        io::Result::Ok(())
    };
    std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..cores).map(|core| scope.spawn(move || read_share(core))));
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().expect("reading does not panic"))
    })?;
    Ok(began.elapsed().as_secs_f64())
}

/// Writes and syncs a file, and returns the duration in seconds.
fn write(dir: &Path, bytes: u64) -> io::Result<f64> {
    // Virtual disks can skip blocks of zeros.
    let chunk = vec![0x5a; CHUNK_BYTES];
    let (mut file, began) = (tempfile::tempfile_in(dir)?, Instant::now());
    for _ in 0..bytes.div_ceil(CHUNK_BYTES as u64) {
        file.write_all(&chunk)?;
    }
    file.sync_all()?;
    Ok(began.elapsed().as_secs_f64())
}
