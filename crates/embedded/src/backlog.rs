//! What the engine finds to do at once, which its queue must hold.
//!
//! When it starts it queues a task for every keyspace that has entries in a sealed journal, or tables in level 0, and starts its threads only then. The
//! queue takes 1,000 and makes the next one wait: a store with more such keyspaces would never open. So before the engine sees a
//! store of that many, the journals are made one, which is not sealed, and level 0 is merged down in those too many.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, AnyTree, SeqNo, SequenceNumberCounter};

use crate::journal;
use crate::registry;

/// Tasks that the engine may find: fewer than its queue takes, to leave room for the first writes.
pub(crate) const MAX_TASKS: usize = 900;
/// Levels that are too large are merged before level 0 is.
const MAX_COMPACTIONS: usize = 1000;

/// The caller has locked the directory and checked the journals, and the engine is not open.
pub(crate) fn reduce(store: &Path, max_tasks: usize) -> lsm_tree::Result<()> {
    let folders = folders(store)?;
    if folders.len() <= max_tasks {
        return Ok(());
    }
    // What cannot be opened is half dropped, or damaged, which the engine will say.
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
        tracing::info!(keyspaces = waiting.len(), "compacting before the start");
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

/// Of the keyspaces whose creation was finished.
fn folders(store: &Path) -> std::io::Result<Vec<PathBuf>> {
    let registry = registry::folder(store);
    let Some(all) = registry.parent().filter(|all| all.exists()) else {
        return Ok(Vec::new());
    };
    let mut folders = Vec::new();
    for entry in fs::read_dir(all)? {
        let folder = entry?.path();
        if folder != registry && folder.join("current").exists() {
            folders.push(folder);
        }
    }
    Ok(folders)
}

fn open(folder: &Path) -> lsm_tree::Result<AnyTree> {
    let counter = SequenceNumberCounter::default;
    lsm_tree::Config::new(folder, counter(), counter()).open()
}

#[cfg(test)]
mod tests {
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
    fn the_engine_finds_no_more_to_do_than_it_can_queue() {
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
        // The one that has it all is sealed by one that follows.
        fs::File::create(store.join("1.jnl")).unwrap();

        let tasks = || {
            // Without threads, what it finds to do stays undone.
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
        // As after a crash between the two steps of joining.
        fs::write(store.join("0.jnl"), sealed).unwrap();
        reduce(store, 0).unwrap();
        assert_eq!(tasks(), 0);
    }
}
