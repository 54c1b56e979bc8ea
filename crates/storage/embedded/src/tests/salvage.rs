//! Tests that a salvage copies everything that it does not report as lost, whatever the damage.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::{Loss, salvage};
use ilmenite_fjall_internals::layout;
use ilmenite_storage_testing::fjall_control;

const ROWS: usize = 60;
/// Two partitions with dedicated keyspaces, two in slots, and the default keyspace.
const PREFIXES: [&str; 5] = ["pA", "pB", "pC", "pD", "m"];

fn options() -> EmbeddedOptions {
    sharing_options(2, 1 << 20)
}

/// The versions of each key, oldest first. `None` is a deletion.
type History = BTreeMap<String, Vec<(Timestamp, Option<String>)>>;

/// Fills a store with SSTs of two generations and an unflushed third, with deltas and deletions.
async fn fill(dir: &tempfile::TempDir, rng: &mut StdRng) -> History {
    let (s, mut history) = (open_with(dir, options()), History::new());
    let texts = [noise(700), noise(6 << 10), "compressible ".repeat(500)];
    for generation in 0..3 {
        for prefix in PREFIXES {
            let mut writes = Vec::new();
            for row in (0..ROWS).filter(|row| generation == 0 || row % (generation + 1) == 0) {
                let value = format!("{generation}{prefix}{row}{}", texts[row % 7 % 3]);
                writes.push((
                    format!("{prefix}{row:03}"),
                    rng.random_ratio(9, 10).then_some(value),
                ));
            }
            let pairs: Vec<_> = writes
                .iter()
                .map(|(key, value)| (&key[..], value.as_deref()))
                .collect();
            let ts = write(&s, &pairs).await;
            for (key, value) in writes {
                history.entry(key).or_default().push((ts, value));
            }
        }
        if generation < 2 {
            s.core
                .keyspaces
                .of_engine()
                .iter()
                .for_each(fjall_control::flush_and_wait);
        }
    }
    assert!(s.core.keyspaces.lookup(b"pD").unwrap().is_shared());
    s.close().await.unwrap();
    history
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let with_contents = |file: PathBuf| (file.clone(), std::fs::read(file).unwrap());
    files_in(dir).into_iter().map(with_contents).collect()
}

fn journal_of(dir: &Path) -> PathBuf {
    dir.join("0.jnl")
}

/// Cuts off the journal's unused space, so that tests read less and damage only the used part.
fn trim_journal(dir: &Path) {
    let bytes = std::fs::read(journal_of(dir)).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    std::fs::write(journal_of(dir), &bytes[..=end]).unwrap();
}

/// Salvages `from`, and checks each key that no loss covers. Returns the losses and the number of wrong keys.
async fn salvage_and_check(from: &Path, history: &History, case: &str) -> (Vec<Loss>, usize) {
    let (copy, before) = (tempfile::tempdir().unwrap(), contents(from));
    let losses = salvage(from, &copy.path().join("db"), &options()).unwrap();
    assert!(
        contents(from) == before,
        "{case}: the salvage wrote to the old directory"
    );
    let (s, mut wrong) = (open_with(&copy, options()), 0);
    for (key, versions) in history {
        let found = get_now(&s, key)
            .await
            .unwrap_or_else(|e| panic!("{case}: {key}: {e}"));
        let is = |value: &Option<String>| found.as_deref() == value.as_ref().map(String::as_bytes);
        if is(&versions.last().unwrap().1) {
            continue;
        }
        wrong += 1;
        assert!(
            found.is_none() || versions.iter().any(|(_, value)| is(value)),
            "{case}: {key} is invented"
        );
        let prefix = &key.as_bytes()[..test_partition(key.as_bytes()).unwrap_or(0)];
        let explains = |loss: &Loss| match loss {
            Loss::Keys { .. } => loss.includes(prefix, key.as_bytes()),
            Loss::Commits { after, before, .. } => {
                let is_between = |ts| *after < Some(ts) && before.is_none_or(|before| ts < before);
                is_between(versions.last().unwrap().0)
            }
            Loss::Metadata { .. } => true,
        };
        assert!(
            losses.iter().any(explains),
            "{case}: {key} is lost without a report: {losses:?}"
        );
    }
    let newest = history.values().flatten().map(|(ts, _)| *ts).max().unwrap();
    assert!(
        wrong > 0 || write(&s, &[("pA999", Some("new"))]).await > newest,
        "{case}"
    );
    (losses, wrong)
}

