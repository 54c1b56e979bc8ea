//! Defines the axes of the failpoint matrix, and generates and names its cells (test cases).

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use ilmenite_objstore::Op;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

/// The failpoints before and after every state write: jobs, tasks, schema versions, all store commits
/// (including leases, GC holds and table rows), ingests and range deletions.
pub(crate) const STATE_WRITES: [&str; 14] = [
    "ddl::submit::before",
    "ddl::step::before",
    "ddl::step::after",
    "ddl::wait::before",
    "ddl::finish::before",
    "task::write::before",
    "task::write::after",
    "catalog::version::before",
    "embedded::commit::before",
    "embedded::commit::after",
    "embedded::ingest::before",
    "embedded::ingest::after",
    "embedded::delete_range::before",
    "embedded::delete_range::after",
];

/// Returns all failpoints of the matrix: the state writes, and those before and after every object storage
/// request.
pub(crate) fn points() -> Vec<&'static str> {
    let requests = Op::ALL
        .into_iter()
        .flat_map(|op| [op.failpoint_before(), op.failpoint_after()]);
    STATE_WRITES.into_iter().chain(requests).collect()
}

/// Defines one axis of the matrix as an enum, with the name that each value has in a cell's name.
macro_rules! axis {
    ($(#[$doc:meta])* $name:ident { $($(#[$of:meta])* $value:ident = $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum $name { $($(#[$of])* $value,)* }

        impl $name {
            pub(crate) const ALL: &[$name] = &[$($name::$value,)*];

            pub(crate) fn as_str(self) -> &'static str {
                match self { $($name::$value => $text,)* }
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let found = $name::ALL.iter().find(|v| v.as_str() == text);
                found.copied().ok_or_else(|| format!("{text}: not one of {:?}", $name::ALL))
            }
        }
    };
}

axis! {
    /// The disturbance injected at the failpoint.
    Action {
        /// A transient error, returned twice.
        Error = "error",
        /// An error that persists until all retries are exhausted.
        ErrorForGood = "for-good",
        /// The process aborts at the failpoint, and another process continues the job.
        Kill = "kill",
        /// ADMIN PAUSE, followed by ADMIN RESUME once the job is paused.
        Pause = "pause",
        /// ADMIN CANCEL is issued for the job.
        Cancel = "cancel",
        /// Three consecutive hits of the failpoint are delayed, so that concurrent work runs first.
        Delay = "delay",
    }
}

axis! {
    /// The size of the test table.
    Size {
        Empty = "empty",
        /// The index fits in memory and is ingested directly.
        Small = "small",
        /// The index is sorted into runs in object storage, which are then merged.
        Large = "large",
    }
}

axis! {
    /// The kind of schema change: building an index, changing columns or keys, or dropping or restoring a
    /// table.
    Kind {
        Plain = "plain",
        Unique = "unique",
        /// Adds a FULLTEXT index, while concurrent writes change the frequencies of words.
        Fulltext = "fulltext",
        /// Adds a SPATIAL index, while concurrent writes change the geometries.
        Spatial = "spatial",
        /// Adds a VECTOR index, which is trained unless the table is empty.
        Vector = "vector",
        /// Adds a unique index on a column with a duplicate value, which fails with error 1062.
        Duplicate = "duplicate",
        /// Adds a unique index and cancels the job during the build, in addition to the action injected at
        /// the failpoint.
        Cancelled = "cancelled",
        /// Narrows a column's type. All rows are validated, and all fit.
        Narrowed = "narrowed",
        /// Changes a column's type, which rewrites all rows, and builds an index on the column.
        Rewritten = "rewritten",
        /// Adds a stored generated column and a CHECK constraint on it.
        Computed = "computed",
        /// Replaces the clustered primary key with a non-clustered one. Rows keep their existing keys as row
        /// ids.
        Unclustered = "unclustered",
        /// Replaces the primary key's column with an AUTO_INCREMENT column, which numbers and copies the rows.
        Renumbered = "renumbered",
        /// Drops the primary key, and copies the rows to a new clustered key on the same column.
        Reclustered = "reclustered",
        /// Exchanges the table with a partition that has the same storage layout, after a validating scan.
        Exchanged = "exchanged",
        /// Exchanges the table with a partition that has no clustered key, which copies the rows of both.
        ExchangedByCopy = "exchanged-by-copy",
        /// Adds a self-referencing foreign key, which every row satisfies by referencing itself.
        Referring = "referring",
        /// Undoes a DROP INDEX while the dropped index is still retained.
        Restored = "restored",
        /// Builds a unique index with postponed publication, and publishes it with ADMIN COMPLETE.
        Postponed = "postponed",
        /// Runs a recoverable DROP TABLE on a second table.
        Dropped = "dropped",
        /// Runs a recoverable TRUNCATE TABLE on a second table.
        Emptied = "emptied",
        /// Runs RECOVER TABLE on a dropped table.
        Recovered = "recovered",
        /// Runs FLASHBACK TABLE … TO on a truncated table.
        Refilled = "refilled",
        /// Runs FLASHBACK DATABASE on a dropped database with two tables.
        FlashedBack = "flashed-back",
        /// Undoes a RENAME TABLE with ADMIN UNDO DDL JOBS.
        NamedBack = "named-back",
        /// Undoes an ADD INDEX with ADMIN UNDO DDL JOBS.
        Withdrawn = "withdrawn",
    }
}

