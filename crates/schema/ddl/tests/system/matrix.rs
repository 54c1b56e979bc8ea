//! The failpoint matrix, which disturbs DDL jobs at every failpoint.
//!
//! Before or after each state write and each object storage request, a test injects an error, a process
//! crash, ADMIN PAUSE, ADMIN CANCEL or a delay. Meanwhile the job changes an empty, small or large table
//! under concurrent DML. In every case the job must end in time, with either a consistent result or a
//! complete cleanup.
//!
//! The test cases (*cells*) are generated from an undisturbed run of each scenario, which counts how often
//! each failpoint is hit. The long tier runs one randomly chosen cell for each action in each scenario. The
//! fast tier runs one cell for each kind of job, and covers every action and table size at least once.
//! `ILMENITE_TEST_SEED` reproduces the choice, and
//! `ILMENITE_TEST_CELLS='task::write::after#3/kill/small/unique …'` runs the named cells.

mod cell;
mod changes;
mod exchange;
mod fixture;
mod run;
mod search_indexes;

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::time::{Duration, Instant};

use cell::{
    Action, Cell, Counts, Kind, STATE_WRITES, Scenario, Size, cells, one_per_scenario, points, sample,
};
use fixture::MatrixFixture;
use futures::FutureExt;
use ilmenite_testkit::{by_tier, seed};
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::TURN;

/// The test cases that have exposed a bug. They run every time, in addition to the random sample.
const FOUND: [&str; 1] = [
    // A step fails permanently and therefore cancels the job's task. The job must report the step's error,
    // not "the job was cancelled".
    "ddl::step::after#2/for-good/small/plain",
];

/// The failpoints that the matrix deliberately omits.
const ELSEWHERE: [&str; 7] = [
    // This failpoint imitates a full disk in the tests of migration files.
    "ddl::shortage::before",
    // This failpoint imitates the previous program in the rolling upgrade tests.
    "store::newest_version::before",
    // This failpoint is reached only in a store with hundreds of tables. The `embedded` crate tests it.
    "embedded::promote::before",
    // This failpoint can only delay, not fail. The `task` crate tests it.
    "task::decide::before",
    // These failpoints matter only with several nodes. The simulation tests leases and owner election.
    "catalog::renew::before",
    "catalog::campaign::before",
    "catalog::load::before",
];

/// Guards against retries that resume from the wrong position, workers that keep writing after a cancel, and
/// a cancel succeeding together with the job that it cancels.
#[tokio::test(flavor = "multi_thread", worker_threads = 6)]
async fn random_sample_of_the_failpoint_matrix_passes() {
    // `run::kill` starts this test again as its child process.
    if let Ok(cell) = std::env::var(run::CHILD) {
        return run::run_child(&cell).await;
    }
    let _turn = TURN.lock().await;
    let mut rng = StdRng::seed_from_u64(seed());
    let named: Option<Vec<Cell>> = std::env::var("ILMENITE_TEST_CELLS").ok().map(|names| {
        let cells = names.split_whitespace().map(|name| name.parse().unwrap());
        cells.collect()
    });
    let mut matrix = Matrix::default();
    let chosen = match named {
        Some(cells) => cells,
        None => {
            let found = FOUND.iter().map(|name| name.parse().unwrap());
            let counts = matrix.counts(by_tier(Scenario::few(), Scenario::all())).await;
            let drawn = sample(cells(&counts, 1, &mut rng), &mut rng);
            let drawn = by_tier(one_per_scenario(&drawn), drawn);
            for kind in Kind::ALL {
                assert!(
                    drawn.iter().any(|cell| cell.scenario.kind == *kind),
                    "no cell runs {kind:?}"
                );
            }
            found.chain(drawn).collect()
        }
    };
    matrix.run(chosen).await;
}

macro_rules! whole {
    ($($name:ident: $size:expr, $long:literal;)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 6)]
        #[ignore = $long]
        async fn $name() {
            whole_matrix($size).await;
        }
    )*};
}

whole! {
    soak_whole_matrix_over_an_empty_table: Size::Empty,
        "soak test (minutes): cargo test --release -p ilmenite-ddl whole_matrix -- --ignored --nocapture";
    soak_whole_matrix_over_a_small_table: Size::Small,
        "soak test (ten minutes): cargo test --release -p ilmenite-ddl whole_matrix -- --ignored --nocapture";
    soak_whole_matrix_over_a_large_table: Size::Large,
        "soak test (half an hour): cargo test --release -p ilmenite-ddl whole_matrix -- --ignored --nocapture";
}

async fn whole_matrix(size: Size) {
    let _turn = TURN.lock().await;
    let mut rng = StdRng::seed_from_u64(seed());
    let mut matrix = Matrix::default();
    let kind = std::env::var("ILMENITE_TEST_KIND").ok();
    let kind: Option<Kind> = kind.map(|name| name.parse().unwrap());
    let is_chosen = |s: &Scenario| s.size == size && kind.is_none_or(|kind| s.kind == kind);
    let scenarios = Scenario::all().into_iter().filter(is_chosen);
    let counts = matrix.counts(scenarios.collect()).await;
    for (scenario, counts) in &counts {
        println!("{scenario:?}: {counts:?}");
    }
    let never: Vec<_> = points()
        .into_iter()
        .filter(|point| counts.iter().all(|(_, counts)| counts[point] == 0))
        .collect();
    println!("passed by no undisturbed run: {never:?}");
    matrix.run(cells(&counts, 1, &mut rng)).await;
}

