//! The command-line interface of `ilmenite-oracle`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use ilmenite_oracle::{
    ChainSettings, ComparisonTarget, HistorySettings, LockingSettings, Settings, StoreKind, Theme,
};

/// Finds wrong results by running each random statement in two ways that must agree.
#[derive(Debug, Parser)]
struct Arguments {
    /// The first seed; by default, it is derived from the current time. If several seeds are given, only
    /// those are run.
    #[arg(long, value_delimiter = ',')]
    seed: Vec<u64>,
    #[arg(long, default_value_t = 5.0)]
    minutes: f64,
    #[arg(long, value_enum, default_value = "beside-itself")]
    family: ComparisonTarget,
    /// Path of the reference server's binary (mysqld or mariadbd). The default is the installed server.
    #[arg(long)]
    peer: Option<PathBuf>,
    /// Instead of running random statements, test the examples and neighbours of the excuses against --peer.
    #[arg(long)]
    excuses: bool,
    /// Run only the given seed, and print all of its statements.
    #[arg(long)]
    replay: bool,
    /// The kind of tables and statements to use when comparing with another server. By default, each seed
    /// selects its own theme.
    #[arg(long, value_enum)]
    theme: Option<Theme>,
    /// Functions and constructs to exclude from generated statements, such as SOUNDEX, UNION or "mixed
    /// types".
    #[arg(long, value_delimiter = ',')]
    without: Vec<String>,
    /// Instead of running random statements, compare every character of Unicode's Basic Multilingual Plane in
    /// each case-insensitive collation that both servers support.
    #[arg(long)]
    letters: bool,
    /// Instead of running random statements, compare every function and comparison operator on every pair of
    /// types.
    #[arg(long)]
    pairs: bool,
    /// Instead of running random statements, run this many random sequences of schema changes and compare
    /// with --peer, or by default with a second Ilmenite.
    #[arg(long, value_name = "COUNT")]
    histories: Option<u64>,
    /// Run this many random sequences of schema changes, undos and previews of files, and compare with a model.
    #[arg(long, value_name = "COUNT")]
    undo_histories: Option<u64>,
    /// Use these running nodes of one local cluster, as root without a password. Their --secure-file-priv must
    /// include the temporary directory.
    #[arg(
        long,
        value_name = "IP:PORT",
        value_delimiter = ',',
        requires = "undo_histories",
        conflicts_with = "store"
    )]
    nodes: Vec<SocketAddr>,
    /// Replicate random DML and DDL from --source through Ilmenite to --peer for --minutes, and kill one of
    /// the servers this many times. Another Ilmenite takes the place of a server that is not specified.
    #[arg(long, value_name = "KILLS", group = "replication")]
    chain: Option<u32>,
    /// Run statements on tables with random triggers, functions and procedures for --minutes, and compare
    /// with --peer, or by default with a second Ilmenite. With --replay, minimize one seed's difference.
    #[arg(long)]
    programs: bool,
    /// Run valid and slightly invalid statements from a grammar for --minutes, and compare their acceptance
    /// and results with MySQL's.
    #[arg(long)]
    syntax: bool,
    /// Run full-text searches on random documents for --minutes, and compare with --peer, or by default with
    /// a second Ilmenite.
    #[arg(long)]
    fulltext: bool,
    /// Run this many migrations from random databases on --source, each with a cut-over and a fall-back.
    #[arg(
        long,
        value_name = "COUNT",
        group = "replication",
        requires = "source",
        conflicts_with = "store"
    )]
    migrations: Option<u64>,
    /// Path of the mysqld or mariadbd at the start of the chain, or of the migrations' source.
    #[arg(long, requires = "replication")]
    source: Option<PathBuf>,
    /// The store of the server under test: embedded, process (a new `ilmenite store`), or the tikv:// URL of
    /// a test cluster. The default is process for beside-pushdown, and otherwise embedded.
    #[arg(long, conflicts_with_all = ["letters", "pairs"], value_parser = store_kind)]
    store: Option<StoreKind>,
    /// The server binary to test. The default is `ilmenite` in this program's directory.
    #[arg(long)]
    server: Option<PathBuf>,
    #[command(flatten)]
    locking: Option<LockingArguments>,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Row locks")]
