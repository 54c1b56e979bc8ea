//! Identifies a subtask's bottleneck: the resource on which it has recently spent the most time.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bottleneck {
    /// The CPU. All time not spent waiting for another resource counts here.
    Processor,
    /// The key-value store, including the network to it if the store is remote.
    Store,
    /// The storage that holds sorted runs, even if that is the node's local disk.
    ObjectStorage,
    MemoryBudget,
    WriteSpeed,
    /// The network to other nodes.
    Network,
}

const ALL: [Bottleneck; 6] = [
    Bottleneck::Processor,
    Bottleneck::Store,
    Bottleneck::ObjectStorage,
    Bottleneck::MemoryBudget,
    Bottleneck::WriteSpeed,
    Bottleneck::Network,
];

impl Bottleneck {
    pub fn as_str(self) -> &'static str {
        match self {
            Bottleneck::Processor => "processor",
            Bottleneck::Store => "store",
            Bottleneck::ObjectStorage => "object storage",
            Bottleneck::MemoryBudget => "memory budget",
            Bottleneck::WriteSpeed => "write speed",
            Bottleneck::Network => "network",
        }
    }

    /// Returns the most frequent bottleneck in `all`.
    pub(crate) fn most_frequent(all: &[Bottleneck]) -> Option<Bottleneck> {
        let occurrences = |bottleneck: &Bottleneck| all.iter().filter(|other| *other == bottleneck).count();
        let present = ALL.into_iter().filter(|bottleneck| all.contains(bottleneck));
        present.max_by_key(|bottleneck| (occurrences(bottleneck), *bottleneck))
    }
}

/// Accumulates the time that one subtask spends on each resource.
pub(crate) struct ResourceTimes {
    current: Bottleneck,
    since: Instant,
    spent: [Duration; ALL.len()],
}

impl Default for ResourceTimes {
    fn default() -> Self {
        ResourceTimes {
            current: Bottleneck::Processor,
            since: Instant::now(),
            spent: Default::default(),
        }
    }
}

impl ResourceTimes {
    pub(crate) fn switch_to(&mut self, next: Bottleneck) {
        let now = Instant::now();
        self.spent[self.current as usize] += now - self.since;
        (self.current, self.since) = (next, now);
    }

    /// Returns the resource that took the most time. Each call halves the accumulated times, so older
    /// activity decays exponentially.
    pub(crate) fn bottleneck(&mut self) -> Bottleneck {
        self.switch_to(self.current);
        let longest = ALL
            .into_iter()
            .rev()
            .max_by_key(|bottleneck| self.spent[*bottleneck as usize]);
        self.spent.iter_mut().for_each(|spent| *spent /= 2);
        longest.unwrap_or(self.current)
    }
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn an_ongoing_wait_is_the_bottleneck_and_decays_after_it_ends() {
    let pass = |seconds| tokio::time::sleep(Duration::from_secs(seconds));
    let mut sheet = ResourceTimes::default();
    assert_eq!(sheet.bottleneck(), Bottleneck::Processor);
    pass(3).await;
    sheet.switch_to(Bottleneck::MemoryBudget);
    pass(8).await;
    assert_eq!(sheet.bottleneck(), Bottleneck::MemoryBudget);
    sheet.switch_to(Bottleneck::Processor);
    pass(2).await;
    assert_eq!(sheet.bottleneck(), Bottleneck::MemoryBudget);
    pass(2).await;
    assert_eq!(sheet.bottleneck(), Bottleneck::Processor);
}
