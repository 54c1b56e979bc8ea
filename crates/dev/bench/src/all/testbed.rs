//! The running systems of one section, and the order in which they are measured.

use std::path::PathBuf;
use std::time::Duration;

use crate::data::Table;
use crate::database::Database;
use crate::process::{self, say};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct SectionReport {
    /// The sizes and the tables of results, in Markdown.
    pub text: String,
    /// The section's row in the README, if it has one.
    pub headline: Option<[String; 4]>,
}

pub(super) struct Testbed {
    /// A temporary directory whose files all systems can read.
    pub dir: PathBuf,
    pub databases: Vec<Database>,
    pub rounds: usize,
    pub size_percent: u64,
    pub is_smoke: bool,
}

impl Testbed {
    pub(super) fn scaled(&self, published_size: u64) -> u64 {
        published_size * self.size_percent / 100
    }

    /// Returns the duration of a measurement of throughput.
    pub(super) fn period(&self) -> Duration {
        Duration::from_secs(if self.is_smoke { 1 } else { 3 })
    }

    /// Returns the positions in `databases` to measure, for all rounds. Each round starts with the next
    /// system, so that no system is always first.
    pub(super) fn schedule(&self) -> Vec<usize> {
        let count = self.databases.len();
        let round = |round| (0..count).map(move |n| (n + round) % count);
        (0..self.rounds).flat_map(round).collect()
    }

    pub(super) async fn load(&mut self, table: &Table) -> Result<(), String> {
        for database in &mut self.databases {
            let seconds = database.load(table).await?;
            say(&format!(
                "{} loaded {} in {seconds:.1} s",
                database.name, table.name
            ));
        }
        Ok(())
    }

    /// Waits until all systems are idle, and returns the one at position `at`.
    pub(super) async fn settled(&mut self, at: usize) -> &mut Database {
        let pids: Vec<u32> = self.databases.iter().flat_map(Database::pids).collect();
        if !self.is_smoke && !process::settle(&pids, SETTLE_TIMEOUT).await {
            say("the servers are still busy; continuing anyway");
        }
        &mut self.databases[at]
    }
}
