//! Tests `ilmenite check` on data in TiDB's format. The check must find every inconsistency without false
//! positives, report the tables that it cannot check, and write nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_store::{Check, CommitOptions, KeyRange, ScanOptions, StoreRef, Transaction, TxnMode, rows};
use ilmenite_tikv::{TikvOptions, TikvStore};
use serde_json::{Value, json};

use crate::support::cluster::StoreProcess;
use crate::support::tidb::{self, Cell, Handle, Index, Pairs};
use crate::support::{binary, output, within};

const ROWS: i64 = 60;
/// The rows whose index entries are corrupted: a row with a missing entry, a row whose entry has the wrong
/// values, and a nonexistent row with a dangling entry.
const WITHOUT: i64 = 7;
const WITH_ANOTHER: i64 = 12;
const NOT_THERE: i64 = 9001;

/// A test table: its TiDB definition, its physical ids, and functions that generate each row's values and
/// handle.
struct Table {
    json: Value,
    /// The table id, or the partition ids if the table is partitioned.
    parts: Vec<i64>,
    indexes: Vec<Index>,
    cells: fn(i64) -> Vec<(u8, Cell)>,
    handle: fn(i64) -> Handle,
}

fn text(number: i64, what: &str) -> &'static str {
    // Some values have trailing spaces, which index keys omit.
    let blanks = " ".repeat(number as usize % 3);
    Box::leak(format!("{number:03} {what}{blanks}").into_boxed_str())
}

fn nullable(number: i64) -> Cell {
    match number % 10 {
        0 => Cell::Null,
        _ => Cell::Int(number * 300 - 5000),
    }
}

fn index(id: i64, name: &'static str, unique: bool, columns: &'static [(u8, Option<usize>)]) -> Index {
    Index {
        id,
        name,
        unique,
        columns,
        global: None,
    }
}

fn tables() -> Vec<Table> {
    let int = |id, name| tidb::column(id, name, 3, 0, 11, "binary");
    let key = |id, name, kind| tidb::column(id, name, kind, 4099, 20, "binary");
    let string = |id, name, collate| tidb::column(id, name, 15, 0, 20, collate);

    let columns = [
        key(1, "id", 8),
        int(2, "n"),
        string(3, "v", "utf8mb4_bin"),
        string(4, "g", "utf8mb4_general_ci"),
        tidb::column(5, "long", 251, 0, 4_294_967_295, "utf8mb4_bin"),
    ];
    let indexes = vec![
        index(1, "i_n", false, &[(2, None)]),
        index(2, "u_n", true, &[(2, None)]),
        index(3, "i_v", false, &[(3, None)]),
        index(4, "i_prefix", false, &[(3, Some(3))]),
        index(5, "u_g", true, &[(4, None)]),
        index(6, "i_gn", false, &[(4, None), (2, None)]),
    ];
    let notes = Table {
        json: tidb::table(100, "Notes", &columns, &indexes),
        parts: vec![100],
        indexes,
        cells: |i| {
            let (v, g) = (Cell::Text(text(i, "Text")), Cell::Folded(text(i, "Name")));
            vec![(2, nullable(i)), (3, v), (4, g), (5, Cell::Text("much"))]
        },
        handle: Handle::Int,
    };

    let columns = [key(1, "a", 3), key(2, "b", 3), int(3, "c")];
    let primary = index(1, "PRIMARY", true, &[(1, None), (2, None)]);
    let indexes = vec![
        index(2, "i_c", false, &[(3, None)]),
        index(3, "u_c", true, &[(3, None)]),
    ];
    let all: Vec<Index> = std::iter::once(primary).chain(indexes.clone()).collect();
    let mut json = tidb::table(110, "pairs", &columns, &all);
    json["pk_is_handle"] = false.into();
    json["is_common_handle"] = true.into();
    json["common_handle_version"] = 1.into();
    let pairs = Table {
        json,
        parts: vec![110],
        indexes,
        cells: |i| vec![(3, nullable(i))],
        handle: |i| Handle::of_key(&[Cell::Int(i), Cell::Int(-i)]),
    };

    let columns = [key(1, "id", 3), int(2, "c")];
    let indexes = vec![
        index(1, "PRIMARY", true, &[(1, None)]),
        index(2, "i_c", false, &[(2, None)]),
    ];
    let mut json = tidb::table(120, "log", &columns, &indexes);
    json["pk_is_handle"] = false.into();
    let log = Table {
        json,
        parts: vec![120],
        indexes,
        cells: |i| vec![(1, Cell::Int(i + 100_000)), (2, nullable(i))],
        handle: Handle::Int,
    };

    let columns = [key(1, "id", 8), int(2, "n")];
    let over_all = Index {
        global: Some(130),
        ..index(2, "g_n", false, &[(2, None)])
    };
    let indexes = vec![index(1, "i_n", false, &[(2, None)]), over_all];
    let mut json = tidb::table(130, "parted", &columns, &indexes);
    let part =
        |id: i64| json!({"id": id, "name": tidb::name(&format!("p{id}")), "less_than": null, "comment": ""});
    json["partition"] = json!({"type": 2, "expr": "`id`", "columns": null, "enable": true, "num": 2,
        "definitions": [part(131), part(132)]});
    let parted = Table {
        json,
        parts: vec![131, 132],
        indexes,
        cells: |i| vec![(2, nullable(i))],
        handle: Handle::Int,
    };
    vec![notes, pairs, log, parted]
}

