//! Tests of crashes, file corruption and full disks.

use std::io::{BufRead, BufReader, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rand::distr::Alphanumeric;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::watermark;
use ilmenite_base::ErrorClass;
use ilmenite_fjall_internals::layout;
use ilmenite_storage_testing::conformance::mutation;
use ilmenite_storage_testing::fjall_control;

/// The environment variable that passes the data directory to the child process.
const CHILD: &str = "ILMENITE_STORE_TEST_CHILD";

/// Commits until the process is killed.
async fn commit_until_killed(path: String) {
    // The partitions cover a dedicated keyspace, and slots that are promoted in some round.
    let s = Arc::new(EmbeddedStore::open(path, sharing_options(1, 4 << 10)).unwrap());
    let round = s.begin_timestamp().await.unwrap();
    let mut tasks = Vec::new();
    for writer in 0..4 {
        let s = s.clone();
        tasks.push(tokio::spawn(async move {
            for i in 0..u32::MAX {
                let key = format!("{round}/{writer}/{i:06}");
                let partition = format!("p{}{key}", ['A', 'B', 'C'][i as usize / 20 % 3]);
                let ts = write(&s, &[(&key, Some("v")), (&partition, Some("v"))]).await;
                // Each line is a single write to the pipe, and acknowledges one commit to the parent
                // process.
                println!("ack {ts} {key} {partition}");
            }
        }));
    }
    for task in tasks {
        task.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_acknowledged_commit_survives_kill_9() {
    // This test starts itself again as its child process.
    if let Ok(path) = std::env::var(CHILD) {
        return commit_until_killed(path).await;
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let mut acknowledged = Vec::new();
    let mut last = Timestamp::ZERO;
    for round in 0..rounds(2, 6) as usize {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "tests::faults::every_acknowledged_commit_survives_kill_9",
                "--exact",
                "--nocapture",
            ])
            .env(CHILD, &path)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        // Wait for more commits in each round. The child is in the middle of further commits when it is
        // killed.
        for line in lines.by_ref().take(10 + round * 60) {
            acknowledged.push(line.unwrap());
        }
        child.kill().unwrap();
        child.wait().unwrap();
        acknowledged.extend(lines.map_while(|line| line.ok()));

        let s = EmbeddedStore::open(&path, test_options()).unwrap();
        let now = s.timestamp().await.unwrap();
        assert!(now > last, "time goes on");
        last = now;
        let mut seen = 0;
        for line in acknowledged
            .iter()
            .filter_map(|l| l.split_once("ack ").map(|(_, l)| l))
        {
            let mut words = line.split(' ');
            let ts = Timestamp(words.next().unwrap().parse().unwrap());
            assert!(ts <= now);
            // Skip the last line if the kill truncated it.
            let keys: Vec<_> = words.collect();
            if keys.len() == 2 && keys[1].len() == keys[0].len() + 2 {
                for key in keys {
                    assert_eq!(s.get(key.as_bytes(), ts).await.unwrap(), Some(b("v")), "{line}");
                    assert_eq!(s.get(key.as_bytes(), ts.prev()).await.unwrap(), None, "{line}");
                }
                seen += 1;
            }
        }
        assert!(seen >= 10 + round * 60 - 10, "{seen} in round {round}");
        // Transactions are atomic, so there are as many rows inside the partitions as outside.
        let all = scan_all(&s, KeyRange::default(), now, ScanOptions::default()).await;
        let inside = all.iter().filter(|(k, _)| k.starts_with('p')).count();
        assert_eq!(inside * 2, all.len());
    }
}

/// Creates and closes a store with data in both SSTs and the journal, and returns its path.
async fn filled(dir: &tempfile::TempDir) -> PathBuf {
    let s = open(dir);
    for i in 0..20 {
        write(
            &s,
            &[
                (&format!("a{i:02}"), Some("v")),
                (&format!("pA{i:02}"), Some("v")),
            ],
        )
        .await;
    }
    let at = s.timestamp().await.unwrap();
    ingest(&*s, KeyRange::prefix(b"pB"), at, &[("pB1", "v")]).await;
    for i in 0..20 {
        write(&s, &[(&format!("b{i:02}"), Some("v"))]).await;
    }
    s.close().await.unwrap();
    let path = dir.path().join("db");
    // Journals are created 64 MiB long. Trim the trailing zeros, because the test copies the directory many
    // times.
    for entry in std::fs::read_dir(&path).unwrap() {
        let file = entry.unwrap().path();
        if layout::is_journal(file.to_str().unwrap()) {
            let data = std::fs::read(&file).unwrap();
            let used = data.iter().rposition(|&b| b != 0).map_or(0, |i| i + 1);
            std::fs::write(&file, &data[..used]).unwrap();
        }
    }
    path
}

fn files(folder: &Path, out: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files(&path, out);
        } else {
            out.push(path);
        }
    }
}

