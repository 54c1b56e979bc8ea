//! `bench all`: runs the sections of the benchmarks page, each of which is a submodule.
//!
//! A section gets new servers, and its results are printed and recorded as soon as it ends. If it fails, the
//! other sections still run.

mod aged;
mod applications;
mod compare;
mod everyday;
mod fulltext;
mod import;
mod limit;
mod orders;
mod schema_changes;
mod sysbench;
mod testbed;
mod tpch;
mod under_load;
mod vector;

use std::path::PathBuf;
use std::time::Instant;

use clap::{Args, ValueEnum};

use crate::database::ilmenite::{self, Engine};
use crate::database::{CACHE_BYTES, SORT_BYTES, System, duckdb, innodb, postgres};
use crate::options::CommonArgs;
use crate::process::{self, say};
use crate::{pages, report};
use everyday::Key;
use testbed::{SectionReport, Testbed};

#[derive(Debug, Args)]
pub(crate) struct AllArgs {
    #[command(flatten)]
    common: CommonArgs,

    /// Sections to run [default: all]
    #[arg(long, value_delimiter = ',')]
    sections: Vec<Section>,

    /// Systems to measure [default: all]
    #[arg(long, value_delimiter = ',', conflicts_with = "record")]
    systems: Vec<System>,

    /// Also measure this Ilmenite binary, in alternation with --binary
    #[arg(long, value_name = "PATH", conflicts_with = "record")]
    baseline: Option<PathBuf>,

    /// Ilmenite's store
    #[arg(long, default_value = "embedded", conflicts_with = "record")]
    engine: Engine,

    /// Give Ilmenite this memory limit, such as 512MiB, instead of a fixed cache
    #[arg(long, value_name = "SIZE", conflicts_with = "record")]
    memory_limit: Option<String>,

    /// Number of times that each measurement is made
    #[arg(long, default_value_t = 3, default_value_if("smoke", "true", "1"))]
    #[arg(value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,

    /// Size of all data, as a percentage of the published sizes
    #[arg(long, default_value_t = 100, default_value_if("smoke", "true", "1"))]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    size_percent: u16,

    #[command(flatten)]
    applications: applications::ApplicationArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Section {
    Index,
    Modify,
    Orders,
    UuidOrders,
    Fulltext,
    Vector,
    UnderLoad,
    Everyday,
    EverydaySmall,
    EverydayUuid,
    EverydayBinlog,
    EverydayStore,
    Sysbench,
    Applications,
    Tpch,
    Import,
    Aged,
}

impl Section {
    fn name(self) -> String {
        let value = self.to_possible_value().expect("no section is hidden");
        value.get_name().into()
    }

    fn includes(self, system: System) -> bool {
        match system {
            System::Ilmenite => true,
            _ if matches!(self, Section::Orders | Section::UuidOrders | Section::Vector) => {
                system == System::Postgres
            }
            System::Mysql => true,
            System::Mariadb => !matches!(self, Section::Aged | Section::Applications),
            System::Postgres => matches!(
                self,
                Section::Index | Section::Modify | Section::Tpch | Section::Import
            ),
            System::Duckdb => self == Section::Tpch,
        }
    }

