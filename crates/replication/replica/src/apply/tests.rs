//! Tests the applier's two modes on random histories of one table.

use std::collections::BTreeMap;
use std::sync::Arc;

use ilmenite_alter::{CreateTable, DdlStatement, IndexPart, IndexSpec, JobRequest, JobSettings};
use ilmenite_binlog::{
    EventBody, EventParser, EventWriter, RowEncoder, RowsEvent, RowsKind, TableColumn, split_events,
};
use ilmenite_catalog::{ColumnInfo, Name, TableInfo, TableRef};
use ilmenite_codec::record_prefix;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_error::Result;
use ilmenite_infoschema::SystemTables;
use ilmenite_session::{NodeServices, NodeServicesConfig};
use ilmenite_store::{KeyRange, Transaction, TxnMode};
use ilmenite_testkit::by_tier;
use ilmenite_types::{Datum, FieldType, TypeCode};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use super::Applier;
use super::search::RowScan;
use super::target::TargetTable;
use crate::ApplyMode;
use crate::state::StateWrite;

/// The number of different values in each column. It is small so that rows often take over each other's keys.
const VALUES: u64 = 8;

/// The values of the primary key `id` and of the unique column `u`.
type TestRow = [i64; 2];
/// The row before and after a change.
type Change = [Option<TestRow>; 2];

async fn create_table(engine: &NodeServices, name: &str, clustered: bool) -> TableRef {
    let key = |column: &str| IndexSpec {
        name: None,
        columns: vec![IndexPart {
            column: Name::new(column),
            column_id: None,
            length: None,
            expression: None,
            descending: false,
        }],
        unique: true,
        primary: column == "id",
        invisible: false,
        comment: String::new(),
        if_not_exists: false,
        condition: None,
        global: false,
        implicit: false,
        fulltext: None,
        spatial: false,
        vector: None,
        using_btree: false,
    };
    let column = |name| ColumnInfo::new(name, FieldType::new(TypeCode::LongLong));
    let create = CreateTable {
        schema: Name::new("test"),
        table: TableInfo {
            name: Name::new(name),
            columns: vec![column("id"), column("u")],
            ..TableInfo::default()
        },
        indexes: vec![key("id"), key("u")],
        foreign_keys: Vec::new(),
        clustered: Some(clustered),
        if_not_exists: false,
    };
    let request = JobRequest {
        statement: DdlStatement::CreateTable(Box::new(create)),
        query: String::new(),
        settings: JobSettings::default(),
    };
    engine.ddl.run(request, &CancellationToken::new()).await.unwrap();
    engine.catalog.view().table("test", name).unwrap().clone()
}

/// Applies the changes as one batch, with one row event for each.
async fn apply(applier: &mut Applier, table: &TableInfo, changes: &[Change], mode: ApplyMode) -> Result<()> {
    apply_with_extra_column(applier, table, changes, mode, None).await
}

/// Works like `apply`, for a source that also logs the column `extra` after the table's own.
async fn apply_with_extra_column(
    applier: &mut Applier,
    table: &TableInfo,
    changes: &[Change],
    mode: ApplyMode,
    extra: Option<&str>,
) -> Result<()> {
    let names = table.columns.iter().map(|column| column.name.original.as_str());
    let columns = names.chain(extra).map(|name| TableColumn {
        name,
        field_type: &table.columns[0].field_type,
        visible: true,
    });
    let columns: Vec<_> = columns.collect();
    let encoder = RowEncoder::new(1, "test", &table.name.original, &columns, &[(0, 0)]).unwrap();
    let mut log = Vec::new();
    let mut writer = EventWriter::new(&mut log, 1, 0, 4);
    writer.table_map(&encoder);
    for change in changes {
        let mut images = Vec::new();
        for row in change.iter().flatten() {
            let values = [row[0], row[1], 99].map(Datum::Int);
            encoder.encode_row(&values[..columns.len()], &mut images).unwrap();
        }
        let kind = match change {
            [None, _] => RowsKind::Insert,
            [_, None] => RowsKind::Delete,
            _ => RowsKind::Update,
        };
        writer.rows(&encoder, kind, RowsEvent::NO_FOREIGN_KEY_CHECKS, &images);
    }
    applier.begin().await?;
    let (mut parser, mut map) = (EventParser::new(true), None);
    for event in split_events(log.into()) {
        match parser.parse(event.unwrap()).unwrap().body {
            EventBody::TableMap(found) => map = Some(Arc::new(found)),
            EventBody::Rows(rows) => applier.apply(map.as_ref().unwrap(), &rows, mode).await?,
            other => panic!("{other:?}"),
        }
    }
    let state = StateWrite {
        conditions: Vec::new(),
        writes: Vec::new(),
    };
    applier.commit(state).await.map(drop)
}

