//! Checks that every ignored test is run somewhere. The gate and `scripts/test-long` select ignored tests by
//! their names, so a test's name must agree with its reason.

use ilmenite_tidy::{files, read, root, shown};
use syn::visit::{self, Visit};

/// The markers in test names that the gate skips, each with the start of the reason that goes with it.
const MARKERS: [(&str, &str); 2] = [("soak_", "soak test"), ("long_tier_", "long tier: ")];
/// The start of the reason of a test that needs another program. The gate runs these tests.
const NEEDS_PROGRAM: &str = "needs ";

#[derive(Default)]
struct MisnamedTests(Vec<String>);

impl Visit<'_> for MisnamedTests {
    fn visit_item_fn(&mut self, function: &syn::ItemFn) {
        let attribute = |name: &str| {
            let mut attributes = function.attrs.iter();
            attributes.find(|attribute| attribute.path().segments.iter().any(|part| part.ident == name))
        };
        let name = function.sig.ident.to_string();
        let reason = attribute("ignore").map(ignore_reason);
        let agrees = match MARKERS.iter().find(|(marker, _)| name.contains(marker)) {
            Some((_, start)) => reason.is_some_and(|reason| reason.starts_with(start)),
            None => reason.is_none_or(|reason| reason.starts_with(NEEDS_PROGRAM)),
        };
        if attribute("test").is_some() && !agrees {
            self.0.push(name);
        }
        visit::visit_item_fn(self, function);
    }
}

fn ignore_reason(attribute: &syn::Attribute) -> String {
    if let syn::Meta::NameValue(pair) = &attribute.meta
        && let syn::Expr::Lit(literal) = &pair.value
        && let syn::Lit::Str(reason) = &literal.lit
    {
        return reason.value();
    }
    String::new()
}

fn misnamed_tests(source: &str) -> Vec<String> {
    let mut found = MisnamedTests::default();
    found.visit_file(&syn::parse_file(source).expect("valid Rust"));
    found.0
}

#[test]
fn names_of_ignored_tests_agree_with_their_reasons() {
    let mut wrong = Vec::new();
    for file in files(&root().join("crates"), ".rs") {
        let source = read(&file);
        if source.contains("#[ignore") || MARKERS.iter().any(|(marker, _)| source.contains(marker)) {
            wrong.extend(
                misnamed_tests(&source)
                    .iter()
                    .map(|name| format!("{}: {name}", shown(&file))),
            );
        }
    }
    assert!(
        wrong.is_empty(),
        "see 'Ignored tests' in docs/internals/testing.md: {wrong:#?}"
    );
}

#[test]
fn unexplained_and_misnamed_tests_are_found() {
    let source = r#"
        #[test] fn plain() {}
        #[test] #[ignore = "needs MySQL"] fn replicates() {}
        #[tokio::test] #[ignore = "long tier: latency"] async fn long_tier_latency() {}
        #[test] #[ignore] fn unexplained() {}
        #[test] #[ignore = "soak test"] fn unmarked() {}
        #[test] fn soak_not_ignored() {}
    "#;
    assert_eq!(
        misnamed_tests(source),
        ["unexplained", "unmarked", "soak_not_ignored"]
    );
}