#[tokio::test]
async fn salvage_reports_every_key_that_it_loses() {
    let seed = ilmenite_testkit::seed();
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(seed));
    let history = fill(&dir, &mut rng).await;
    let from = dir.path().join("db");
    trim_journal(&from);
    assert_eq!(salvage_and_check(&from, &history, "intact").await, (vec![], 0));
    let mut intact: Vec<_> = contents(&from).into_iter().collect();
    intact.retain(|(_, bytes)| !bytes.is_empty());
    let mut lossy = 0;
    for round in 0..by_tier(30, 1500) {
        let mut case = format!("seed {seed}, round {round}:");
        // Half of the rounds damage the journal too, because it would otherwise replace most lost blocks.
        let journal = intact.iter().find(|(file, _)| *file == journal_of(&from));
        let victims = [
            intact.get(rng.random_range(0..intact.len())),
            journal.filter(|_| round % 2 == 0),
        ];
        for (file, bytes) in victims.into_iter().flatten() {
            let (mut damaged, at) = (bytes.clone(), rng.random_range(0..bytes.len()));
            let kind = rng.random_range(0..5);
            match kind {
                0 => damaged[at] ^= 1 << rng.random_range(0..8),
                1 => damaged[bytes.len() - 1 - at % 300] ^= 0x80,
                2 => damaged[at..bytes.len().min(at + 4096)].fill(0),
                _ => damaged.truncate(at),
            }
            std::fs::write(file, damaged).unwrap();
            if kind == 4 {
                std::fs::remove_file(file).unwrap();
            }
            case += &format!(" damage {kind} at {at} of {}", file.display());
        }
        lossy += usize::from(salvage_and_check(&from, &history, &case).await.1 > 0);
        for (file, bytes) in victims.into_iter().flatten() {
            std::fs::write(file, bytes).unwrap();
        }
    }
    assert!(lossy > 0, "no damage lost a key");
}

#[tokio::test]
async fn salvage_loses_only_the_corrupt_block_and_the_deltas_that_need_it() {
    let dir = tempfile::tempdir().unwrap();
    let (s, mut history) = (open_with(&dir, options()), History::new());
    let value = |row: usize| format!("the row {row:03} {}", noise(6 << 10));
    let rows: Vec<_> = (0..ROWS).map(|row| (format!("pA{row:03}"), value(row))).collect();
    let pairs: Vec<_> = rows
        .iter()
        .map(|(key, value)| (&key[..], Some(&value[..])))
        .collect();
    write(&s, &pairs).await;
    let tree = s.core.keyspaces.lookup(b"pA").unwrap().inner.clone();
    fjall_control::flush_and_wait(&tree);
    let sst = files_in(&tree.path().join(layout::SSTS)).pop().unwrap();
    for (key, value) in &rows {
        let changed = format!("{value}+");
        let ts = write(&s, &[(key, Some(&changed))]).await;
        history.insert(key.clone(), vec![(ts, Some(changed))]);
    }
    s.close().await.unwrap();
    drop((tree, s));
    let from = dir.path().join("db");
    trim_journal(&from);
    let flip = |file: &Path| {
        let at = std::fs::read(file)
            .unwrap()
            .windows(11)
            .position(|text| text == b"the row 030");
        let file = std::fs::File::options().write(true).open(file).unwrap();
        file.write_all_at(b"T", at.unwrap() as u64).unwrap();
    };
    flip(&sst);
    let (losses, wrong) = salvage_and_check(&from, &history, "the journal has the block").await;
    assert_eq!((losses.len(), wrong), (1, 0));
    flip(&journal_of(&from));
    let (losses, wrong) = salvage_and_check(&from, &history, "the journal lacks it").await;
    assert!((1..=3).contains(&wrong), "{wrong} rows are lost: {losses:?}");
    assert!(
        losses
            .iter()
            .any(|loss| loss.includes(b"pA", b"pA030") && !loss.includes(b"pA", b"pA020"))
    );
}

