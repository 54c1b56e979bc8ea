//! Tests of the limits on query nesting depth and UNION length.

use super::{fails, rows};
use crate::testing::Node;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nesting_depth_and_union_length_limits_match_mysql() {
    let node = Node::open().await;
    let s = &mut node.session();
    let branches = |count: usize| {
        let operators = ["UNION ALL", "UNION", "UNION ALL"];
        (1..count).fold("SELECT 1, 2".to_owned(), |text, at| {
            format!("{text} {} SELECT {}, 2", operators[at % 3], at % 7)
        })
    };
    assert_eq!(rows(s, &branches(40)).await.len(), 9);
    assert_eq!(rows(s, &branches(400)).await.len(), 9);
    let nested = |count: usize, around: fn(String) -> String| {
        (1..count).fold("SELECT 1 AS a".to_owned(), |inner, _| around(inner))
    };
    let forms: [fn(String) -> String; 3] = [
        |inner| format!("SELECT a FROM ({inner}) AS t"),
        |inner| format!("SELECT ({inner}) AS a"),
        |inner| format!("SELECT 1 AS a WHERE 1 IN ({inner})"),
    ];
    for around in forms {
        assert_eq!(rows(s, &nested(60, around)).await, ["1"]);
        assert_eq!(fails(s, &nested(70, around)).await, 1473);
    }
    // Cloning a query with a deep expression must not overflow the stack, however deeply the query is nested.
    let sum = format!("SELECT 1{} AS a", " + 0".repeat(400));
    for depth in 0..20 {
        let inner = format!("WITH c AS ({sum}) SELECT a FROM c");
        let query = (0..depth).fold(inner, |inner, _| forms[0](inner));
        assert_eq!(rows(s, &format!("{query} WHERE a = 1")).await, ["1"]);
    }
    node.stop().await;
}