async fn stored_rows(engine: &NodeServices, table: &TableRef) -> BTreeMap<i64, i64> {
    let txn = Transaction::begin(&engine.store, TxnMode::Optimistic)
        .await
        .unwrap();
    let target = TargetTable::new("test", table).unwrap();
    let mut scan = RowScan::new(&txn, &target, None, KeyRange::prefix(&record_prefix(table.id))).unwrap();
    let mut found = BTreeMap::new();
    while let Some(rows) = scan.next_rows(&txn).await.unwrap() {
        for row in rows {
            let [Datum::Int(id), Datum::Int(u)] = row.datums[..] else {
                panic!("{:?}", row.datums);
            };
            assert_eq!(found.insert(id, u), None);
        }
    }
    found
}

/// Makes random valid changes to `rows` and returns them. Also returns the inserts of a copy that read each
/// key at a random moment in between.
fn history(rng: &mut StdRng, rows: &mut BTreeMap<i64, i64>) -> (Vec<Change>, Vec<Change>) {
    const STEPS: u64 = 40;
    let copy_times: Vec<u64> = (0..VALUES).map(|_| rng.random_range(0..STEPS)).collect();
    let (mut changes, mut copy) = (Vec::new(), Vec::new());
    for step in 0..STEPS {
        let copied = rows.iter().filter(|(id, _)| copy_times[**id as usize] == step);
        copy.extend(copied.map(|(id, u)| [None, Some([*id, *u])]));
        let [old_id, id, u] = [(); 3].map(|()| rng.random_range(0..VALUES) as i64);
        let old = rows.remove(&old_id).map(|u| [old_id, u]);
        let is_free = !rows.contains_key(&id) && !rows.values().any(|taken| *taken == u);
        let new = is_free.then_some([id, u]);
        rows.extend(new.map(|[id, u]| (id, u)));
        if old.is_some() || new.is_some() {
            changes.push([old, new]);
        }
    }
    (changes, copy)
}

async fn open_node(dir: &std::path::Path) -> Arc<NodeServices> {
    let options = EmbeddedOptions {
        sync: false,
        ..EmbeddedOptions::default()
    };
    let store = Arc::new(EmbeddedStore::open(dir.join("data"), options).unwrap());
    let config = NodeServicesConfig::new(store, dir.join("scratch"));
    NodeServices::open(config, &SystemTables).await.unwrap()
}

#[tokio::test]
async fn hidden_index_columns_of_the_source_are_skipped_and_other_extra_columns_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_node(dir.path()).await;
    let mut applier = Applier::new(engine.clone(), false);
    let table = create_table(&engine, "t", true).await;
    for (id, extra) in [(1, "!hidden!by_sum!0!0"), (2, "DB_ROW_HASH_1")] {
        let changes = [[None, Some([id, 0])], [Some([id, 0]), Some([id, id])]];
        let applied = apply_with_extra_column(&mut applier, &table, &changes, ApplyMode::Strict, Some(extra));
        applied.await.unwrap();
    }
    let changes = [[None, Some([3, 3])]];
    let refused = apply_with_extra_column(&mut applier, &table, &changes, ApplyMode::Strict, Some("added"));
    assert_eq!(refused.await.unwrap_err().code, 1677);
    applier.rollback().await;
    assert_eq!(
        stored_rows(&engine, &table).await,
        BTreeMap::from([(1, 1), (2, 2)])
    );
    engine.shutdown().await;
}

#[tokio::test]
async fn idempotent_replay_over_a_fuzzy_copy_reaches_the_state_that_strict_mode_continues() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open_node(dir.path()).await;
    let mut applier = Applier::new(engine.clone(), false);
    let mut rng = StdRng::seed_from_u64(58);
    for (name, clustered) in [("clustered", true), ("nonclustered", false)] {
        let table = create_table(&engine, name, clustered).await;
        let mut rows = BTreeMap::new();
        for _ in 0..by_tier(20, 500) {
            let emptied: Vec<Change> = rows.iter().map(|(id, u)| [Some([*id, *u]), None]).collect();
            apply(&mut applier, &table, &emptied, ApplyMode::Strict)
                .await
                .unwrap();
            let (changes, copy) = history(&mut rng, &mut rows);
            apply(&mut applier, &table, &copy, ApplyMode::Idempotent)
                .await
                .unwrap();
            apply(&mut applier, &table, &changes, ApplyMode::Idempotent)
                .await
                .unwrap();
            assert_eq!(stored_rows(&engine, &table).await, rows);

            // A batch whose last row does not match leaves nothing behind.
            let before = rows.clone();
            let (mut changes, _) = history(&mut rng, &mut rows);
            changes.push([Some([-1, -1]), None]);
            let failed = apply(&mut applier, &table, &changes, ApplyMode::Strict).await;
            assert_eq!(failed.unwrap_err().code, 1032);
            assert_eq!(stored_rows(&engine, &table).await, before);
            changes.pop();
            apply(&mut applier, &table, &changes, ApplyMode::Strict)
                .await
                .unwrap();
            assert_eq!(stored_rows(&engine, &table).await, rows);
        }
    }
    engine.shutdown().await;
}