/// A failed sync made earlier releases delete files of the keyspace list.
#[tokio::test]
async fn salvage_loses_nothing_with_the_keyspace_list() {
    let dir = tempfile::tempdir().unwrap();
    let history = fill(&dir, &mut StdRng::seed_from_u64(1)).await;
    let from = dir.path().join("db");
    trim_journal(&from);
    std::fs::remove_dir_all(layout::keyspace_list(&from).join(layout::SSTS)).unwrap();
    assert_eq!(salvage_and_check(&from, &history, "no list").await, (vec![], 0));
    std::fs::remove_dir_all(from.join(layout::KEYSPACES).join("3")).unwrap();
    let (losses, _) = salvage_and_check(&from, &history, "no list and no pA").await;
    assert!(
        losses.len() == 1 && losses[0].includes(b"pA", b"pA000"),
        "{losses:?}"
    );
    let refusal = EmbeddedStore::open(&from, options()).err().unwrap().to_string();
    assert!(
        refusal.find("backup").unwrap() < refusal.find("ilmenite salvage").unwrap(),
        "{refusal}"
    );
}

#[tokio::test]
async fn salvage_pairs_the_keyspaces_of_earlier_releases_with_their_names() {
    let dir = tempfile::tempdir().unwrap();
    let history = fill(&dir, &mut StdRng::seed_from_u64(1)).await;
    let s = open_with(&dir, options());
    let meta = s.core.keyspaces.meta.clone();
    let mut rows = Vec::from_iter(
        meta.prefix(crate::meta::REGISTERED)
            .map(|row| row.into_inner().unwrap()),
    );
    rows.sort_by(|(_, a), (_, b)| a.cmp(b));
    rows.into_iter()
        .for_each(|(key, _)| meta.insert(key, []).unwrap());
    s.close().await.unwrap();
    drop((meta, s));
    let from = dir.path().join("db");
    std::fs::remove_dir_all(layout::keyspace_list(&from)).unwrap();
    assert_eq!(salvage_and_check(&from, &history, "no ids").await, (vec![], 0));
}

#[tokio::test]
async fn salvage_reports_a_damaged_end_that_no_watermark_covers() {
    let dir = tempfile::tempdir().unwrap();
    let history = fill(&dir, &mut StdRng::seed_from_u64(1)).await;
    let from = dir.path().join("db");
    trim_journal(&from);
    crate::watermark::set_watermark(&from, 1);
    let journal = std::fs::read(journal_of(&from)).unwrap();
    for kept in [journal.len() * 9 / 10, 0] {
        std::fs::write(journal_of(&from), &journal[..kept]).unwrap();
        assert!(salvage_and_check(&from, &history, "no watermark").await.1 > 0);
    }
}

#[tokio::test]
async fn salvage_reports_an_emptied_journal_that_both_watermarks_precede() {
    let dir = tempfile::tempdir().unwrap();
    let from = dir.path().join("db");
    drop(open_with(&dir, options()));
    let mut outdated = contents(&from);
    outdated.retain(|file, _| file.ends_with("WATERMARK"));
    let history = fill(&dir, &mut StdRng::seed_from_u64(1)).await;
    for name in ["WATERMARK", "WATERMARK.latest"] {
        std::fs::write(from.join(name), outdated.values().next().unwrap()).unwrap();
    }
    for zeros in [0, 4096] {
        std::fs::write(journal_of(&from), vec![0; zeros]).unwrap();
        assert!(salvage_and_check(&from, &history, "emptied").await.1 > 0);
    }
}

#[tokio::test]
async fn missing_sealed_journal_is_refused_and_reported() {
    assert_missing_journal_is_noticed(false).await;
}

#[tokio::test]
async fn missing_sealed_journal_is_noticed_although_the_metadata_was_flushed() {
    assert_missing_journal_is_noticed(true).await;
}