fn data(tables: &[Table]) -> Pairs {
    let mut pairs = Pairs::new();
    for table in tables {
        for &part in &table.parts {
            for i in 1..=ROWS {
                let (cells, handle) = ((table.cells)(i), (table.handle)(i));
                pairs.insert(tidb::record_key(part, &handle), tidb::row(&cells));
                let entries = table
                    .indexes
                    .iter()
                    .map(|index| tidb::entry(part, index, &cells, &handle));
                pairs.extend(entries);
            }
        }
    }
    pairs
}

/// Introduces three inconsistencies into every index of every partition. Returns the expected findings as
/// (table, partition, index, handle).
fn tamper(tables: &[Table], pairs: &mut Pairs) -> BTreeSet<[String; 4]> {
    let mut planted = BTreeSet::new();
    for table in tables {
        for (&part, index) in table
            .parts
            .iter()
            .flat_map(|part| table.indexes.iter().map(move |i| (part, i)))
        {
            let entry = |i, of| tidb::entry(part, index, &(table.cells)(of), &(table.handle)(i));
            pairs.remove(&entry(WITHOUT, WITHOUT).0).unwrap();
            pairs.remove(&entry(WITH_ANOTHER, WITH_ANOTHER).0).unwrap();
            pairs.extend([entry(WITH_ANOTHER, 777), entry(NOT_THERE, NOT_THERE)]);
            for i in [WITHOUT, WITH_ANOTHER, NOT_THERE] {
                let partition = match table.parts.len() > 1 && index.global.is_none() {
                    true => format!("p{part}"),
                    false => String::new(),
                };
                let name = format!("shop.{}", table.json["name"]["O"].as_str().unwrap());
                planted.insert([name, partition, index.name.into(), (table.handle)(i).shown()]);
            }
        }
    }
    planted
}

async fn write(store: &StoreRef, pairs: Pairs) {
    let pairs: Vec<_> = pairs.into_iter().collect();
    for some in pairs.chunks(500) {
        let mut txn = Transaction::begin(store, TxnMode::Optimistic).await.unwrap();
        for (key, value) in some {
            txn.put(key.clone(), value.clone(), Check::None).unwrap();
        }
        txn.commit(CommitOptions::default()).await.unwrap();
    }
}

