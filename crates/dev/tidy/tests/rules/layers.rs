//! Checks the dependencies between layer folders, between crates and between modules, and the crate table in
//! `ARCHITECTURE.md`.
//!
//! The table lists crates from the highest layer to the lowest, and a crate may depend only on those below it.
//! Dev-dependencies are exempt.

use std::path::Path;

use ilmenite_tidy::{Crate, crates, cycles, read, root, shown};

/// The maximum number of modules in a dependency cycle within one crate.
const MAX_CIRCLE: usize = 6;

/// The folders in `crates/`, lowest layer first. `ilmenite` is the crate of the server binary.
const LAYERS: &[&str] = &[
    "foundation",
    "storage",
    "language",
    "schema",
    "sql",
    "replication",
    "server",
    "ilmenite",
    "dev",
];

/// The modules that dispatch to many others and are called back by them, as (crate, module, reason). Cycles
/// through these modules are allowed. All other cycles in their crates are still limited.
const DISPATCHERS: &[(&str, &str, &str)] = &[
    (
        "ilmenite-executor",
        "build",
        "creates the operator for each plan node, and operators call it to create their inputs",
    ),
    (
        "ilmenite-parser",
        "grammar::operand",
        "parses each kind of operand, and their arguments contain operands",
    ),
    (
        "ilmenite-parser",
        "grammar::query",
        "parses each clause of a query, and the clauses contain subqueries",
    ),
];

/// A row of the crate table in `ARCHITECTURE.md`.
struct Row {
    name: String,
    /// The files listed as the crate's entry points.
    starts_at: Vec<String>,
}

fn map() -> Vec<Row> {
    let text = read(&root().join("ARCHITECTURE.md"));
    let quoted = |cell: &str| -> Vec<String> {
        let names = cell.split('`').skip(1).step_by(2);
        names.map(str::to_owned).collect()
    };
    let (_, after) = text.split_once("| Crate |").expect("ARCHITECTURE.md has the map");
    let rows = after.lines().skip(2).take_while(|line| line.starts_with('|'));
    rows.map(|row| {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let [_, name, _what, starts_at, _] = cells[..] else {
            panic!("a row of the map has other columns: {row}");
        };
        let name = match name.split_once('[').and_then(|(_, rest)| rest.split_once(']')) {
            Some(("ilmenite", _)) => "ilmenite".to_owned(),
            Some((name, _)) => format!("ilmenite-{name}"),
            None => panic!("a row of the map names no crate: {row}"),
        };
        let starts_at = quoted(starts_at);
        Row { name, starts_at }
    })
    .collect()
}

#[test]
fn crate_table_lists_the_workspace() {
    let map = map();
    let crates = crates();
    assert!(crates.len() > 20, "only {} crates were found", crates.len());
    let mut wrong = Vec::new();
    for found in &crates {
        match map.iter().find(|row| row.name == found.name) {
            None => wrong.push(format!(
                "{} is missing from the crate table in ARCHITECTURE.md",
                found.name
            )),
            Some(row) => {
                for file in &row.starts_at {
                    let places = [found.dir.join("src").join(file), found.dir.join(file)];
                    if !places.iter().any(|place| place.is_file()) {
                        wrong.push(format!("{}: {file} does not exist", found.name));
                    }
                }
            }
        }
    }
    for Row { name, .. } in &map {
        if !crates.iter().any(|found| found.name == *name) {
            wrong.push(format!(
                "{name} is listed in ARCHITECTURE.md but is not in the workspace"
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn no_crate_depends_on_a_higher_layer() {
    let map = map();
    let floor = |name: &str| map.iter().position(|row| row.name == name);
    for Crate { name, knows, .. } in &crates() {
        for known in knows {
            let below = floor(name)
                .zip(floor(known))
                .is_some_and(|(own, other)| other > own);
            assert!(
                below,
                "{name} depends on {known}, which is not in a lower layer in ARCHITECTURE.md"
            );
        }
    }
}

#[test]
fn no_crate_depends_on_a_crate_in_a_higher_folder() {
    let crates = crates();
    let layer = |of: &Crate| {
        let dir = shown(&of.dir);
        let folder = dir.split('/').nth(1).unwrap_or_default();
        let found = LAYERS.iter().position(|layer| *layer == folder);
        found.unwrap_or_else(|| panic!("{dir} is not in one of the layer folders {LAYERS:?}"))
    };
    let mut wrong = Vec::new();
    for of in &crates {
        let own = layer(of);
        for dependency in crates.iter().filter(|other| of.knows.contains(&other.name)) {
            if layer(dependency) > own {
                wrong.push(format!(
                    "{} depends on {}",
                    shown(&of.dir),
                    shown(&dependency.dir)
                ));
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "dependencies on a higher layer:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn module_dependency_cycles_are_small() {
    let mut large = Vec::new();
    for of in crates() {
        let listed = DISPATCHERS.iter().filter(|(name, ..)| *name == of.name);
        let dispatchers: Vec<&str> = listed.map(|(_, module, _)| *module).collect();
        for cycle in cycles(&of, &dispatchers) {
            if cycle.len() > MAX_CIRCLE {
                large.push(format!(
                    "{}: {} modules form a dependency cycle: {}",
                    of.name,
                    cycle.len(),
                    cycle.join(", ")
                ));
            }
        }
    }
    assert!(large.is_empty(), "{}", large.join("\n"));
}

#[test]
fn every_listed_dispatcher_is_in_a_large_cycle() {
    let crates = crates();
    for (name, module, _) in DISPATCHERS {
        let of = crates.iter().find(|of| of.name == *name).expect(name);
        let is_large = |cycle: &Vec<String>| cycle.len() > MAX_CIRCLE && cycle.iter().any(|m| m == module);
        assert!(
            cycles(of, &[]).iter().any(is_large),
            "{name}: {module} needs no exception; remove it"
        );
    }
}

#[test]
fn imports_inside_function_bodies_count_as_dependencies() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("nested-imports");
    std::fs::create_dir_all(dir.join("src")).unwrap();
    for (file, source) in [
        ("lib.rs", "mod a; mod b; mod c;"),
        ("a.rs", "pub fn run() { use super::{b, c}; b::B::run(); }"),
        (
            "b.rs",
            "pub struct B; impl B { pub fn run() { use crate::{a::run}; run(); } }",
        ),
        ("c.rs", ""),
    ] {
        std::fs::write(dir.join("src").join(file), source).unwrap();
    }
    let of = Crate {
        name: "fixture".into(),
        dir,
        knows: Vec::new(),
    };
    assert_eq!(cycles(&of, &[]), [["a", "b"]]);
    assert!(cycles(&of, &["a"]).is_empty());
}