/// Every failpoint in this crate and in the crates that it builds on must be in the matrix or be explicitly
/// omitted.
#[test]
fn matrix_covers_every_failpoint() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut found = Vec::new();
    for (layer, name) in [
        ("schema", "alter"),
        ("schema", "catalog"),
        ("schema", "ddl"),
        ("schema", "task"),
        ("storage", "embedded"),
        ("storage", "objstore"),
        ("storage", "sort"),
        ("storage", "store"),
    ] {
        let mut of_crate = Vec::new();
        failpoints_below(&crates.join(layer).join(name).join("src"), &mut of_crate);
        for point in &of_crate {
            // A failpoint name must have the form `crate::location::before` or `crate::location::after`.
            let parts: Vec<&str> = point.split("::").collect();
            let formed = matches!(parts[..], [of, _, "before" | "after"] if of == name);
            assert!(formed, "{point} is not {name}::PLACE::before or ::after");
        }
        found.extend(of_crate);
    }
    assert!(found.len() > 15, "{found:?}");
    for point in &found {
        let known = STATE_WRITES.contains(&point.as_str()) || ELSEWHERE.contains(&point.as_str());
        assert!(known, "{point} is a failpoint, and not of the matrix");
    }
    for point in STATE_WRITES {
        assert!(found.iter().any(|f| f == point), "{point} is no failpoint");
    }
}

/// Collects the failpoint names from the `fail_point!("…"` and `failpoint("…"` calls in the source files
/// under `dir`.
fn failpoints_below(dir: &Path, found: &mut Vec<String>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            if !path.ends_with("tests") {
                failpoints_below(&path, found);
            }
            continue;
        }
        let text = std::fs::read_to_string(&path).unwrap();
        for call in ["fail_point!(\"", "failpoint(\""] {
            let names = text.split(call).skip(1).filter_map(|rest| rest.split_once('"'));
            found.extend(names.map(|(name, _)| name.to_owned()));
        }
    }
}

/// The matrix runner, which keeps one test fixture per table size.
#[derive(Default)]
struct Matrix {
    worlds: Vec<MatrixFixture>,
}

impl Matrix {
    /// Returns the fixture for this table size. All other fixtures' nodes are stopped first, because they
    /// would hit the same failpoints.
    async fn world(&mut self, size: Size) -> &mut MatrixFixture {
        for other in self.worlds.iter_mut().filter(|w| w.size != size) {
            other.close().await;
        }
        let at = match self.worlds.iter().position(|w| w.size == size) {
            Some(at) => at,
            None => {
                self.worlds.push(MatrixFixture::new(size).await);
                self.worlds.len() - 1
            }
        };
        let world = &mut self.worlds[at];
        world.open().await;
        world
    }

    async fn counts(&mut self, scenarios: Vec<Scenario>) -> Vec<(Scenario, Counts)> {
        let mut counts = Vec::new();
        for scenario in scenarios {
            let world = self.world(scenario.size).await;
            counts.push((scenario, world.count(scenario.kind).await));
        }
        counts
    }

    async fn run(mut self, mut cells: Vec<Cell>) {
        cells.sort_by_key(|cell| cell.scenario);
        let began = Instant::now();
        let (mut happened, mut longest) = (0, [Duration::ZERO; 2]);
        let mut failed = Vec::new();
        for cell in &cells {
            let size = cell.scenario.size;
            let cell_began = Instant::now();
            let world = self.world(size).await;
            match AssertUnwindSafe(run::run(world, cell)).catch_unwind().await {
                Ok(report) => {
                    happened += usize::from(report.happened);
                    let which = usize::from(cell.action == Action::Cancel);
                    longest[which] = longest[which].max(report.stopped_after.unwrap_or_default());
                    let note = if report.happened {
                        ""
                    } else {
                        " (not passed so often)"
                    };
                    println!("{cell}: {}{note} {:?}", report.ended, cell_began.elapsed());
                }
                Err(panic) => {
                    fail::remove(cell.point);
                    let text = panic_text(&*panic);
                    println!("{cell}: FAILED after {:?}: {text}", cell_began.elapsed());
                    failed.push(format!("{cell}: {text}"));
                    // Discard the fixture so that leftovers from the failed test case cannot affect the next
                    // one.
                    let at = self.worlds.iter().position(|w| w.size == size);
                    let world = self.worlds.remove(at.expect("the cell's"));
                    abandon(world).await;
                }
            }
        }
        println!(
            "{} cells in {:?}; it happened in {happened}; paused within {:?}, cancelled within {:?}; {} failed",
            cells.len(),
            began.elapsed(),
            longest[0],
            longest[1],
            failed.len()
        );
        assert!(
            failed.is_empty(),
            "{} cells failed:\n{}",
            failed.len(),
            failed.join("\n")
        );
        for mut world in self.worlds {
            world.close().await;
        }
    }
}

/// Stops the node of a failed test case, with a timeout because the node may hang.
async fn abandon(mut world: MatrixFixture) {
    let closing = AssertUnwindSafe(world.close()).catch_unwind();
    if tokio::time::timeout(Duration::from_secs(30), closing)
        .await
        .is_err()
    {
        println!("the node of the failed cell does not stop");
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(ToString::to_string);
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".into())
}
