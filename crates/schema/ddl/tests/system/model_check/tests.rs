//! Runs the model checker on correct configurations, which must pass, and on deliberately broken ones, in
//! which it must find a violation.

use ilmenite_testkit::by_tier;

use super::tables::versions;
use super::{ExtraAlterAction, ModelCheckConfig, ModelChecker, Stats};

fn depth(default: u32) -> u32 {
    std::env::var("ILMENITE_MODEL_DEPTH")
        .ok()
        .and_then(|d| d.parse().ok())
        .unwrap_or(default)
}

fn search(model: ModelCheckConfig) -> Result<Stats, String> {
    let mut search = ModelChecker::new(model);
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

const UNIQUE: ModelCheckConfig = ModelCheckConfig {
    unique: true,
    composite: false,
    reconcile: true,
    barrier: true,
    rewrites: true,
    beside: ExtraAlterAction::Nothing,
    depth: 2,
};

/// Guards against races between DML and a unique index build: wrong entries for keys that a statement leaves
/// unchanged or whose write is deferred, one change overwriting another, DML removing another row's entry, or
/// a tombstone hiding an entry from a uniqueness check.
#[test]
fn unique_index_is_consistent_in_every_interleaving() {
    for composite in by_tier(vec![true], vec![false, true]) {
        let stats = search(ModelCheckConfig {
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
fn non_unique_index_is_consistent_in_every_interleaving() {
    for composite in by_tier(vec![false], vec![false, true]) {
        let stats = search(ModelCheckConfig {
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
fn checker_finds_a_violation_without_reconciliation() {
    let error = search(ModelCheckConfig {
        reconcile: false,
        ..UNIQUE
    })
    .err()
    .expect("the hole must be found");
    assert!(error.contains("PUBLISHED WRONG"), "{error}");
}

#[test]
fn checker_finds_a_violation_without_the_barrier() {
    let error = search(ModelCheckConfig {
        barrier: false,
        ..UNIQUE
    })
    .err()
    .expect("the hole must be found");
    assert!(error.contains("PUBLISHED WRONG"), "{error}");
}

#[test]
fn rewritten_rows_are_consistent_in_every_interleaving() {
    let rewrites = [ExtraAlterAction::Modify, ExtraAlterAction::DropPrimaryKey];
    for beside in rewrites.into_iter().take(by_tier(1, 2)) {
        for unique in by_tier(vec![true], vec![false, true]) {
            let stats = search(ModelCheckConfig {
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
fn checker_finds_a_violation_without_the_row_rewrite() {
    for beside in [ExtraAlterAction::Modify, ExtraAlterAction::DropPrimaryKey] {
        let error = search(ModelCheckConfig {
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
fn index_stays_consistent_through_postpone_complete_drop_and_undo() {
    for unique in [false, true] {
        let model = ModelCheckConfig { unique, ..UNIQUE };
        let committed = ModelChecker::new(model).afterwards(&versions(model)).unwrap();
        assert!(committed > 100, "{committed}");
    }
}

#[test]
fn checker_finds_a_violation_if_a_retained_index_is_not_maintained() {
    let model = ModelCheckConfig {
        unique: false,
        ..UNIQUE
    };
    let mut versions = versions(model);
    assert_eq!(versions[3].retained_indexes.drain(..).count(), 1);
    let error = ModelChecker::new(model).afterwards(&versions).unwrap_err();
    assert!(error.contains("PUBLISHED WRONG"), "{error}");
}
