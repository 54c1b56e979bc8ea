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
mod plan_text;
mod table;

use std::path::Path;

use mock_context::MockPlanContext;

#[test]
fn plans_match_the_golden_scripts() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let plans = ilmenite_golden::check(&dir, "plan", MockPlanContext::take);
    assert!(plans >= 800, "only {plans} plans");
}
