//! Creates the data directories of MySQL and MariaDB as copies of the first one, because initializing one takes
//! seconds. The template is held in memory, so the process leaves no files behind.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use tokio::sync::Mutex;

/// The file with MySQL's server UUID. A server that lacks it generates its own.
const IDENTITY_FILE: &str = "auto.cnf";
/// Blocks of this size are omitted if they hold only zeros, which most of a new data directory does.
const BLOCK_BYTES: usize = 16 << 10;

enum Entry {
    Directory(BTreeMap<PathBuf, Entry>),
    File {
        length: u64,
        blocks: Vec<(u64, Vec<u8>)>,
    },
}

/// Creates the directory `data` for `program`. Only the first call for a program runs `initialize`.
pub(super) async fn create(
    program: &Path,
    data: &Path,
    initialize: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    static TEMPLATES: Mutex<BTreeMap<PathBuf, Entry>> = Mutex::const_new(BTreeMap::new());
    let problem = |error: io::Error| format!("{}: {error}", data.display());
    let mut templates = TEMPLATES.lock().await;
    if let Some(template) = templates.get(program) {
        return template.write(data).map_err(problem);
    }
    initialize.await?;
    templates.insert(program.to_owned(), Entry::read(data).map_err(problem)?);
    Ok(())
}

impl Entry {
    fn read(path: &Path) -> io::Result<Entry> {
        if !path.is_dir() {
            let bytes = fs::read(path)?;
            let blocks = (0..).step_by(BLOCK_BYTES).zip(bytes.chunks(BLOCK_BYTES));
            let blocks = blocks.filter(|(_, block)| **block != [0; BLOCK_BYTES]);
            return Ok(Entry::File {
                length: bytes.len() as u64,
                blocks: blocks.map(|(offset, block)| (offset, block.to_vec())).collect(),
            });
        }
        let mut entries = BTreeMap::new();
        for child in fs::read_dir(path)? {
            let child = child?;
            if child.file_name() != IDENTITY_FILE {
                entries.insert(child.file_name().into(), Entry::read(&child.path())?);
            }
        }
        Ok(Entry::Directory(entries))
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        match self {
            Entry::Directory(entries) => {
                fs::create_dir(path)?;
                entries
                    .iter()
                    .try_for_each(|(name, entry)| entry.write(&path.join(name)))
            }
            Entry::File { length, blocks } => {
                let file = File::create(path)?;
                file.set_len(*length)?;
                blocks
                    .iter()
                    .try_for_each(|(offset, block)| file.write_all_at(block, *offset))
            }
        }
    }
}
