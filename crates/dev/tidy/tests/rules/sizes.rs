//! Enforces a size limit on functions. Each exception is listed with a reason and must not grow.
//!
//! Comment lines do not count, so that the limit is never a reason to shorten an explanation.

use ilmenite_tidy::{crates, files, read, shown};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};

/// The maximum number of lines in a function, including its signature and braces.
const MAX_FUNCTION_LINES: usize = 100;

/// The functions allowed to exceed the limit, as (file, function, maximum lines, reason).
const LONG_FUNCTIONS: &[(&str, &str, usize, &str)] = &[(
    "crates/storage/tikv/src/retry_policy.rs",
    "plan_region",
    116,
    "a flat table that maps each region error to a retry action",
)];

fn code_lines<'a>(lines: impl Iterator<Item = &'a str>) -> usize {
    lines.filter(|line| !line.trim_start().starts_with("//")).count()
}

struct Functions {
    source: String,
    found: Vec<(String, usize)>,
}

impl Functions {
    fn add(&mut self, name: &syn::Ident, block: &syn::Block, attributes: &[syn::Attribute]) {
        let is_test = attributes
            .iter()
            .any(|attribute| attribute.path().segments.iter().any(|part| part.ident == "test"));
        if !is_test {
            let lines = self.source.lines().take(block.span().end().line);
            let lines = code_lines(lines.skip(name.span().start().line - 1));
            self.found.push((name.to_string(), lines));
        }
    }
}

impl<'ast> Visit<'ast> for Functions {
    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        self.add(&item.sig.ident, &item.block, &item.attrs);
        visit::visit_item_fn(self, item);
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        self.add(&item.sig.ident, &item.block, &item.attrs);
        visit::visit_impl_item_fn(self, item);
    }

    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if item.ident != "tests" {
            visit::visit_item_mod(self, item);
        }
    }
}

#[test]
fn functions_are_of_a_readable_size() {
    let mut wrong = Vec::new();
    let mut met = vec![false; LONG_FUNCTIONS.len()];
    let mut count = 0;
    for of in crates() {
        for file in files(&of.dir.join("src"), ".rs") {
            let path = shown(&file);
            if path.contains("/tests") || path.contains("/testing") {
                continue;
            }
            let source = read(&file);
            let parsed = syn::parse_file(&source).unwrap_or_else(|e| panic!("{path}: {e}"));
            let mut functions = Functions {
                source,
                found: Vec::new(),
            };
            functions.visit_file(&parsed);
            count += functions.found.len();
            for (name, lines) in functions.found {
                if lines <= MAX_FUNCTION_LINES {
                    continue;
                }
                let known = LONG_FUNCTIONS
                    .iter()
                    .position(|(at, function, ..)| *at == path && *function == name);
                match known {
                    Some(at) if LONG_FUNCTIONS[at].2 >= lines => met[at] = true,
                    _ => wrong.push(format!("{path}: {name} has {lines} lines")),
                }
            }
        }
    }
    assert!(count > 3000, "only {count} functions were found");
    for (known, met) in LONG_FUNCTIONS.iter().zip(met) {
        if !met {
            wrong.push(format!(
                "{}: {} does not match its size exception; update or remove the exception",
                known.0, known.1
            ));
        }
    }
    assert!(
        wrong.is_empty(),
        "over {MAX_FUNCTION_LINES} lines:\n{}",
        wrong.join("\n")
    );
}