/// Copies a data directory. If its store is open, the copy is what a crash would leave.
pub(super) fn copy(from: &Path, to: &Path) {
    let list = || {
        let mut all = Vec::new();
        files(from, &mut all);
        all
    };
    wait_until("no file is added or removed during the copy", || {
        let before = list();
        let is_whole = try_copy(from, to).is_ok() && list() == before;
        if !is_whole {
            std::fs::remove_dir_all(to).unwrap();
        }
        is_whole
    });
}

fn try_copy(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            try_copy(&entry.path(), &to.join(entry.file_name()))?;
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

/// Each file in turn is removed, emptied, truncated or overwritten. The store must either report corruption,
/// at the latest when the data is read, or return all the data. It must never lose data silently.
#[tokio::test]
async fn file_corruption_never_causes_silent_data_loss() {
    let dir = tempfile::tempdir().unwrap();
    let whole = filled(&dir).await;
    let expected = {
        let s = EmbeddedStore::open(&whole, test_options()).unwrap();
        let now = s.timestamp().await.unwrap();
        scan_all(&s, KeyRange::default(), now, ScanOptions::default()).await
    };
    assert_eq!(expected.len(), 61);
    let mut all = Vec::new();
    files(&whole, &mut all);
    all.sort();
    let damages = ["removed", "emptied", "cut", "overwritten"];
    let damages_per_file = by_tier(2, damages.len());
    let mut refused = 0;
    for (nth, file) in all.iter().enumerate() {
        let name = file.strip_prefix(&whole).unwrap();
        for damage in damages.into_iter().cycle().skip(nth).take(damages_per_file) {
            let scratch = dir.path().join("scratch");
            copy(&whole, &scratch);
            let target = scratch.join(name);
            let data = std::fs::read(&target).unwrap();
            match damage {
                "removed" => std::fs::remove_file(&target).unwrap(),
                "emptied" => std::fs::write(&target, b"").unwrap(),
                "cut" => std::fs::write(&target, &data[..data.len() / 2]).unwrap(),
                _ => {
                    let mut f = std::fs::File::options().write(true).open(&target).unwrap();
                    f.seek(SeekFrom::Start(data.len() as u64 / 2)).unwrap();
                    f.write_all(&[0x5a; 16]).unwrap();
                }
            }
            let what = format!("{} {damage}", name.display());
            match EmbeddedStore::open(&scratch, test_options()) {
                Err(Error::Damaged { path, detail }) => {
                    assert!(
                        path.starts_with(scratch.to_str().unwrap()),
                        "{what}: {path}: {detail}"
                    );
                    refused += 1;
                    // A second attempt to open the store fails too.
                    assert!(
                        EmbeddedStore::open(&scratch, test_options()).is_err(),
                        "{what}, again"
                    );
                }
                Err(e) => panic!("{what}: {e}"),
                Ok(s) => {
                    let now = s.timestamp().await.unwrap();
                    let mut scan = s.scan(KeyRange::default(), now, ScanOptions::default()).unwrap();
                    let mut batch = KvBatch::new();
                    let mut rows = 0;
                    loop {
                        match scan.next_batch(&mut batch).await {
                            Ok(true) => rows += batch.len(),
                            Ok(false) => {
                                assert_eq!(rows, expected.len(), "{what}");
                                break;
                            }
                            Err(Error::Damaged { .. }) => {
                                refused += 1;
                                break;
                            }
                            Err(e) => panic!("{what}: {e}"),
                        }
                    }
                }
            }
            std::fs::remove_dir_all(&scratch).unwrap();
        }
    }
    assert!(refused > 5 * damages_per_file, "{refused}");
}

#[tokio::test]
async fn opening_an_unrelated_non_empty_directory_fails() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("photo.jpg"), b"x").unwrap();
    let refused = EmbeddedStore::open(dir.path(), test_options());
    assert!(matches!(refused, Err(Error::Io(text)) if text.contains("not empty")));
    let file = dir.path().join("photo.jpg");
    assert!(EmbeddedStore::open(file, test_options()).is_err());
}