    async fn measure(self, args: &AllArgs, testbed: &mut Testbed) -> Result<SectionReport, String> {
        let everyday = |key, published_rows| everyday::Variant {
            key,
            published_rows,
            has_short_statements: self == Section::Everyday,
        };
        match self {
            Section::Everyday => everyday::measure(testbed, everyday(Key::Integer, 400_000)).await,
            Section::EverydaySmall => everyday::measure(testbed, everyday(Key::Integer, 20_000)).await,
            Section::EverydayUuid => everyday::measure(testbed, everyday(Key::Uuid, 200_000)).await,
            Section::EverydayBinlog | Section::EverydayStore => {
                everyday::measure(testbed, everyday(Key::Integer, 200_000)).await
            }
            Section::Index => schema_changes::add_index(testbed).await,
            Section::Modify => schema_changes::modify_column(testbed).await,
            Section::Orders => orders::measure(testbed, orders::Origin::Import).await,
            Section::UuidOrders => orders::measure(testbed, orders::Origin::Dml).await,
            Section::Fulltext => fulltext::measure(testbed).await,
            Section::Vector => vector::measure(testbed).await,
            Section::UnderLoad => under_load::measure(testbed).await,
            Section::Sysbench => sysbench::measure(testbed).await,
            Section::Applications => applications::measure(testbed, &args.applications).await,
            Section::Tpch => tpch::measure(testbed).await,
            Section::Import => import::measure(testbed).await,
            Section::Aged => aged::measure(testbed).await,
        }
    }
}

fn selected_or_all<T: ValueEnum>(selected: &[T]) -> &[T] {
    match selected.is_empty() {
        true => T::value_variants(),
        false => selected,
    }
}

pub(crate) async fn run(args: &AllArgs) -> Result<(), String> {
    let (sections, provenance) = (selected_or_all(&args.sections), args.common.provenance()?);
    if let Some(checkout) = &args.common.record {
        sections
            .iter()
            .try_for_each(|s| pages::check(checkout, &s.name()))?;
    }
    let mut interrupted = std::pin::pin!(process::interrupted());
    let mut failed = Vec::new();
    for &section in sections {
        let (name, began) = (section.name(), Instant::now());
        let base = process::scratch_dir(args.common.dir.as_deref())?;
        let mut testbed = Testbed {
            dir: base.path().into(),
            databases: Vec::new(),
            rounds: args.rounds.into(),
            size_percent: args.size_percent.into(),
            is_smoke: args.common.smoke,
        };
        let completed = tokio::select! {
            result = run_section(args, section, &mut testbed, &provenance) => Ok(result),
            why = &mut interrupted => Err(why),
        };
        for database in testbed.databases {
            database.stop().await;
        }
        match completed? {
            Ok(()) => say(&format!("section {name} took {} s", began.elapsed().as_secs())),
            Err(error) => {
                say(&format!("section {name} failed: {error}"));
                failed.push(name);
            }
        }
    }
    match failed.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "some sections failed; repeat them with --sections {}",
            failed.join(",")
        )),
    }
}

async fn run_section(
    args: &AllArgs,
    section: Section,
    testbed: &mut Testbed,
    provenance: &str,
) -> Result<(), String> {
    start_systems(args, section, testbed).await?;
    let mut versions = String::new();
    for database in &mut testbed.databases {
        if database.system != System::Ilmenite {
            versions += &format!("{}. ", database.version().await?);
        }
    }
    let (name, report) = (section.name(), section.measure(args, testbed).await?);
    let text = format!(
        "{}\n{provenance}\n{versions}Rounds: {}.",
        report.text, testbed.rounds
    );
    report::print(&format!("## {name}\n\n{text}\n"))?;
    if let Some(checkout) = &args.common.record {
        pages::write_section(checkout, &name, &text)?;
        if let Some(cells) = &report.headline {
            pages::write_headline(checkout, &name, cells)?;
        }
    }
    Ok(())
}

async fn start_systems(args: &AllArgs, section: Section, testbed: &mut Testbed) -> Result<(), String> {
    let dir = &testbed.dir;
    let logs = section == Section::EverydayBinlog;
    let engine = match section {
        Section::EverydayStore => Engine::Store,
        _ => args.engine,
    };
    let start_ilmenite = async |binary: PathBuf| {
        let memory = match &args.memory_limit {
            Some(limit) => format!("--memory-limit={limit}"),
            None => format!("--cache-bytes={CACHE_BYTES}"),
        };
        let flags = logs.then_some("--log-bin");
        let mut server = ilmenite::start(dir, &binary, engine, &memory, flags.as_slice()).await?;
        let budget = format!("SET GLOBAL ilmenite_ddl_memory_budget = {SORT_BYTES}");
        server.run(&budget).await.map(|_| server)
    };
    for &system in selected_or_all(&args.systems) {
        testbed.databases.push(match system {
            _ if !section.includes(system) => continue,
            System::Ilmenite => start_ilmenite(args.common.binary()?).await?,
            System::Mysql => innodb::start_mysql(dir, logs).await?,
            System::Mariadb => innodb::start_mariadb(dir, logs).await?,
            System::Postgres => postgres::start(dir).await?,
            System::Duckdb => duckdb::start(dir).await?,
        });
    }
    if let Some(binary) = &args.baseline {
        let mut server = start_ilmenite(binary.clone()).await?;
        server.name = "Baseline";
        testbed.databases.push(server);
    }
    match testbed.databases.is_empty() {
        true => Err("it measures none of the systems in --systems".into()),
        false => Ok(()),
    }
}