async fn everything(store: &StoreRef) -> Vec<(Bytes, Bytes)> {
    let ts = store.timestamp().await.unwrap();
    let whole = KeyRange::new(Bytes::new(), Bytes::new());
    rows::pairs_at(store, whole, ts, ScanOptions::default())
        .await
        .unwrap()
}

/// Runs `ilmenite check` and returns its exit code and JSON report.
async fn check(url: &str, args: &[&str]) -> (i32, Value) {
    let mut command = binary();
    command
        .args(["check", "--store", url, "--format", "json"])
        .args(args);
    let (code, text) = output(command, 60).await;
    let report = text.lines().find(|line| line.starts_with('{'));
    let report = report.map_or(Value::Null, |line| serde_json::from_str(line).unwrap());
    println!("{code:?}: {text}");
    (code.expect("an exit code"), report)
}

fn found(report: &Value) -> BTreeSet<[String; 4]> {
    let mut found = BTreeSet::new();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    for table in report["tables"].as_array().unwrap() {
        for index in table["indexes"].as_array().unwrap() {
            for difference in index["differences"].as_array().unwrap() {
                let place = [
                    &table["table"],
                    &index["partition"],
                    &index["index"],
                    &difference["handle"],
                ];
                found.insert(place.map(text));
            }
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn check_finds_every_inconsistency_in_tidb_data_and_writes_nothing() {
    within(600, "the check", async {
        let process = StoreProcess::start(&[]).await;
        let url = process.url();
        let (code, _) = check(&url, &[]).await;
        assert_eq!(code, 2, "no schemas");

        let connected = TikvStore::connect(&url, TikvOptions::default()).await.unwrap();
        let store: StoreRef = Arc::new(connected);
        let tables = tables();
        let mut schemas: Vec<Value> = tables.iter().map(|table| table.json.clone()).collect();
        let vector = tidb::column(1, "v", 225, 0, -1, "binary");
        schemas.push(tidb::table(140, "vectors", &[vector], &[]));
        write(&store, tidb::schemas(&schemas)).await;
        let mut pairs = data(&tables);
        write(&store, pairs.clone()).await;
        let before = everything(&store).await;

        let names = ["shop.notes", "shop.pairs", "shop.log", "shop.PARTED"];
        let named: Vec<&str> = names.iter().flat_map(|name| ["--table", name]).collect();
        let (code, report) = check(&url, &named).await;
        assert_eq!((code, found(&report)), (0, BTreeSet::new()));
        let (code, report) = check(&url, &[]).await;
        assert_eq!((code, &report["not_checked"]), (2, &json!(1)));
        assert!(report.to_string().contains("unknown column type 225"), "{report}");
        let (code, _) = check(&url, &["--table", "shop.nothing"]).await;
        assert_eq!(code, 2);
        assert_eq!(everything(&store).await, before);

        let clean: BTreeSet<Vec<u8>> = pairs.keys().cloned().collect();
        let planted = tamper(&tables, &mut pairs);
        assert!(planted.len() >= 30);
        let mut txn = Transaction::begin(&store, TxnMode::Optimistic).await.unwrap();
        for gone in clean.into_iter().filter(|key| !pairs.contains_key(key)) {
            txn.delete(gone, Check::None).unwrap();
        }
        txn.commit(CommitOptions::default()).await.unwrap();
        write(&store, pairs).await;
        let (code, report) = check(&url, &["--threads", "2"]).await;
        assert_eq!(code, 1);
        assert_eq!(found(&report), planted);

        // An Ilmenite server must refuse to start on a TiDB cluster.
        let before = everything(&store).await;
        let mut server = binary();
        server.args(["server", "--store", &url, "--port", "0", "--status-port", "0"]);
        let (code, text) = output(server, 60).await;
        assert_eq!(code, Some(1), "{text}");
        assert!(
            text.contains("belongs to a TiDB") && text.contains("ilmenite check"),
            "{text}"
        );
        assert_eq!(everything(&store).await, before);
        store.close().await.unwrap();
    })
    .await;
}