impl Kind {
    /// Returns whether the job drops, truncates or restores the second table `r`, rather than altering the
    /// main table `t`.
    pub(crate) fn is_of_whole_table(self) -> bool {
        matches!(self, Kind::Dropped | Kind::Emptied) || self.brings_table_back()
    }

    pub(crate) fn is_exchange(self) -> bool {
        matches!(self, Kind::Exchanged | Kind::ExchangedByCopy)
    }

    pub(crate) fn brings_table_back(self) -> bool {
        matches!(
            self,
            Kind::Recovered | Kind::Refilled | Kind::FlashedBack | Kind::NamedBack
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Scenario {
    pub size: Size,
    pub kind: Kind,
}

impl Scenario {
    pub(crate) fn all() -> Vec<Scenario> {
        let sizes = Size::ALL.iter();
        let both = sizes.flat_map(|&size| Kind::ALL.iter().map(move |&kind| Scenario { size, kind }));
        // An empty table has no duplicates, and its build is too short to be cancelled.
        let possible =
            |s: &Scenario| s.size != Size::Empty || !matches!(s.kind, Kind::Duplicate | Kind::Cancelled);
        // These jobs scan no rows, so one table size is enough.
        let differs = |s: &Scenario| {
            s.size == Size::Small || !(s.kind.is_of_whole_table() || s.kind == Kind::Withdrawn)
        };
        both.filter(possible).filter(differs).collect()
    }

    /// Returns every kind of job on the small table, and a unique index build on each of the other tables.
    pub(crate) fn few() -> Vec<Scenario> {
        let mut scenarios = Scenario::all();
        scenarios.retain(|s| s.size == Size::Small || s.kind == Kind::Unique);
        scenarios
    }
}

/// The number of times that each failpoint is hit in an undisturbed run of a scenario.
pub(crate) type Counts = BTreeMap<&'static str, u64>;

/// One test case of the matrix: an action injected at a specific hit of one failpoint in one scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cell {
    pub point: &'static str,
    /// The 1-based number of the failpoint hit at which the action is injected.
    pub passage: u64,
    pub action: Action,
    pub scenario: Scenario,
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Scenario { size, kind } = self.scenario;
        let words = [self.action.as_str(), size.as_str(), kind.as_str()].join("/");
        write!(f, "{}#{}/{words}", self.point, self.passage)
    }
}

impl FromStr for Cell {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (point, rest) = text.split_once('#').ok_or("no # in a cell's name")?;
        let words: Vec<&str> = rest.split('/').collect();
        let [passage, action, size, kind] = words[..] else {
            return Err(format!("{text}: not point#passage/action/size/kind"));
        };
        let known = points().into_iter().find(|p| *p == point);
        Ok(Cell {
            point: known.ok_or_else(|| format!("no point {point}"))?,
            passage: passage.parse().map_err(|e| format!("{passage}: {e}"))?,
            action: action.parse()?,
            scenario: Scenario {
                size: size.parse()?,
                kind: kind.parse()?,
            },
        })
    }
}

/// Generates the cells for every scenario, failpoint and action. Each combination uses the failpoint's first
/// hit, its last hit, and `between` randomly chosen hits.
pub(crate) fn cells(counts: &[(Scenario, Counts)], between: usize, rng: &mut StdRng) -> Vec<Cell> {
    let mut cells = Vec::new();
    for (scenario, counts) in counts {
        for (&point, &count) in counts.iter().filter(|(_, count)| **count > 0) {
            for &action in Action::ALL {
                let mut passages: Vec<u64> = (0..between).map(|_| rng.random_range(1..=count)).collect();
                passages.extend([1, count]);
                passages.sort_unstable();
                passages.dedup();
                cells.extend(passages.into_iter().map(|passage| Cell {
                    point,
                    passage,
                    action,
                    scenario: *scenario,
                }));
            }
        }
    }
    cells
}

/// Randomly chooses one cell for each action in each scenario.
pub(crate) fn sample(mut cells: Vec<Cell>, rng: &mut StdRng) -> Vec<Cell> {
    cells.shuffle(rng);
    let mut chosen: Vec<Cell> = Vec::new();
    for cell in cells {
        let same = |c: &Cell| (c.action, c.scenario) == (cell.action, cell.scenario);
        if !chosen.iter().any(same) {
            chosen.push(cell);
        }
    }
    chosen
}

/// Reduces a sample to one cell per scenario. Successive scenarios use successive actions, so that every
/// action remains in the sample.
pub(crate) fn one_per_scenario(sample: &[Cell]) -> Vec<Cell> {
    let mut chosen: Vec<Cell> = Vec::new();
    for cell in sample {
        if chosen.iter().all(|c| c.scenario != cell.scenario) {
            let wanted = (Action::ALL[chosen.len() % Action::ALL.len()], cell.scenario);
            chosen.extend(sample.iter().find(|c| (c.action, c.scenario) == wanted));
        }
    }
    chosen
}
