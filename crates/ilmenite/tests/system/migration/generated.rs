//! Runs migrations from random source servers.

use ilmenite_oracle::MigrationSettings;
use ilmenite_testkit::{by_tier, seed};

use crate::support::mysqld_program;

#[tokio::test]
#[ignore = "needs MySQL"]
async fn clients_read_the_same_from_both_servers_throughout_random_migrations() {
    let first = seed();
    let settings = MigrationSettings {
        server: env!("CARGO_BIN_EXE_ilmenite").into(),
        source: mysqld_program(),
        seeds: first..first + by_tier(1, 60),
        verbose: false,
    };
    let failures = ilmenite_oracle::migrations(settings).await.unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
