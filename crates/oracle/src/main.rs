//! The command line of the oracles.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use ilmenite_oracle::{Family, HistorySettings, HistoryStore, Settings, Theme};

/// Finds wrong answers: random statements, each answered in two ways that must agree.
#[derive(Debug, Parser)]
struct Arguments {
    /// The first seed; by default one from the time of day. Of several, only these are run.
    #[arg(long, value_delimiter = ',')]
    seed: Vec<u64>,
    #[arg(long, default_value_t = 5.0)]
    minutes: f64,
    #[arg(long, value_enum, default_value = "beside-itself")]
    family: Family,
    /// The program of the other server: a mysqld or a mariadbd. By default the one that is installed.
    #[arg(long)]
    peer: Option<PathBuf>,
    /// A further mysqld or mariadbd, asked where the peer answers otherwise than Ilmenite. May be given several times.
    #[arg(long = "arbiter")]
    arbiters: Vec<PathBuf>,
    /// Shows differences also where the other servers do not agree with each other, unless one answers as Ilmenite does.
    #[arg(long)]
    disputed: bool,
    /// Only this seed, with all its statements.
    #[arg(long)]
    replay: bool,
    /// What all rounds beside another server are about; by default each seed has its own.
    #[arg(long, value_enum)]
    theme: Option<Theme>,
    /// Functions and constructs that are not made, such as SOUNDEX, UNION or "mixed types".
    #[arg(long, value_delimiter = ',')]
    without: Vec<String>,
    /// Instead of random statements, each character of Unicode's basic plane in the collations that the other server has too.
    #[arg(long)]
    letters: bool,
    /// Instead of random statements, each function and comparison of each pair of types.
    #[arg(long)]
    pairs: bool,
    /// Instead of random statements, this many histories of schema changes, compared with --peer or else a second Ilmenite.
    #[arg(long, value_name = "COUNT")]
    histories: Option<u64>,
    /// The store for --histories: embedded, process (a new `ilmenite store`), or the tikv:// URL of a test cluster.
    #[arg(long, default_value = "embedded", requires = "histories", value_parser = history_store)]
    store: HistoryStore,
    /// The server under test; by default the `ilmenite` beside this program.
    #[arg(long)]
    server: Option<PathBuf>,
}

fn history_store(text: &str) -> Result<HistoryStore, String> {
    match text {
        "embedded" => Ok(HistoryStore::Embedded),
        "process" => Ok(HistoryStore::Process),
        url if url.starts_with("tikv://") => Ok(HistoryStore::Cluster(url.into())),
        _ => Err("expected embedded, process or a tikv:// URL".into()),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let beside = std::env::current_exe().map(|path| path.with_file_name("ilmenite"));
    let Some(server) = arguments.server.or(beside.ok()).filter(|path| path.is_file()) else {
        eprintln!(
            "there is no server beside this program: build it (`cargo build --release`), or name it with --server"
        );
        return ExitCode::from(2);
    };
    let mut seeds = arguments.seed;
    if seeds.is_empty() {
        seeds.push(ilmenite_base::clock::wall_ms());
    }
    let settings = Settings {
        server,
        family: arguments.family,
        peer: arguments.peer,
        arbiters: arguments.arbiters,
        disputed: arguments.disputed,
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
        if arguments.letters {
            let found = ilmenite_oracle::letters(&settings.server, settings.peer.as_deref()).await?;
            found.iter().for_each(|collation| println!("{collation}"));
            return Ok(found);
        }
        if let Some(count) = arguments.histories {
            let first = settings.seeds[0];
            let found = ilmenite_oracle::histories(HistorySettings {
                server: settings.server,
                store: arguments.store,
                mysqld: settings.peer,
                seeds: first..first.saturating_add(count),
            })
            .await?;
            found.iter().for_each(|report| println!("\n{report}"));
            return Ok(found);
        }
        if arguments.pairs {
            return ilmenite_oracle::pairs(&settings.server, settings.peer.as_deref(), &settings.arbiters)
                .await;
        }
        ilmenite_oracle::run(settings).await
    };
    let found = tokio::select! {
        found = run => found,
        // The servers go with what is dropped here.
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