struct LockingArguments {
    /// Run random interleavings of transactions, and compare their waits and results with --peer. Without a
    /// count, run for --minutes.
    #[arg(long, value_name = "COUNT", group = "lock_mode", requires = "peer")]
    interleavings: Option<Option<u64>>,
    /// Run the interleavings of a script or a JSON file, or by default the built-in scripts.
    #[arg(long, value_name = "PATH", group = "lock_mode")]
    interleaving_file: Option<Option<PathBuf>>,
    /// Run scripts of interleavings on --peer, and write its waits and results into them.
    #[arg(long, value_name = "PATH", num_args = 1.., group = "lock_mode", requires = "peer")]
    record_interleavings: Vec<PathBuf>,
    /// Run contended workloads for this many rounds (default 100), also on --peer if it is specified, and
    /// count invariant violations and failed transactions.
    #[arg(long, value_name = "ROUNDS", group = "lock_mode")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    lock_workloads: Option<Option<u64>>,
    /// Test --peer instead of Ilmenite. Any failure is then a bug in the test.
    #[arg(long, requires_all = ["lock_mode", "peer"])]
    mysql_only: bool,
}

async fn locking(arguments: LockingArguments, settings: Settings) -> Result<Vec<String>, String> {
    let needs_ilmenite = !arguments.mysql_only && arguments.record_interleavings.is_empty();
    let servers = LockingSettings {
        server: needs_ilmenite.then_some(settings.server),
        store: settings.store,
        mysqld: settings.peer,
    };
    if let Some(count) = arguments.interleavings {
        let first = settings.seeds[0];
        let seeds = first..first.saturating_add(count.unwrap_or(settings.rounds));
        let duration = count.map_or(settings.patience, |_| Duration::MAX);
        return ilmenite_oracle::random_interleavings(&servers, seeds, duration).await;
    }
    if let Some(file) = arguments.interleaving_file {
        let found = ilmenite_oracle::scripted_interleavings(&servers, file.as_deref()).await?;
        found.iter().for_each(|report| print!("\n{report}"));
        return Ok(found);
    }
    if let Some(rounds) = arguments.lock_workloads {
        return ilmenite_oracle::lock_workloads(&servers, rounds.unwrap_or(100)).await;
    }
    ilmenite_oracle::record_interleavings(&servers, &arguments.record_interleavings).await?;
    Ok(Vec::new())
}

fn store_kind(text: &str) -> Result<StoreKind, String> {
    match text {
        "embedded" => Ok(StoreKind::Embedded),
        "process" => Ok(StoreKind::Process),
        url if url.starts_with("tikv://") => Ok(StoreKind::Cluster(url.into())),
        _ => Err("expected embedded, process or a tikv:// URL".into()),
    }
}

fn seeded_run(settings: Settings) -> ilmenite_oracle::SeededRunSettings {
    let first = settings.seeds[0];
    ilmenite_oracle::SeededRunSettings {
        server: settings.server,
        store: settings.store,
        mysqld: settings.peer,
        seeds: first..first.saturating_add(settings.rounds),
        duration: settings.patience,
    }
}

async fn histories(settings: Settings, count: u64) -> Result<Vec<String>, String> {
    let first = settings.seeds[0];
    ilmenite_oracle::histories(HistorySettings {
        server: settings.server,
        store: settings.store,
        mysqld: settings.peer,
        seeds: first..first.saturating_add(count),
    })
    .await
}

async fn undo_histories(
    settings: Settings,
    nodes: Vec<SocketAddr>,
    count: u64,
) -> Result<Vec<String>, String> {
    let first = settings.seeds[0];
    ilmenite_oracle::undo_histories(ilmenite_oracle::UndoHistorySettings {
        server: settings.server,
        store: settings.store,
        nodes,
        seeds: first..first.saturating_add(count),
    })
    .await
}

