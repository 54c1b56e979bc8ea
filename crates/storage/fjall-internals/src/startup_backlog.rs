//! Limits the background work that fjall queues at startup, so that opening a store cannot deadlock.
//!
//! At startup, fjall queues a task for every keyspace that has entries in a sealed journal or SSTs in level
//! 0, and only then starts its worker threads. The queue holds 1,000 tasks and blocks when it is full, so a
//! store with more such keyspaces would never open. Before fjall opens such a store, this module merges all
//! journals into one unsealed journal and compacts level 0 of the excess keyspaces.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, AnyTree, SeqNo, SequenceNumberCounter};

use super::{journal, layout};

/// The maximum number of tasks that fjall may queue at startup. It is below the queue's capacity, to leave
/// space for the first writes.
pub const MAX_TASKS: usize = 900;
/// The maximum number of compactions to run on one keyspace to empty its level 0. Several may be needed,
/// because oversized levels are compacted first.
const MAX_COMPACTIONS: usize = 1000;

/// Reduces the tasks that fjall will queue at startup to at most `max_tasks`. The caller must have locked the
/// directory and validated the journals, and fjall must not be open.
pub fn reduce(store: &Path, max_tasks: usize) -> lsm_tree::Result<()> {
    let folders = folders(store)?;
    if folders.len() <= max_tasks {
        return Ok(());
    }
    // A tree that cannot be opened is either partly dropped or corrupt. Skip it, because fjall reports
    // corruption itself.
    let trees = folders
        .iter()
        .filter_map(|folder| Some((open(folder).ok()?, folder)));
    let mut waiting: Vec<(u64, &PathBuf)> = trees
        .filter(|(tree, _)| tree.l0_run_count() > 0)
        .map(|(tree, folder)| (tree.disk_space(), folder))
        .collect();
    if waiting.len() + journal::sealed_keyspaces(store)? <= max_tasks {
        return Ok(());
    }
    journal::join(store)?;
    waiting.sort_unstable();
    waiting.truncate(waiting.len().saturating_sub(max_tasks));
    if !waiting.is_empty() {
        tracing::info!(
            keyspaces = waiting.len(),
            "compacting keyspaces before opening the store"
        );
    }
    let leveled = Arc::new(Leveled::default().with_l0_threshold(1));
    for (_, folder) in waiting {
        let tree = open(folder)?;
        for _ in (0..MAX_COMPACTIONS).take_while(|_| tree.l0_run_count() > 0) {
            tree.compact(leveled.clone(), SeqNo::MAX)?;
        }
    }
    Ok(())
}

/// Returns the directories of all fully created keyspaces, except fjall's internal keyspace list.
fn folders(store: &Path) -> std::io::Result<Vec<PathBuf>> {
    let registry = layout::keyspace_list(store);
    let mut folders = layout::trees(store)?;
    folders.retain(|folder| *folder != registry && folder.join(layout::CURRENT).exists());
    Ok(folders)
}

fn open(folder: &Path) -> lsm_tree::Result<AnyTree> {
    let counter = SequenceNumberCounter::default;
    lsm_tree::Config::new(folder, counter(), counter()).open()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use fjall::{Database, Keyspace, KeyspaceCreateOptions};

    use super::*;

    fn engine(store: &Path, threads: usize) -> (Database, Vec<Keyspace>) {
        let db = Database::builder(store).worker_threads_unchecked(threads);
        let db = db.open().unwrap();
        let open = |number| db.keyspace(&format!("k{number}"), KeyspaceCreateOptions::default);
        let keyspaces = (0..6).map(|number| open(number).unwrap()).collect();
        (db, keyspaces)
    }

    #[test]
    fn startup_tasks_are_reduced_to_the_queue_limit() {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path();
        let (db, keyspaces) = engine(store, 1);
        for keyspace in &keyspaces {
            for value in ["1", "2", "3"] {
                keyspace.insert("a", value).unwrap();
                keyspace.insert("b", value).unwrap();
                keyspace.rotate_memtable_and_wait().unwrap();
            }
            keyspace.remove("a").unwrap();
            keyspace.insert("c", "4").unwrap();
        }
        drop((keyspaces, db));
        // Creating a newer journal seals the journal that holds all the writes.
        fs::File::create(store.join("1.jnl")).unwrap();

        let tasks = || {
            // Without worker threads, the tasks that fjall queues at startup stay pending and can be counted.
            let (_db, keyspaces) = engine(store, 0);
            for keyspace in &keyspaces {
                let get = |key| keyspace.get(key).unwrap().map(|value| value[0]);
                assert_eq!([get("a"), get("b"), get("c")], [None, Some(b'3'), Some(b'4')]);
            }
            let trees = keyspaces.iter().map(|keyspace| &keyspace.tree);
            let busy = trees.filter(|tree| tree.sealed_memtable_count() + tree.l0_run_count() > 0);
            busy.count()
        };
        reduce(store, 6).unwrap();
        assert_eq!(tasks(), 6);
        let sealed = fs::read(store.join("0.jnl")).unwrap();
        reduce(store, 2).unwrap();
        assert_eq!(tasks(), 2);
        // Simulate a crash after the merged journal was written but before the old journal was removed.
        fs::write(store.join("0.jnl"), sealed).unwrap();
        reduce(store, 0).unwrap();
        assert_eq!(tasks(), 0);
    }
}