/// If the creation of a store is interrupted at any point, the next open restarts the creation.
#[tokio::test]
async fn interrupted_store_creation_is_restarted() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    drop(s);
    let path = dir.path().join("db");
    watermark::set_watermark(&path, 0);
    std::fs::remove_file(path.join(layout::VERSION_MARKER)).unwrap();
    let s = open(&dir);
    let ts = write(&s, &[("a", Some("1"))]).await;
    drop(s);
    let s = open(&dir);
    assert_eq!(s.get(b"a", ts).await.unwrap(), Some(b("1")));
}

/// The watermark file does not cover the most recent commits. For those, the batch numbers in the journal
/// show which batches were synced.
#[tokio::test]
async fn journal_corruption_is_distinguished_from_a_torn_last_write() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    let value = "v".repeat(100);
    for i in 0..30 {
        write(&s, &[(&format!("a{i:02}"), Some(&value))]).await;
    }
    // Simulate a machine crash before the watermark was updated.
    let crashed = dir.path().join("crashed");
    copy(&dir.path().join("db"), &crashed);
    watermark::set_watermark(&crashed, 1);
    drop(s);
    let file = fjall_control::journal_path(&crashed, 0);
    let journal = std::fs::read(&file).unwrap();
    let used = journal.iter().rposition(|&b| b != 0).unwrap() + 1;
    let rows = |path: PathBuf| async move {
        let s = EmbeddedStore::open(path, test_options())?;
        let now = s.timestamp().await?;
        Ok::<_, Error>(
            scan_all(&s, KeyRange::default(), now, ScanOptions::default())
                .await
                .len(),
        )
    };

    // With a bad checksum in the middle of the journal, opening fails and the file is left unchanged.
    let mut hole = journal.clone();
    hole[used / 2..used / 2 + 8].fill(0);
    std::fs::write(&file, &hole).unwrap();
    let refused = rows(crashed.clone()).await;
    assert!(
        matches!(&refused, Err(Error::Damaged { path, .. }) if path.ends_with("0.jnl")),
        "{refused:?}"
    );
    assert_eq!(std::fs::read(&file).unwrap(), hole);

    // A torn last batch is discarded, because nothing indicates that it was acknowledged.
    let mut torn = journal.clone();
    torn[used - 20..].fill(0);
    std::fs::write(&file, &torn).unwrap();
    assert_eq!(rows(crashed.clone()).await.unwrap(), 29);

    // A torn last batch is corruption if a newer journal follows.
    std::fs::write(&file, &torn).unwrap();
    std::fs::write(fjall_control::journal_path(&crashed, 1), b"").unwrap();
    let refused = rows(crashed.clone()).await;
    assert!(
        matches!(&refused, Err(Error::Damaged { path, .. }) if path.ends_with("0.jnl")),
        "{refused:?}"
    );
}

