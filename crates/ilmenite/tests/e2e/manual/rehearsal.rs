//! Runs the commands of the guide "Rehearse a schema change on a live replica", with another Ilmenite as the
//! source.

use mysql_async::Conn;

use super::page::repository;
use super::sessions::{check_result, code_blocks};
use crate::support::{Server, binary, error, output, run};

/// Runs a block's statements. `shown` is the documented result or error of the last one.
async fn run_statements(conn: &mut Conn, block: &str, shown: Option<&str>) {
    let statements: Vec<&str> = block.split_terminator(';').map(str::trim).collect();
    let (last, others) = statements.split_last().expect("a statement");
    for sql in others {
        run(conn, sql).await;
    }
    match shown {
        None => run(conn, last).await,
        Some(shown) if shown.starts_with("ERROR") => {
            let e = error(conn, last).await;
            let actual = format!("ERROR {} ({}): {}", e.code, e.state, e.message);
            assert!(actual.starts_with(shown), "{last}: {actual}");
        }
        // The replica is asynchronous, so a query may have to be repeated.
        Some(shown) => check_result(conn, last, shown, true).await,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rehearsal_guide_gives_the_results_it_shows() {
    let page = std::fs::read_to_string(repository().join("docs/guides/rehearsal.md")).expect("the page");
    let blocks = code_blocks(&page);
    let (source, replica) = tokio::join!(Server::with_args(&["--log-bin"]), Server::start());
    let (mut on_source, mut on_replica) = (source.connect().await, replica.connect().await);
    let mut checked = 0;
    for (at, (language, contents)) in blocks.iter().enumerate() {
        match (*language, contents.split_once('\n')) {
            ("sql", Some((server, block))) => {
                let conn = match server {
                    "-- On the source" => &mut on_source,
                    "-- On Ilmenite" => &mut on_replica,
                    _ => panic!("the block names no server: {contents}"),
                };
                let shown = blocks.get(at + 1).filter(|block| block.0 == "text");
                checked += usize::from(shown.is_some());
                run_statements(conn, block, shown.map(|block| block.1)).await;
            }
            ("sh", _) => {
                // The test has started the server itself, on a free port.
                for line in contents
                    .lines()
                    .filter(|line| !line.starts_with("ilmenite server"))
                {
                    let line = line.replace("127.0.0.1:3306", &source.address().to_string());
                    let mut command = binary();
                    command.args(line.split(' ').skip(1));
                    command.args(["--port", &replica.address().port().to_string()]);
                    let (code, printed) = output(command, 180).await;
                    assert_eq!(code, Some(0), "{line}: {printed}");
                }
            }
            _ => {}
        }
    }
    assert_eq!(checked, page.matches("```text").count());
}
