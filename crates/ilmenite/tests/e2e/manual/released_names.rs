//! Checks that every name in `released_names.txt` is still part of the public interface.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use ilmenite_testkit::data_directory;

use super::cli::help;
use super::page::repository;
use super::system_tables::system_tables;
use super::{functions, ilmenite};
use crate::support::{Server, files_below, http, rows};

static NAMES: LazyLock<String> = LazyLock::new(|| {
    let path = repository().join("crates/ilmenite/tests/e2e/manual/released_names.txt");
    std::fs::read_to_string(path).expect("the list of released names")
});

/// Returns the names of one kind from `released_names.txt`, each with the item that it belongs to, such as a
/// flag with its subcommand.
fn released(kind: &str) -> Vec<(&'static str, &'static str)> {
    let mut found = Vec::new();
    for line in NAMES.lines() {
        let Some((key, names)) = line.split_once(": ") else {
            continue;
        };
        let (its_kind, owner) = key.split_once(' ').unwrap_or((key, ""));
        if its_kind == kind {
            found.extend(names.split(' ').map(|name| (owner, name)));
        }
    }
    assert!(!found.is_empty(), "released_names.txt has no {kind}");
    found
}

fn assert_all_exist(kind: &str, exists: impl Fn(&str, &str) -> bool) {
    let mut missing = released(kind);
    missing.retain(|(owner, name)| !exists(owner, name));
    assert!(
        missing.is_empty(),
        "released {kind} have disappeared: {missing:?}"
    );
}

/// Returns the words of a subcommand such as `migrate status`, followed by `rest`.
fn arguments<'a>(subcommand: &'a str, rest: &[&'a str]) -> Vec<&'a str> {
    subcommand
        .split_whitespace()
        .chain(rest.iter().copied())
        .collect()
}

#[tokio::test]
async fn subcommands_and_flags_are_still_accepted() {
    for (parent, subcommand) in released("subcommands") {
        // Check the usage line, because `migrate` would take an unknown action for the name of a database.
        let usage = format!("Usage: ilmenite {}", arguments(parent, &[subcommand]).join(" "));
        let text = help(&arguments(parent, &[subcommand, "--help"])).await;
        assert!(text.contains(&usage), "{usage}: {text}");
    }
    let is_known = async |subcommand: &str, flag: &str| {
        // The subcommand never runs, because either the flag's value is rejected or `--help` prints the help.
        let (_, text) = ilmenite(&arguments(subcommand, &[&format!("{flag}=1"), "--help"])).await;
        !text.contains("unexpected argument")
    };
    assert!(!is_known("server", "--no-such-flag").await);
    for (subcommand, flag) in released("flags") {
        assert!(
            is_known(subcommand, flag).await,
            "{subcommand} {flag} has disappeared"
        );
    }
    for (subcommand, variable) in released("environment") {
        let text = help(&arguments(subcommand, &["--help"])).await;
        let mut words = text.split([' ', '=', ']']);
        assert!(
            words.any(|word| word == variable),
            "{subcommand} no longer reads {variable}"
        );
    }
}

#[tokio::test]
async fn configuration_keys_are_still_accepted() {
    let dir = data_directory();
    let path = dir.path().join("ilmenite.toml");
    let is_known = async |subcommand: &str, key: &str| {
        // No setting accepts an array, so the process always exits with an error. The error's text shows
        // whether the key is unknown or only has the wrong type.
        std::fs::write(&path, format!("{key} = []")).expect("the file is writable");
        let (status, text) = ilmenite(&[subcommand, "--config", &path.to_string_lossy()]).await;
        assert!(
            status == Some(2) && text.contains("ilmenite.toml"),
            "{key}: {text}"
        );
        !text.contains("unknown field")
    };
    assert!(!is_known("server", "security.no-such-key").await);
    for (subcommand, key) in released("keys") {
        assert!(
            is_known(subcommand, key).await,
            "the key {key} of {subcommand} has disappeared"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_columns_and_functions_still_exist() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    let variables = rows(
        &mut conn,
        "SELECT VARIABLE_NAME FROM information_schema.variables_info",
    )
    .await;
    assert_all_exist("variables", |_, name| variables.iter().any(|row| row[0] == name));
    let tables = system_tables(&mut conn).await;
    assert_all_exist("columns", |table, name| {
        tables
            .get(table)
            .into_iter()
            .flatten()
            .any(|(column, _)| column == name)
    });
    let functions: BTreeSet<&str> = functions::names().collect();
    assert_all_exist("functions", |_, name| functions.contains(name));
}

#[tokio::test(flavor = "multi_thread")]
async fn http_routes_still_exist() {
    let server = Server::start().await;
    for (method, route) in released("routes") {
        let segments = route
            .split('/')
            .map(|part| if part.starts_with('{') { "1" } else { part });
        let path = segments.collect::<Vec<_>>().join("/");
        // The response to an unsupported method lists the route's methods, and no handler runs.
        let response = http::request(server.status_address(), &format!("OPTIONS {path}"), &[], "").await;
        let allowed = response.header("allow").unwrap_or_default();
        assert!(
            allowed.contains(method),
            "{method} {route} has disappeared: {response:?}"
        );
    }
    // Check the API routes in the OpenAPI description too. A request cannot prove that a route such as
    // `/api/v1/statements/slow` exists, because a route with a path parameter would also answer it.
    let api = server.get("/api/v1/openapi.json").await;
    let api: serde_json::Value = serde_json::from_str(&api).expect("JSON");
    assert_all_exist("routes", |method, route| match route.strip_prefix("/api/v1") {
        None | Some("/openapi.json") => true,
        Some(path) => api["paths"][path][method.to_lowercase()].is_object(),
    });
}

/// Returns the names of the metrics that the crates register. Many metrics appear on `/metrics` only after a
/// rare event, so a running server cannot list them all.
fn registered_metrics() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for path in files_below(&repository().join("crates")) {
        if path.extension().is_none_or(|extension| extension != "rs") {
            continue;
        }
        let source = std::fs::read_to_string(&path).expect("a source file");
        for constructor in [
            "counter(",
            "counters(",
            "gauge(",
            "gauges(",
            "Opts::new(",
            "histogram(",
            "histograms(",
        ] {
            let calls = source.split(constructor).skip(1);
            let first_arguments =
                calls.filter_map(|call| call.trim_start().strip_prefix('"')?.split_once('"'));
            names.extend(first_arguments.map(|(name, _)| name.to_owned()));
        }
    }
    names
}

#[test]
fn metrics_are_still_registered() {
    let registered = registered_metrics();
    assert_all_exist("metrics", |_, name| registered.contains(name));
}
