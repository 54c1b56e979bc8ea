//! Pins the serialised form of every product type that derives `Serialize` or `Deserialize`.
//!
//! Most of these types are stored under their Rust field names, and many fields have `serde(default)`. After
//! a rename, old rows would therefore be misread without any error. `shapes.rs` computes the serialised names
//! and types from the sources, and the test compares them with `golden.txt`.
//!
//! Names in `json!` literals and in manual implementations of the two traits are not covered. The fixtures of
//! `crates/ilmenite/tests/system/upgrade.rs` exercise those.

mod shapes;

use std::path::Path;

use ilmenite_tidy::{crates, files, read, shown};
use shapes::{Shape, Shapes, Source, shapes};

const HEADER: &str = "\
# The serialised form of the product's types, as `path: encoding | option | …`. Quoted names are serialised.
# Add lines with: UPDATE_GOLDEN=1 cargo test -p ilmenite-tidy serialized_names
";

const REMOVAL_HELP: &str = "\
Data directories, backups, logs and clients of released versions use these names and types.
- To rename a field or variant in Rust, keep its serialised name with #[serde(rename = \"old_name\")].
- To stop using a variant, keep it so that old rows still parse.
UPDATE_GOLDEN=1 never removes or changes a line. Edit golden.txt by hand only if no serialised byte changes
(a Rust type or helper function was renamed, or moved to another crate), or if the line was never released.";

const REQUIRED_HELP: &str = "\
Old rows and the messages of older nodes lack these fields. Give them #[serde(default)] or an Option type.";

const ADDITION_HELP: &str = "Run: UPDATE_GOLDEN=1 cargo test -p ilmenite-tidy serialized_names";

/// Parses the sources of all crates outside `crates/dev`, except for their test modules.
fn product_sources() -> Vec<Source> {
    let mut sources = Vec::new();
    for krate in crates() {
        if shown(&krate.dir).starts_with("crates/dev/") {
            continue;
        }
        let src = krate.dir.join("src");
        for file in files(&src, ".rs") {
            let relative = file.strip_prefix(&src).unwrap_or(&file).with_extension("");
            let parts: Vec<_> = relative.iter().map(|part| part.to_string_lossy()).collect();
            if parts.iter().any(|part| part == "tests" || part == "testing") {
                continue;
            }
            sources.push(Source {
                krate: krate.name.trim_start_matches("ilmenite-").to_owned(),
                module: parts.join("::"),
                syntax: syn::parse_file(&read(&file)).unwrap_or_else(|e| panic!("{}: {e}", shown(&file))),
            });
        }
    }
    sources
}

fn format_shape(shape: &Shape) -> String {
    let options = shape.options.iter();
    options.fold(shape.encoding.clone(), |text, option| {
        format!("{text} | {option}")
    })
}

fn format_golden(shapes: &Shapes) -> String {
    shapes
        .iter()
        .map(|(path, shape)| format!("{path}: {}\n", format_shape(shape)))
        .collect()
}

fn parse_golden(text: &str) -> Shapes {
    let parse_line = |line: &str| {
        let (path, shape) = line
            .split_once(": ")
            .unwrap_or_else(|| panic!("invalid line: {line}"));
        let mut parts = shape.split(" | ").map(str::to_owned);
        let encoding = parts.next().unwrap_or_default();
        let options = parts.collect();
        (path.to_owned(), Shape { encoding, options })
    };
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .map(parse_line)
        .collect()
}

/// Returns whether `path` is a field that a pinned struct or variant has gained, and that old rows cannot lack.
fn is_required_new_field(path: &str, pinned: &Shapes, current: &Shapes) -> bool {
    let Some((owner, _)) = path.rsplit_once(".\"") else {
        return false;
    };
    let has_default = |path: &str| {
        current[path]
            .options
            .iter()
            .any(|option| option.starts_with("default"))
    };
    pinned.contains_key(owner)
        && !pinned.contains_key(path)
        && !(has_default(path) || has_default(owner) || current[path].encoding.starts_with("Option<"))
}

/// Compares the current serialised forms of the types with those pinned in `golden.txt`. Succeeds if they are
/// equal, or if `update` is set and there are only additions.
fn compare(pinned: &Shapes, current: &Shapes, update: bool) -> Result<(), String> {
    let mut removed = String::new();
    for (path, old) in pinned {
        let now = match current.get(path) {
            Some(new) if new.encoding == old.encoding && new.options.is_superset(&old.options) => continue,
            Some(new) => format!("is now: {}", format_shape(new)),
            None => "has disappeared".to_owned(),
        };
        removed += &format!("  {path}: {}\n    {now}\n", format_shape(old));
    }
    if !removed.is_empty() {
        return Err(format!(
            "The serialised form has changed:\n{removed}{REMOVAL_HELP}"
        ));
    }
    let mut added = current.clone();
    added.retain(|path, shape| pinned.get(path) != Some(shape));
    let mut required = added.clone();
    required.retain(|path, _| is_required_new_field(path, pinned, current));
    if !required.is_empty() {
        return Err(format!("{}{REQUIRED_HELP}", format_golden(&required)));
    }
    if added.is_empty() || update {
        return Ok(());
    }
    Err(format!(
        "golden.txt lacks these lines:\n{}{ADDITION_HELP}",
        format_golden(&added)
    ))
}