async fn migrations(settings: Settings, source: PathBuf, count: u64) -> Result<Vec<String>, String> {
    let first = settings.seeds[0];
    ilmenite_oracle::migrations(ilmenite_oracle::MigrationSettings {
        server: settings.server,
        source,
        seeds: first..first.saturating_add(count.min(settings.rounds)),
        verbose: settings.verbose,
    })
    .await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let beside = std::env::current_exe().map(|path| path.with_file_name("ilmenite"));
    let Some(server) = arguments.server.or(beside.ok()).filter(|path| path.is_file()) else {
        eprintln!(
            "server binary not found; build it with `cargo build --release` or specify it with --server"
        );
        return ExitCode::from(2);
    };
    let mut seeds = arguments.seed;
    if seeds.is_empty() {
        seeds.push(ilmenite_base::clock::wall_ms());
    }
    let settings = Settings {
        server,
        store: arguments.store.unwrap_or(match arguments.family {
            ComparisonTarget::BesidePushdown => StoreKind::Process,
            _ => StoreKind::Embedded,
        }),
        family: arguments.family,
        peer: arguments.peer,
        rounds: if arguments.replay || seeds.len() > 1 {
            1
        } else {
            u64::MAX
        },
        seeds,
        patience: Duration::from_secs_f64(arguments.minutes * 60.0),
        theme: arguments.theme,
        without: arguments.without,
        verbose: arguments.replay,
    };
    let run = async {
        if arguments.letters || arguments.excuses {
            let (server, peer) = (&settings.server, settings.peer.as_deref());
            let found = match arguments.letters {
                true => ilmenite_oracle::letters(server, peer).await?,
                false => ilmenite_oracle::excuses(server, peer).await?,
            };
            found.iter().for_each(|report| println!("{report}"));
            return Ok(found);
        }
        if let Some(count) = arguments.histories {
            return histories(settings, count).await;
        }
        if let Some(count) = arguments.undo_histories {
            return undo_histories(settings, arguments.nodes, count).await;
        }
        if let (Some(count), Some(source)) = (arguments.migrations, &arguments.source) {
            return migrations(settings, source.clone(), count).await;
        }
        if let Some(kills) = arguments.chain {
            let found = ilmenite_oracle::chain(ChainSettings {
                server: settings.server,
                store: settings.store,
                source: arguments.source,
                replica: settings.peer,
                seed: settings.seeds[0],
                duration: settings.patience,
                kills,
            })
            .await?;
            return Ok(found);
        }
        if arguments.programs {
            let first = settings.seeds[0];
            return ilmenite_oracle::programs(ilmenite_oracle::ProgramSettings {
                server: settings.server,
                store: settings.store,
                mysqld: settings.peer,
                seeds: first..first.saturating_add(settings.rounds),
                duration: settings.patience,
                reduce: arguments.replay,
            })
            .await;
        }
        if let Some(arguments) = arguments.locking {
            return locking(arguments, settings).await;
        }
        if arguments.syntax {
            return ilmenite_oracle::syntax(seeded_run(settings)).await;
        }
        if arguments.fulltext {
            return ilmenite_oracle::fulltext(seeded_run(settings)).await;
        }
        if arguments.pairs {
            return ilmenite_oracle::pairs(&settings.server, settings.peer.as_deref()).await;
        }
        ilmenite_oracle::run(settings).await
    };
    exit_code_of(run).await
}

async fn exit_code_of(run: impl Future<Output = Result<Vec<String>, String>>) -> ExitCode {
    let found = tokio::select! {
        found = run => found,
        // Dropping the `run` future kills the servers.
        _ = tokio::signal::ctrl_c() => Err("interrupted".to_owned()),
    };
    match found {
        Ok(found) if found.is_empty() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(problem) => {
            eprintln!("{problem}");
            ExitCode::from(2)
        }
    }
}
