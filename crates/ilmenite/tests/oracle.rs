//! A fixed sample of the oracle that holds Ilmenite beside itself: it needs no other program. The long form is in README.md.

use std::time::Duration;

use ilmenite_oracle::{Family, Settings};

const SEEDS: u64 = 20;
/// The sample must not take longer; seeds beyond it are left out.
const PATIENCE: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread")]
async fn each_answer_is_the_same_in_every_way_it_is_asked_for() {
    let settings = Settings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        family: Family::BesideItself,
        peer: None,
        arbiters: Vec::new(),
        disputed: false,
        seeds: vec![1],
        rounds: SEEDS,
        patience: PATIENCE,
        theme: None,
        without: Vec::new(),
        verbose: false,
    };
    let found = ilmenite_oracle::run(settings).await.expect("the server comes up");
    assert!(found.is_empty(), "{}", found.join("\n"));
}