#[test]
fn serialized_names_match_the_golden_file() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/rules/serialized_names/golden.txt");
    let update = std::env::var_os("UPDATE_GOLDEN").is_some();
    let current = shapes(&product_sources());
    if let Err(message) = compare(&parse_golden(&read(&path)), &current, update) {
        panic!("{message}");
    }
    if update {
        std::fs::write(&path, format!("{HEADER}{}", format_golden(&current)))
            .expect("golden.txt is writable");
    }
}

const EXAMPLE: &str = r#"
    type JobId = i64;
    #[derive(Serialize, Deserialize)]
    struct Job { id: JobId, #[serde(default)] row_count: u64, #[serde(skip)] cache: Cache }
    #[derive(Serialize)]
    #[serde(rename_all = "snake_case", tag = "kind")]
    enum Action { AddIndex { name: String }, Swap(u8, u8) }
    macro_rules! states {
        ($($name:ident = $number:literal;)*) => {
            #[derive(Deserialize)]
            #[serde(try_from = "u8", into = "u8")]
            enum State { $($name = $number,)* }
        };
    }
    states! { Running = 1; Paused = 9; }
"#;

fn shapes_of(text: &str) -> Shapes {
    shapes(&[Source {
        krate: "ddl".into(),
        module: "job".into(),
        syntax: syn::parse_file(text).expect("valid Rust"),
    }])
}

/// Compares `EXAMPLE` with a copy in which `from` is replaced by `to`.
fn compare_edit(from: &str, to: &str, update: bool) -> Result<(), String> {
    assert!(EXAMPLE.contains(from), "{from}");
    let pinned = parse_golden(&format_golden(&shapes_of(EXAMPLE)));
    compare(&pinned, &shapes_of(&EXAMPLE.replace(from, to)), update)
}

#[test]
fn incompatible_edits_fail_even_when_updating() {
    for (from, to, reported) in [
        ("row_count", "rows", r#"ddl::Job."row_count""#),
        ("row_count: u64", "row_count: String", "is now: String"),
        ("#[serde(default)]", "", "u64 | default"),
        ("#[serde(default)]", "#[serde(default, flatten)]", "row_count"),
        ("= i64", "= String", "ddl::JobId"),
        ("AddIndex", "CreateIndex", r#"ddl::Action::"add_index""#),
        ("name: String", "title: String", r#""add_index"."name""#),
        ("snake_case", "lowercase", "add_index"),
        (r#""kind""#, r#""type""#, "tag=kind"),
        ("(u8, u8)", "(u8, u8, u8)", "tuple of 2"),
        ("Paused = 9", "Paused = 2", "ddl::State::Paused: number 9"),
    ] {
        let message = compare_edit(from, to, true).expect_err(from);
        assert!(
            message.contains(reported) && message.contains("serde(rename"),
            "{message}"
        );
    }
}

#[test]
fn additions_fail_until_the_golden_file_is_updated() {
    for (from, to) in [
        ("id: JobId,", "id: JobId, owner: Option<String>,"),
        ("id: JobId,", "#[serde(default)] id: JobId,"),
        ("Paused = 9;", "Paused = 9; Done = 4;"),
    ] {
        let message = compare_edit(from, to, false).expect_err(to);
        assert!(message.starts_with("golden.txt lacks"), "{message}");
        assert_eq!(compare_edit(from, to, true), Ok(()));
    }
}

#[test]
fn new_field_without_a_default_fails_even_when_updating() {
    for from in ["id: JobId", "name: String"] {
        let message = compare_edit(from, &format!("{from}, bits: u8"), true).expect_err(from);
        assert!(message.ends_with(REQUIRED_HELP), "{message}");
    }
}

#[test]
fn edits_that_keep_the_bytes_pass() {
    for (from, to) in [
        ("row_count", r#"#[serde(rename = "row_count")] rows"#),
        ("AddIndex", r#"#[serde(rename = "add_index")] CreateIndex"#),
        ("name: String", "name: Box<std::string::String>"),
        ("cache: Cache", "plans: PlanCache"),
    ] {
        assert_eq!(compare_edit(from, to, false), Ok(()), "{to}");
    }
}