/// A running store records its witnesses, so that they do not depend on a clean shutdown.
#[tokio::test]
async fn missing_sealed_journal_is_noticed_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let (from, crashed) = (dir.path().join("db"), dir.path().join("crashed"));
    let options = EmbeddedOptions {
        memtable_bytes: 64 << 20,
        ..options()
    };
    let s = open_with(&dir, options.clone());
    write(&s, &[("pA1", Some("only in the first journal"))]).await;
    let (keyspaces, value) = (&s.core.keyspaces, noise(1 << 20));
    for row in 0..64 {
        write(&s, &[(&format!("pB{row:02}"), Some(&value))]).await;
    }
    fjall_control::flush_and_wait(&keyspaces.lookup(b"pB").unwrap().inner);
    fjall_control::flush_and_wait(&keyspaces.meta);
    wait_until("the witnesses are stored", || {
        keyspaces
            .meta
            .contains_key(crate::meta::JOURNAL_WITNESSES)
            .unwrap()
    });
    write(&s, &[("pB99", Some("later"))]).await;
    keyspaces.db.persist(fjall::PersistMode::SyncAll).unwrap();
    super::faults::copy(&from, &crashed);
    std::fs::remove_file(journal_of(&crashed)).unwrap();
    let refusal = EmbeddedStore::open(&crashed, options).err().unwrap().to_string();
    assert!(refusal.contains("the previous journal was removed"), "{refusal}");
}

async fn assert_missing_journal_is_noticed(flushes_metadata: bool) {
    let (dir, mut history) = (tempfile::tempdir().unwrap(), History::new());
    let (from, mut ends) = (dir.path().join("db"), Vec::new());
    let s = open_with(&dir, options());
    for key in ["pA1", "pA2", "pA3"] {
        history.insert(
            key.into(),
            vec![(write(&s, &[(key, Some("v"))]).await, Some("v".into()))],
        );
        let start = &std::fs::read(journal_of(&from)).unwrap()[..1 << 20];
        ends.push(start.iter().rposition(|byte| *byte != 0).unwrap() + 1);
    }
    if flushes_metadata {
        fjall_control::flush_and_wait(&s.core.keyspaces.meta);
    }
    s.close().await.unwrap();
    drop(s);
    // A journal is sealed after 64 MB, so the test splits one into three instead.
    let all = std::fs::read(journal_of(&from)).unwrap();
    let parts = [&all[..ends[0]], &all[ends[0]..ends[1]], &all[ends[1]..1 << 20]];
    let path = |number: usize| fjall_control::journal_path(&from, number as u64);
    let restore = || (0..3).for_each(|number| std::fs::write(path(number), parts[number]).unwrap());
    for (number, is_removed) in [(0, true), (0, false), (1, true), (1, false)] {
        restore();
        std::fs::write(path(number), []).unwrap();
        if is_removed {
            std::fs::remove_file(path(number)).unwrap();
        }
        let refusal = EmbeddedStore::open(&from, options()).err().unwrap().to_string();
        assert!(refusal.contains("the previous journal was removed"), "{refusal}");
        assert_eq!(salvage_and_check(&from, &history, &refusal).await.1, 1);
    }
    restore();
    assert_eq!(
        get_now(&open_with(&dir, options()), "pA1").await.unwrap(),
        Some(b("v"))
    );
}

#[tokio::test]
async fn salvage_refuses_an_open_store_and_an_unsuitable_target() {
    let dir = tempfile::tempdir().unwrap();
    let (s, from) = (open_with(&dir, options()), dir.path().join("db"));
    let refusal = |from: &Path, to: &str| {
        salvage(from, &dir.path().join(to), &options())
            .unwrap_err()
            .to_string()
    };
    assert!(refusal(&from, "new").contains("in use by another process"));
    s.close().await.unwrap();
    assert!(refusal(&from, "db/new/inner").contains("outside the damaged one"));
    assert!(refusal(&from, "new/../db/new").contains("does not exist"));
    assert!(refusal(&from, ".").contains("not empty"));
    assert!(refusal(dir.path(), "new").contains("not an Ilmenite data directory"));
    assert!(!dir.path().join("new").exists() && !from.join("new").exists());
}
