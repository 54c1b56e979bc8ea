//! Checks that every dependency is used. `cargo machete` does not check dev-dependencies unless it builds the metadata
//! of each crate.

use std::path::{Path, PathBuf};

use ilmenite_tidy::{crates, files, metadata, read, root};

const TESTKIT: &str = "ilmenite-testkit";

/// The dependencies that are needed although no source file names them, as (crate, dependency, reason).
const UNNAMED: &[(&str, &str, &str)] = &[
    (
        "ilmenite-server",
        "flate2",
        "selects the compression backend that mysql_common uses",
    ),
    (
        "ilmenite",
        "libmimalloc-sys",
        "tells the build script where mimalloc's sources are",
    ),
    ("ilmenite-proto", "prost", "named by generated code"),
    ("ilmenite-proto", "tonic-prost", "named by generated code"),
];

#[test]
fn every_dependency_is_used() {
    let metadata = metadata();
    let mut unused = Vec::new();
    // `ilmenite-testkit` has dependencies, and is one, in order to enable features.
    for of in crates().into_iter().filter(|of| of.name != TESTKIT) {
        let text = |dirs: &[&str]| -> String {
            let dirs = dirs.iter().map(|dir| of.dir.join(dir)).filter(|dir| dir.is_dir());
            let mut text: String = dirs
                .flat_map(|dir| files(&dir, ".rs"))
                .map(|file| with_borrowed(&file))
                .collect();
            let script = of.dir.join("build.rs");
            if script.is_file() {
                text.push_str(&read(&script));
            }
            text
        };
        let (product, tests) = (text(&["src"]), text(&["src", "tests", "examples", "benches"]));
        let packages = metadata["packages"].as_array().into_iter().flatten();
        let package = packages
            .into_iter()
            .find(|package| package["name"].as_str() == Some(&of.name))
            .expect("the crate's own package");
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let name = dependency["rename"].as_str().or(dependency["name"].as_str());
            let name = name.unwrap_or_default();
            let text = match dependency["kind"].as_str() {
                Some("dev") => &tests,
                _ => &product,
            };
            let known = UNNAMED
                .iter()
                .any(|(at, other, _)| *at == of.name && *other == name);
            if !known && name != TESTKIT && !names(text, &name.replace('-', "_")) {
                unused.push(format!("{}: {name}", of.name));
            }
        }
    }
    assert!(unused.is_empty(), "unused dependencies:\n{}", unused.join("\n"));
    assert!(root().join("Cargo.lock").is_file());
}

/// Returns a source file's text together with the text of the modules that it includes with `#[path = "…"]`.
fn with_borrowed(file: &Path) -> String {
    let mut text = read(file);
    let dir = file.parent().unwrap_or(Path::new("."));
    let paths: Vec<PathBuf> = text
        .lines()
        .filter_map(|line| line.strip_prefix("#[path = \"")?.strip_suffix("\"]"))
        .map(|path| dir.join(path))
        .collect();
    for path in paths {
        text.push_str(&read(&path));
    }
    text
}

/// Returns whether `text` contains `name` as a whole word.
fn names(text: &str, name: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(name).any(|(at, _)| {
        let before = text[..at].chars().next_back();
        let after = text[at + name.len()..].chars().next();
        !before.is_some_and(is_part) && !after.is_some_and(is_part)
    })
}