#[tokio::test]
async fn torn_commit_is_discarded_whichever_page_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write(&s, &[("a", Some("acknowledged"))]).await;
    let used = |journal: &[u8]| journal[..1 << 20].iter().rposition(|&b| b != 0).unwrap() + 1;
    let live = fjall_control::journal_path(&s.core.path, 0);
    let start = used(&std::fs::read(&live).unwrap());
    write(&s, &[("b", Some(&noise(12_000)))]).await;
    let mut journal = std::fs::read(&live).unwrap();
    journal.truncate(used(&journal));
    for page in start / 4096..journal.len().div_ceil(4096) {
        let crashed = dir.path().join(format!("crashed-{page}"));
        copy(&s.core.path, &crashed);
        watermark::set_watermark(&crashed, 1);
        let mut torn = journal.clone();
        torn[start.max(page * 4096)..journal.len().min((page + 1) * 4096)].fill(0);
        std::fs::write(fjall_control::journal_path(&crashed, 0), torn).unwrap();
        let reopened = EmbeddedStore::open(crashed, test_options()).unwrap();
        assert_eq!(get_now(&reopened, "a").await.unwrap(), Some(b("acknowledged")));
        assert_eq!(get_now(&reopened, "b").await.unwrap(), None, "page {page}");
    }
}

#[tokio::test]
async fn outdated_watermark_never_deletes_commits() {
    let dir = tempfile::tempdir().unwrap();
    write(&open(&dir), &[("a", Some("1"))]).await;
    watermark::set_watermark(&dir.path().join("db"), 0);
    assert_eq!(get_now(&open(&dir), "a").await.unwrap(), Some(b("1")));
}

/// With too little free space, writes are rejected before they start, so no write is partial. Writes succeed
/// again once space is available.
#[tokio::test]
async fn full_disk_is_reported_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let s = open(&dir);
    write(&s, &[("a", Some("1"))]).await;
    drop(s);
    let full = EmbeddedOptions {
        reserve_disk_bytes: u64::MAX,
        ..test_options()
    };
    let s = EmbeddedStore::open(&path, full).unwrap();
    let start_ts = s.begin_timestamp().await.unwrap();
    let refused = s
        .commit(CommitRequest {
            start_ts,
            mutations: vec![mutation("a", Some("2"), Check::Unchanged)],
            ..CommitRequest::default()
        })
        .await;
    let error = refused.unwrap_err();
    assert!(matches!(error, Error::DiskFull(_)), "{error}");
    assert_eq!(error.class(), ilmenite_base::ErrorClass::Resource);
    let ingest = s.ingest(KeyRange::prefix(b"pA"), start_ts).await;
    assert!(matches!(ingest.err(), Some(Error::DiskFull(_))));
    let now = s.timestamp().await.unwrap();
    assert_eq!(s.get(b"a", now).await.unwrap(), Some(b("1")), "reads go on");
    drop(s);

    // Make the free space three quarters of the disk reserve, so that table writes are rejected. Deletes and
    // writes of system rows, which are needed to report the problem, may use part of the reserve and still
    // succeed.
    let fs = rustix::fs::statvfs(&path).unwrap();
    let nearly_full = EmbeddedOptions {
        reserve_disk_bytes: fs.f_bavail * fs.f_frsize / 3 * 4,
        ..test_options()
    };
    let s = EmbeddedStore::open(&path, nearly_full).unwrap();
    for (key, value, accepted) in [
        ("a", Some("1"), true),
        ("pA1", Some("1"), false),
        ("pA1", None, true),
    ] {
        let start_ts = s.begin_timestamp().await.unwrap();
        let committed = s
            .commit(CommitRequest {
                start_ts,
                mutations: vec![mutation(key, value, Check::Unchanged)],
                ..CommitRequest::default()
            })
            .await;
        match accepted {
            true => drop(committed.unwrap()),
            false => assert!(matches!(committed, Err(Error::DiskFull(_))), "{committed:?}"),
        }
    }
    let at = s.ingest_timestamp().await.unwrap();
    let mut ingest = s.ingest(KeyRange::prefix(b"pA"), at).await.unwrap();
    let mut batch = KvBatch::new();
    batch.push(b"pA1", b"v");
    assert!(matches!(ingest.write(&batch).await, Err(Error::DiskFull(_))));
    drop((ingest, s));
    write(&open(&dir), &[("a", Some("2"))]).await;
}

