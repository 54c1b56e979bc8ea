//! Checks that only the table of stages moves a DDL job between stages.

use ilmenite_tidy::{files, read, root, shown};
use syn::visit::{self, Visit};

/// Records whether a file assigns to a field named `stage`, alone or in a tuple.
struct StageAssignment(bool);

impl Visit<'_> for StageAssignment {
    fn visit_expr_assign(&mut self, assignment: &syn::ExprAssign) {
        self.0 |= is_stage(&assignment.left);
        visit::visit_expr_assign(self, assignment);
    }
}

fn is_stage(target: &syn::Expr) -> bool {
    match target {
        syn::Expr::Field(field) => matches!(&field.member, syn::Member::Named(name) if name == "stage"),
        syn::Expr::Tuple(tuple) => tuple.elems.iter().any(is_stage),
        _ => false,
    }
}

#[test]
fn only_the_table_of_stages_assigns_a_stage() {
    let mut sources = files(&root().join("crates/schema/ddl/src"), ".rs");
    sources.retain(|path| {
        let mut found = StageAssignment(false);
        found.visit_file(&syn::parse_file(&read(path)).expect("valid Rust"));
        found.0
    });
    let assigning: Vec<String> = sources.iter().map(|path| shown(path)).collect();
    assert_eq!(assigning, ["crates/schema/ddl/src/job/plan.rs"]);
}
