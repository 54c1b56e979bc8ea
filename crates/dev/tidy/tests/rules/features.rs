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
#[ignore = "long tier: it runs Cargo once for each crate"]
fn long_tier_testing_one_crate_enables_the_same_features_as_testing_the_workspace() {
    let workspace = feature_sets("--workspace");
    assert!(
        workspace.len() > 100,
        "only {} packages were read",
        workspace.len()
    );
    let mut wrong = BTreeSet::new();
    // These crates cannot have `ilmenite-testkit` as a dev-dependency, and have no tests.
    let untested = ["ilmenite-testkit", "ilmenite-boxed-async"];
    for of in crates().iter().filter(|of| !untested.contains(&of.name.as_str())) {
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

/// `dist` inherits the package overrides of `release`, so an override must not lower the optimization level.
#[test]
fn dist_profile_optimizes_every_package_for_speed() {
    let manifest = read(&root().join("Cargo.toml"));
    let (_, overrides_and_dist) = manifest
        .split_once("[profile.release.package]")
        .expect("the overrides");
    let (_, dist) = overrides_and_dist
        .split_once("[profile.dist]")
        .expect("the dist profile");
    assert!(dist.contains("\nopt-level = 3\n"));
    for line in overrides_and_dist
        .lines()
        .filter(|line| line.contains("opt-level"))
    {
        assert!(line.contains("opt-level = 3"), "{line}");
    }
}
