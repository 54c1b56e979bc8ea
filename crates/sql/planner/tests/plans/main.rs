//! Golden tests for the planner. Each script defines tables and lists statements with their expected EXPLAIN
//! output.
//!
//! The tests use no store, catalog or session. `mock_context` implements the planner's context, `table`
//! builds table definitions from CREATE TABLE, and `plan_text` formats plans. `mock_context` also documents
//! the script directives other than SQL.
//!
//! In a script, `# wrong:` marks a case that gives a wrong result or rejects a valid statement, and
//! `# not good:` marks a suboptimal plan. The expected output of such a case records the current behaviour
//! until it is fixed.

mod mock_context;
mod nesting;
mod plan_text;
mod programs;
mod table;

use std::path::Path;

use mock_context::MockPlanContext;

#[test]
fn plans_match_the_golden_scripts() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let plans = ilmenite_golden::check(&dir, "plan", MockPlanContext::take);
    assert!(plans >= 800, "only {plans} plans");
}

#[test]
fn each_rewrite_has_a_golden_script_in_which_it_applies() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/rewrites");
    ilmenite_golden::check(&dir, "plan", MockPlanContext::take);
    for name in ilmenite_planner::rewrite_names() {
        let script = std::fs::read_to_string(dir.join(format!("{name}.plan"))).expect(name);
        let mut applied = script.lines().filter(|line| line.starts_with("rewrites:"));
        assert!(applied.any(|line| line.contains(name)), "{name}");
    }
}