/// The journal has entries of both the dropped keyspace and unflushed live keyspaces, so the dropped files
/// remain until `free_dropped` flushes the memtables.
#[tokio::test]
async fn journal_of_a_dropped_keyspace_is_reclaimed() {
    let dir = tempfile::tempdir().unwrap();
    let s = open(&dir);
    write(&s, &[("a", Some("1")), ("pB1", Some("1"))]).await;
    // Write enough incompressible data to fill a journal. Values are compressed separately, so one value
    // can be repeated.
    let letters = StdRng::seed_from_u64(1).sample_iter(Alphanumeric).map(char::from);
    let value: String = letters.take(1 << 20).collect();
    for i in 0..70 {
        write(&s, &[(&format!("pA{i}"), Some(&value))]).await;
    }
    let keyspaces = &s.core.keyspaces;
    let dropped = keyspaces.lookup(b"pA").unwrap().inner.clone();
    fjall_control::flush_and_wait(&dropped);
    let folder = dropped.path().to_path_buf();
    drop(dropped);
    s.delete_range(KeyRange::prefix(b"pA")).await.unwrap();
    assert!(
        folder.exists(),
        "nothing to be done: the engine frees it by itself"
    );
    keyspaces.free_dropped(0, &s.core.shutdown).unwrap();
    std::thread::sleep(std::time::Duration::from_millis(200));
    assert!(folder.exists(), "no room for it");
    keyspaces.free_dropped(u64::MAX, &s.core.shutdown).unwrap();
    let began = std::time::Instant::now();
    while folder.exists() {
        assert!(began.elapsed().as_secs() < 60, "its files are still there");
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    let now = s.timestamp().await.unwrap();
    assert_eq!(s.get(b"pB1", now).await.unwrap(), Some(b("1")));
}

/// The failed open must not modify the directory, so that the release named in the error can still open it.
#[tokio::test]
async fn newer_format_is_rejected_and_the_error_names_the_required_release() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let store = EmbeddedStore::open(&path, test_options()).unwrap();
    write(&store, &[("k", Some("v"))]).await;
    let of_newer = |format: &str| {
        let meta = &store.core.keyspaces.meta;
        meta.insert(crate::meta::FORMAT, format.as_bytes()).unwrap();
    };
    of_newer("77 9.8.7");
    store.close().await.unwrap();
    drop(store);
    for _ in 0..2 {
        let Err(error) = EmbeddedStore::open(&path, test_options()) else {
            panic!("a newer directory was opened");
        };
        assert_eq!(error.class(), ErrorClass::Permanent);
        let text = error.to_string();
        assert!(text.starts_with("the data directory has format 77"), "{text}");
        assert!(text.ends_with("use ilmenite 9.8.7 or newer"), "{text}");
    }
}

#[tokio::test]
async fn keyspace_list_stays_small_after_many_creates_and_drops() {
    let dir = tempfile::tempdir().unwrap();
    let mut s = open(&dir);
    let tables = layout::keyspace_list(&s.core.path).join(layout::SSTS);
    let sizes = || -> Vec<u64> {
        std::fs::read_dir(&tables)
            .unwrap()
            .map(|file| file.unwrap().metadata().unwrap().len())
            .collect()
    };
    let kept = ["pB1", "pC1", "pD1"];
    for round in 0..by_tier(1, kept.len()) {
        write(&s, &[(kept[round], Some("1"))]).await;
        for _ in 0..70 {
            write(&s, &[("pA1", Some("1"))]).await;
            s.delete_range(KeyRange::prefix(b"pA")).await.unwrap();
        }
        let running = sizes();
        assert!(running.len() < 8, "{running:?}");
        s.close().await.unwrap();
        drop(s);
        s = open(&dir);
        assert!(
            sizes().iter().sum::<u64>() * 10 < running.iter().sum(),
            "{:?} of {running:?}",
            sizes()
        );
        let now = s.timestamp().await.unwrap();
        for key in &kept[..=round] {
            assert!(s.get(key.as_bytes(), now).await.unwrap().is_some());
        }
        assert!(s.get(b"pA1", now).await.unwrap().is_none());
    }
}
