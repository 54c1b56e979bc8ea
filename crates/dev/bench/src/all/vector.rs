//! Times a vector index on Fashion-MNIST, with the cheapest settings at which each system reaches the same recall.

use std::io::Read;
use std::path::Path;

use super::testbed::{SectionReport, Testbed};
use crate::data::Table;
use crate::database::{Database, System};
use crate::report::{Better, Samples, thousands};

/// The files of Debian's package `dataset-fashion-mnist`.
const DIRECTORY: &str = "/usr/share/datasets/fashion-mnist";
const DIMENSION: usize = 784;
const NEAREST: usize = 10;
const RECALL: f64 = 0.98;
const LABEL: u8 = 3;

struct Search {
    vector: String,
    nearest: Vec<usize>,
}

/// Reads an IDX file without its header.
fn read(name: &str, header_bytes: usize) -> Result<Vec<u8>, String> {
    let (path, mut bytes) = (Path::new(DIRECTORY).join(format!("{name}-ubyte.gz")), Vec::new());
    std::fs::File::open(&path)
        .and_then(|file| flate2::read::GzDecoder::new(file).read_to_end(&mut bytes))
        .map_err(|e| {
            format!(
                "{}: {e}; install the package dataset-fashion-mnist",
                path.display()
            )
        })?;
    Ok(bytes.split_off(header_bytes.min(bytes.len())))
}

fn text(image: &[u8]) -> String {
    format!("{image:?}").replace(' ', "")
}

fn exact_search(query: &[u8], rows: &[(usize, &[u8])]) -> Search {
    let squared = |image: &[u8]| {
        image
            .iter()
            .zip(query)
            .map(|(a, b)| u32::from(a.abs_diff(*b)).pow(2))
            .sum::<u32>()
    };
    let mut ranked = Vec::from_iter(rows.iter().map(|(id, image)| (squared(image), *id)));
    ranked.sort_unstable();
    Search {
        vector: text(query),
        nearest: ranked.iter().take(NEAREST).map(|(_, id)| *id).collect(),
    }
}

pub(super) async fn measure(testbed: &mut Testbed) -> Result<SectionReport, String> {
    let (images, labels) = (read("train-images-idx3", 16)?, read("train-labels-idx1", 8)?);
    let rows = Vec::from_iter(
        images
            .chunks(DIMENSION)
            .enumerate()
            .take(testbed.scaled(60_000) as usize),
    );
    let labelled = Vec::from_iter(rows.iter().copied().filter(|(id, _)| labels[*id] == LABEL));
    let queries = read("t10k-images-idx3", 16)?;
    let searches = |rows: &[(usize, &[u8])], count| {
        Vec::from_iter(
            queries
                .chunks(DIMENSION)
                .take(testbed.scaled(count) as usize)
                .map(|query| exact_search(query, rows)),
        )
    };
    let kinds = [
        ("Searches", String::new(), searches(&rows, 1000)),
        (
            "Filtered searches",
            format!("WHERE label = {LABEL}"),
            searches(&labelled, 100),
        ),
    ];
    let lines = rows
        .iter()
        .map(|(id, image)| format!("{id}|{}|{}", labels[*id], text(image)));
    let columns = format!("id INT PRIMARY KEY, label INT NOT NULL, v VECTOR({DIMENSION}) NOT NULL");
    let table = Table::generate(&testbed.dir, "images", &columns, lines)?;
    let (mut builds, mut rates, mut recalls) = (Samples::default(), Samples::default(), Samples::default());
    for at in testbed.schedule() {
        let database = &mut testbed.databases[at];
        let build = match database.system {
            System::Postgres => {
                database.run("CREATE EXTENSION IF NOT EXISTS vector").await?;
                database.run("SET hnsw.iterative_scan = strict_order").await?;
                database.run("SET hnsw.max_scan_tuples = 1000000").await?;
                database.run("SET hnsw.scan_mem_multiplier = 4").await?;
                "CREATE INDEX ON images USING hnsw (v vector_l2_ops)"
            }
            _ => "ALTER TABLE images ADD VECTOR INDEX (v)",
        };
        database.load(&table).await?;
        let database = testbed.settled(at).await;
        builds.add("Index build, s", database.name, database.run(build).await?);
        for (kind, filter, searches) in &kinds {
            let database = testbed.settled(at).await;
            let (rate, recall) = at_equal_recall(database, filter, searches).await?;
            rates.add(&format!("{kind} per second"), database.name, rate);
            recalls.add(&format!("{kind}: recall, %"), database.name, 100.0 * recall);
        }
    }
    let tables = [
        builds.by_measure(Some(Better::Lower)),
        rates.by_measure(Some(Better::Higher)),
        recalls.by_measure(None),
    ];
    let text = format!(
        "The table has {} vectors.\n\n{}",
        thousands(rows.len() as u64),
        tables.join("\n")
    );
    Ok(SectionReport { text, headline: None })
}

/// Raises the system's setting until it reaches `RECALL`, and returns the searches per second and the recall.
async fn at_equal_recall(
    database: &mut Database,
    filter: &str,
    searches: &[Search],
) -> Result<(f64, f64), String> {
    let (variable, values) = match database.system {
        System::Postgres => ("hnsw.ef_search", ["20", "30", "40", "60", "100", "200", "1000"]),
        _ => (
            "ilmenite_vector_target_recall",
            ["0.7", "0.8", "0.85", "0.9", "0.95", "0.99", "1"],
        ),
    };
    for value in values {
        database.run(&format!("SET {variable} = {value}")).await?;
        if run(database, filter, searches).await?.1 >= RECALL {
            break;
        }
    }
    run(database, filter, searches).await
}

async fn run(database: &mut Database, filter: &str, searches: &[Search]) -> Result<(f64, f64), String> {
    let (mut seconds, mut found) = (0.0, 0);
    for Search { vector, nearest } in searches {
        let distance = match database.system {
            System::Postgres => format!("v <-> '{vector}'"),
            _ => format!("VEC_L2_DISTANCE(v, '{vector}')"),
        };
        let answer = database
            .query(&format!(
                "SELECT id FROM images {filter} ORDER BY {distance} LIMIT {NEAREST}"
            ))
            .await?;
        let ids = answer
            .rows
            .iter()
            .filter_map(|row| row.first()?.as_ref()?.parse().ok());
        found += ids.filter(|id| nearest.contains(id)).count();
        seconds += answer.seconds;
    }
    Ok((
        searches.len() as f64 / seconds,
        found as f64 / (NEAREST * searches.len()) as f64,
    ))
}
