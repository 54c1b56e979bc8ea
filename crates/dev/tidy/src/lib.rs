//! Repository lint rules, written as tests over the sources, manifests and documentation. They build no
//! product code.
//!
//! This library reads the source tree, and `modules.rs` extracts the crate and module dependency graphs. Each
//! rule is a file in `tests/rules/`.

mod modules;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;

pub use modules::{Crate, crates, cycles};

/// Returns the root directory of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// Runs Cargo in the root directory and returns its output. Panics if it fails.
pub fn cargo(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO"))
        .args(arguments)
        .current_dir(root())
        .output()
        .unwrap_or_else(|e| panic!("cannot run cargo: {e}"));
    let problem = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{problem}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns the output of `cargo metadata` for the workspace and all its dependencies.
pub fn metadata() -> &'static Value {
    static METADATA: LazyLock<Value> = LazyLock::new(|| {
        let platform = "--filter-platform=x86_64-unknown-linux-gnu";
        serde_json::from_str(&cargo(&["metadata", "--format-version=1", "--locked", platform]))
            .unwrap_or_else(|e| panic!("cargo metadata printed invalid JSON: {e}"))
    });
    &METADATA
}

/// Returns the sorted paths of the files under `dir` that end in `ending`. Skips `target` and `.git`
/// directories.
pub fn files(dir: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    walk(dir, ending, &mut found);
    found.sort();
    found
}

fn walk(dir: &Path, ending: &str, found: &mut Vec<PathBuf>) {
    let entries = std::fs::read_dir(dir).unwrap_or_else(|e| panic!("{}: {e}", dir.display()));
    for entry in entries.flatten() {
        let path = entry.path();
        let name = entry.file_name();
        if path.is_dir() {
            if name != "target" && name != ".git" {
                walk(&path, ending, found);
            }
        } else if name.to_string_lossy().ends_with(ending) {
            found.push(path);
        }
    }
}

/// Reads a file, and panics with its path on failure.
pub fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}

/// Formats a path relative to the repository root.
pub fn shown(path: &Path) -> String {
    let root = root().canonicalize().unwrap_or_else(|_| root());
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    path.strip_prefix(&root).unwrap_or(&path).display().to_string()
}
