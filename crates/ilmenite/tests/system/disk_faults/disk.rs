//! A model of the state that a directory tree has on its disk, from which it builds crash images.
//!
//! The model promises no more than POSIX. A file's pages and length are durable as of its last sync, and a
//! directory's entries as of the directory's last sync. After a power failure, each page, length and entry
//! has either that state or its current one. As in Linux, a page whose sync has failed is skipped by later
//! syncs until it is written again.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsString;
use std::fs::{self, File};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;
use rustix::fs::{SeekFrom, seek};

const PAGE_BYTES: u64 = 4096;

/// The pages of a file that are not holes, by number.
type Pages = BTreeMap<u64, Arc<[u8]>>;

#[derive(Clone, Default)]
struct Contents {
    len: u64,
    pages: Pages,
}

/// A file or directory. It stays open, so that it can be read after its deletion and its inode is not reused.
struct Node {
    file: File,
    is_directory: bool,
    durable_contents: Contents,
    /// The pages whose sync has failed.
    lost_pages: Pages,
    /// The inode of each durable entry of a directory.
    durable_entries: BTreeMap<OsString, u64>,
}

#[derive(Default)]
pub(super) struct Disk {
    nodes: HashMap<u64, Node>,
}

/// The state of a directory tree after a power failure: the contents of each file, and `None` for a
/// directory.
pub(super) struct CrashImage(BTreeMap<PathBuf, Option<Contents>>);

impl Node {
    /// Reads the current contents. Unchanged pages share their memory with the durable ones.
    fn read(&self) -> Contents {
        let mut contents = Contents {
            len: self.file.metadata().unwrap().len(),
            pages: Pages::new(),
        };
        let (mut at, mut page) = (0, [0; PAGE_BYTES as usize]);
        while let Ok(start) = seek(&self.file, SeekFrom::Data(at)) {
            at = seek(&self.file, SeekFrom::Hole(start)).unwrap_or(start);
            for number in start / PAGE_BYTES..at.div_ceil(PAGE_BYTES) {
                let length = self.file.read_at(&mut page, number * PAGE_BYTES).unwrap();
                let durable = self.durable_contents.pages.get(&number);
                let same = durable.filter(|durable| durable[..] == page[..length]);
                contents
                    .pages
                    .insert(number, same.cloned().unwrap_or_else(|| page[..length].into()));
            }
        }
        contents
    }
}

impl Disk {
    /// Returns the inode of a path, or `None` if it has just been deleted.
    fn node(&mut self, path: &Path) -> Option<u64> {
        let file = File::open(path).ok()?;
        let metadata = file.metadata().unwrap();
        self.nodes.entry(metadata.ino()).or_insert_with(|| Node {
            file,
            is_directory: metadata.is_dir(),
            durable_contents: Contents::default(),
            lost_pages: Pages::new(),
            durable_entries: BTreeMap::new(),
        });
        Some(metadata.ino())
    }

    fn entries(&mut self, directory: u64) -> BTreeMap<OsString, u64> {
        let path = format!("/proc/self/fd/{}", self.nodes[&directory].file.as_raw_fd());
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| Some((entry.file_name(), self.node(&entry.path())?)))
            .collect()
    }

    /// Records a sync of the file or directory.
    pub(super) fn sync(&mut self, path: &Path, succeeds: bool) {
        let Some(inode) = self.node(path) else { return };
        if self.nodes[&inode].is_directory {
            if succeeds {
                let entries = self.entries(inode);
                self.nodes.get_mut(&inode).unwrap().durable_entries = entries;
            }
            return;
        }
        let node = self.nodes.get_mut(&inode).unwrap();
        let mut contents = node.read();
        if !succeeds {
            contents
                .pages
                .retain(|number, page| node.durable_contents.pages.get(number) != Some(page));
            node.lost_pages = contents.pages;
            return;
        }
        node.lost_pages
            .retain(|number, page| contents.pages.get(number) == Some(page));
        for number in node.lost_pages.keys() {
            match node.durable_contents.pages.get(number) {
                Some(old) => contents.pages.insert(*number, old.clone()),
                None => contents.pages.remove(number),
            };
        }
        node.durable_contents = contents;
    }

    /// Records a write to a range of the file, or else to its end. The pages are dirty even if their bytes
    /// stay the same.
    pub(super) fn write(&mut self, path: &Path, range: Option<Range<u64>>) {
        let Ok(file) = path.metadata() else { return };
        if let Some(node) = self.nodes.get_mut(&file.ino()) {
            let range = range.unwrap_or(file.len()..u64::MAX);
            let written = range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES);
            node.lost_pages.retain(|number, _| !written.contains(number));
        }
    }

    /// Returns an image of the directories `roots`, whose own entries count as durable.
    pub(super) fn crash(&mut self, roots: &[PathBuf], rng: &mut StdRng) -> CrashImage {
        let chance = [0.0, 0.2, 0.5, 0.5, 0.8, 0.95][rng.random_range(0..6)];
        let mut image = BTreeMap::new();
        let mut pending: Vec<_> = roots
            .iter()
            .filter_map(|root| Some((root.clone(), self.node(root)?)))
            .collect();
        while let Some((path, inode)) = pending.pop() {
            if self.nodes[&inode].is_directory {
                let current = self.entries(inode);
                let entries = mix(&self.nodes[&inode].durable_entries, &current, || {
                    rng.random_bool(chance)
                });
                pending.extend(entries.into_iter().map(|(name, inode)| (path.join(name), inode)));
                image.insert(path, None);
                continue;
            }
            let (durable, current) = (&self.nodes[&inode].durable_contents, self.nodes[&inode].read());
            let contents = Contents {
                len: if rng.random_bool(chance) {
                    current.len
                } else {
                    durable.len
                },
                pages: mix(&durable.pages, &current.pages, || rng.random_bool(chance)),
            };
            image.insert(path, Some(contents));
        }
        CrashImage(image)
    }
}

/// Gives each key its current state if `has_reached_disk` returns true, and otherwise its durable state.
fn mix<K: Ord + Clone, V: Clone>(
    durable: &BTreeMap<K, V>,
    current: &BTreeMap<K, V>,
    mut has_reached_disk: impl FnMut() -> bool,
) -> BTreeMap<K, V> {
    let keys: BTreeSet<&K> = durable.keys().chain(current.keys()).collect();
    let choose = |key: &K| {
        let state = if has_reached_disk() { current } else { durable };
        Some((key.clone(), state.get(key)?.clone()))
    };
    keys.into_iter().filter_map(choose).collect()
}

impl CrashImage {
    /// Replaces the directories with this image.
    pub(super) fn restore(&self) {
        for (path, contents) in &self.0 {
            let Some(contents) = contents else {
                if path.exists() {
                    fs::remove_dir_all(path).unwrap();
                }
                fs::create_dir(path).unwrap();
                continue;
            };
            let file = File::create_new(path).unwrap();
            for (number, page) in &contents.pages {
                file.write_all_at(page, number * PAGE_BYTES).unwrap();
            }
            file.set_len(contents.len).unwrap();
        }
    }
}
