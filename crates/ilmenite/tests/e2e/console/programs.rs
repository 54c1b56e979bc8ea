//! Tests how the console creates and shows triggers and FULLTEXT indexes.

use crate::support::http::ConsoleClient;
use crate::support::{Server, run};

#[tokio::test(flavor = "multi_thread")]
async fn trigger_with_several_statements_is_previewed_created_and_listed() {
    let server = Server::start().await;
    let create = "CREATE TABLE t (a VARCHAR(9), KEY plain (a), FULLTEXT words (a))";
    run(&mut server.connect().await, create).await;
    let console = ConsoleClient::login(server.status_address(), "root", "").await;
    let statement =
        "CREATE TRIGGER tidy BEFORE INSERT ON t FOR EACH ROW BEGIN\r\nDO 1;\r\nSET NEW.a = '<b>';\r\nEND;";
    let fields = |act| [("database", "test"), ("statement", statement), ("act", act)];
    let preview = console.post("/change", &fields("preview")).await;
    assert!(preview.body.contains("value=\"run\""), "{preview:?}");
    let created = console.post("/change", &fields("run")).await;
    assert_eq!(created.status, 303, "{created:?}");
    let page = console.get("/tables?database=test&table=t").await.body;
    for part in ["trigger before insert", "SET NEW.a = '&lt;b&gt;'", ">fulltext<"] {
        assert!(page.contains(part), "{part}: {page}");
    }
    assert!(!page.contains("Redundant"), "{page}");
}
