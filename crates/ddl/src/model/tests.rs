//! Runs the model checker on correct configurations, which must pass, and on deliberately broken ones, in
//! which it must find a violation.

use super::tables::versions;
use super::{Beside, Model, Search, Stats};

fn depth(default: u32) -> u32 {
    std::env::var("ILMENITE_MODEL_DEPTH")
        .ok()
        .and_then(|d| d.parse().ok())
        .unwrap_or(default)
}

fn search(model: Model) -> Result<Stats, String> {
    let mut search = Search::new(model);
    search.run()?;
    println!(
        "{:?} besides, unique {}, composite {}, {} statements: {} states, {} publishes, {} ended in a true duplicate",
        model.beside,
        model.unique,
        model.composite,
        model.depth,
        search.stats.states,
        search.stats.published,
        search.stats.duplicates
    );
    Ok(search.stats)
}

const UNIQUE: Model = Model {
    unique: true,
    composite: false,
    reconcile: true,
    barrier: true,
    rewrites: true,
    beside: Beside::Nothing,
    depth: 2,
};

/// Guards against races between DML and a unique index build, such as unchanged or deferred entries going
/// wrong, one change overwriting another, DML removing another row's entry, or a tombstone hiding an entry
/// from a uniqueness check.
#[test]
fn a_unique_index_is_exact_in_every_interleaving() {
    for composite in [false, true] {
        let stats = search(Model {
            composite,
            depth: depth(2),
            ..UNIQUE
        })
        .unwrap();
        assert!(stats.published > 1000 && stats.duplicates > 0);
    }
}

/// Guards against races between DML and the build on a key of a non-unique index.
#[test]
fn a_non_unique_index_is_exact_in_every_interleaving() {
    for composite in [false, true] {
        let stats = search(Model {
            unique: false,
            composite,
            depth: depth(2),
            ..UNIQUE
        })
        .unwrap();
        assert!(stats.published > 1000);
    }
}

#[test]
fn without_reconciling_the_hole_is_found() {
    let error = search(Model {
        reconcile: false,
        ..UNIQUE
    })
    .err()
    .expect("the hole must be found");
    assert!(error.contains("PUBLISHED WRONG"), "{error}");
}

#[test]
fn without_the_barrier_the_hole_is_found() {
    let error = search(Model {
        barrier: false,
        ..UNIQUE
    })
    .err()
    .expect("the hole must be found");
    assert!(error.contains("PUBLISHED WRONG"), "{error}");
}

#[test]
fn rows_written_again_are_exact_in_every_interleaving() {
    for beside in [Beside::Modify, Beside::DropPrimaryKey] {
        for unique in [false, true] {
            let stats = search(Model {
                unique,
                beside,
                depth: depth(2),
                ..UNIQUE
            })
            .unwrap();
            assert!(stats.published > 1000 && (stats.duplicates > 0) == unique);
        }
    }
}

#[test]
fn without_writing_rows_the_hole_is_found() {
    for beside in [Beside::Modify, Beside::DropPrimaryKey] {
        let error = search(Model {
            rewrites: false,
            beside,
            ..UNIQUE
        })
        .err()
        .expect("the hole must be found");
        assert!(error.contains("PUBLISHED WRONG"), "{error}");
    }
}

#[test]
fn an_index_stays_exact_while_it_is_postponed_completed_dropped_and_brought_back() {
    for unique in [false, true] {
        let model = Model { unique, ..UNIQUE };
        let committed = Search::new(model).afterwards(&versions(model)).unwrap();
        assert!(committed > 100, "{committed}");
    }
}

#[test]
fn without_writing_to_a_kept_index_the_hole_is_found() {
    let model = Model {
        unique: false,
        ..UNIQUE
    };
    let mut versions = versions(model);
    assert_eq!(versions[3].kept_indexes.drain(..).count(), 1);
    let error = Search::new(model).afterwards(&versions).unwrap_err();
    assert!(error.contains("PUBLISHED WRONG"), "{error}");
}
