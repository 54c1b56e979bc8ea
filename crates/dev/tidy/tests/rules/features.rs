//! Checks that Cargo builds every library in the same way, whichever packages are selected.

use std::collections::BTreeSet;

use ilmenite_tidy::{cargo, crates, read, root};

/// Returns each package that the tests of the selected packages need, with its enabled features.
fn feature_sets(selection: &str) -> BTreeSet<String> {
    let tree = cargo(&["tree", "--locked", "--prefix=none", "--format={p} {f}", selection]);
    let lines = tree.lines().filter(|line| !line.is_empty());
    lines
        .map(|line| line.trim_end_matches("(*)").trim_end().to_owned())
        .collect()
}

#[test]
fn testing_one_crate_enables_the_same_features_as_testing_the_workspace() {
    let workspace = feature_sets("--workspace");
    assert!(
        workspace.len() > 100,
        "only {} packages were read",
        workspace.len()
    );
    let mut wrong = BTreeSet::new();
    // `ilmenite-testkit` cannot be its own dev-dependency, and has no tests.
    for of in crates().iter().filter(|of| of.name != "ilmenite-testkit") {
        for other in feature_sets(&format!("--package={}", of.name)).difference(&workspace) {
            let package = other.rsplit_once(' ').filter(|(name, _)| name.contains(' '));
            let package = package.map_or(other.as_str(), |(name, _)| name);
            wrong.extend(workspace.iter().filter(|line| line.starts_with(package)).cloned());
        }
    }
    assert!(
        wrong.is_empty(),
        "enable these features in the manifest of ilmenite-testkit, and make that crate a dev-dependency of \
         every other: {wrong:#?}"
    );
}

#[test]
fn optimized_profiles_treat_all_packages_alike() {
    let manifest = read(&root().join("Cargo.toml"));
    assert!(manifest.contains("[profile.release]"));
    assert!(!manifest.contains("[profile.release.package") && !manifest.contains("[profile.dist.package"));
}
