//! Tests of statements whose plans are too large for a golden script.

use crate::mock_context::MockPlanContext;

const GROUPING: &str = "SELECT shop, SUM(n) n FROM $ GROUP BY shop";

/// Defines the table `v0` and the views `v1` to `v{depth}`. In `query`, `$` stands for the previous view.
fn views(depth: usize, query: &str) -> MockPlanContext {
    let mut context = MockPlanContext::default();
    context.take("CREATE TABLE v0 (shop INT, n INT, KEY (shop))");
    for at in 0..depth {
        let query = query.replace('$', &format!("v{at}"));
        assert_eq!(context.take(&format!("CREATE VIEW v{} AS {query}", at + 1)), "");
    }
    context
}

#[test]
fn predicate_reaches_the_index_through_nested_views() {
    let plan = views(30, GROUPING).take("SELECT * FROM v30 WHERE shop = 7");
    assert!(plan.contains("range:[7,7]"), "{plan}");
}

#[test]
fn predicate_reaches_the_index_in_every_union_branch() {
    let branches = Vec::from_iter((0..70).map(|shop| format!("SELECT * FROM v3 WHERE shop = {shop}")));
    let plan = views(3, GROUPING).take(&branches.join(" UNION ALL "));
    assert_eq!(plan.matches("IndexRangeScan").count(), 70, "{plan}");
}

#[test]
fn limit_reaches_the_index_through_nested_derived_tables() {
    let nested = (0..40).fold("v0".to_owned(), |from, _| {
        format!("(SELECT shop, n + 1 n FROM {from}) d")
    });
    let plan = views(0, "").take(&format!("SELECT * FROM {nested} ORDER BY shop LIMIT 3"));
    assert!(plan.contains("keep order:true"), "{plan}");
}

#[test]
fn views_that_read_the_previous_view_twice_do_not_grow_exponentially() {
    for (query, is_pushed) in [
        ("SELECT shop, n FROM $ UNION ALL SELECT shop, n FROM $", true),
        ("SELECT DISTINCT a.shop, b.n FROM $ a JOIN $ b USING (shop)", true),
        (
            "SELECT shop, n FROM v0 WHERE n > (SELECT MIN(n) FROM $) AND n < (SELECT MAX(n) FROM $)",
            false,
        ),
    ] {
        let plan = views(16, query).take("SELECT * FROM v16 WHERE shop = 7");
        assert!(plan.contains("range:[7,7]"), "{plan:.2000}");
        assert!(plan.lines().count() < 20_000, "{query}");
        assert_eq!(plan.contains("TableFullScan"), !is_pushed, "{query}");
    }
}

#[test]
fn ctes_that_read_the_previous_cte_twice_are_filtered_once() {
    let cte = |at| {
        format!(
            "v{} AS (SELECT DISTINCT a.shop, b.n FROM v{at} a JOIN v{at} b USING (shop))",
            at + 1
        )
    };
    let ctes = Vec::from_iter((0..40).map(cte)).join(", ");
    let plan = views(0, "").take(&format!("WITH {ctes} SELECT * FROM v40 WHERE shop = 7"));
    assert_eq!(plan.matches("range:[7,7]").count(), 2, "{plan}");
}
