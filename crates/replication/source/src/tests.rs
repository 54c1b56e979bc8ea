//! Tests the stored log through its writer and its readers, without a producer.

use std::sync::Arc;

use ilmenite_binlog::{
    Event, EventBody, EventParser, Gtid, GtidSet, Row, RowDecoder, RowsEvent, RowsKind, ServerUuid,
};
use ilmenite_catalog::{
    BINARY_LOG_HOLD, Catalog, CatalogConfig, ColumnInfo, IndexColumn, Name, SchemaState, TableInfo,
    pending_deletion,
};
use ilmenite_codec::key::record_prefix;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_store::{KeyRange, SpillDir, StoreRef, Timestamp};
use ilmenite_types::{Datum, FieldType, TypeCode};
use tempfile::TempDir;

use crate::layout::{BINARY_LOG_TABLE_ID, EventStamp, first_keys};
use crate::schema_change::LogAction;
use crate::tables::LoggedTable;
use crate::transaction::TransactionBuilder;
use crate::writer::LogWriter;
use crate::{BinaryLog, LogReader, lifecycle, retention};

struct Fixture {
    catalog: Arc<Catalog>,
    spill_dir: Arc<SpillDir>,
    _dir: TempDir,
}

impl Fixture {
    async fn new() -> Fixture {
        let dir = ilmenite_testkit::data_directory();
        let options = EmbeddedOptions {
            partition: ilmenite_codec::key::partition_prefix_len,
            ..EmbeddedOptions::default()
        };
        let store: StoreRef = Arc::new(EmbeddedStore::open(dir.path().join("data"), options).unwrap());
        let config = CatalogConfig {
            alone: true,
            ..CatalogConfig::new(store)
        };
        let catalog = Catalog::open(config).await.unwrap();
        lifecycle::enable(&catalog, Some(7)).await.unwrap();
        Fixture {
            catalog,
            spill_dir: SpillDir::new(dir.path().into(), None, None),
            _dir: dir,
        }
    }

    fn log(&self) -> BinaryLog {
        BinaryLog::of(&self.catalog).unwrap()
    }

    fn uuid(&self) -> ServerUuid {
        self.log().info().server_uuid.parse().unwrap()
    }

    async fn writer(&self) -> LogWriter {
        let term = self.catalog.owner_term().unwrap();
        let mut writer = LogWriter::open(&self.catalog, &term).await.unwrap();
        writer.delete_orphan_chunks().await.unwrap();
        writer
    }

    async fn stamp(&self) -> EventStamp {
        EventStamp {
            server_id: 7,
            commit_ts: self.catalog.store().ingest_timestamp().await.unwrap(),
        }
    }

    /// Appends a statement without completing its commit.
    async fn append(&self, writer: &mut LogWriter, sql: &str) -> EventStamp {
        let statement = LogAction::Statement {
            database: "test".into(),
            uses_database: true,
            sql: sql.into(),
            status: Box::new(ilmenite_binlog::QueryStatus::utf8mb4(0)),
        };
        let (stamp, mut builder) = (self.stamp().await, TransactionBuilder::new(&self.spill_dir));
        let appended = statement.append(self.catalog.store(), stamp, &mut builder, writer);
        appended.await.unwrap();
        stamp
    }

    async fn commit(&self, writer: &mut LogWriter, sql: &str) -> EventStamp {
        let stamp = self.append(writer, sql).await;
        writer.advance(stamp.commit_ts);
        stamp
    }

    /// Makes the stored log cover every timestamp of the test, so that no call waits for a producer.
    async fn finish(&self, writer: &mut LogWriter) {
        writer.advance(Timestamp::MAX.prev());
        writer.flush().await.unwrap();
    }

    async fn stored_rows(&self) -> usize {
        let range = KeyRange::prefix(&record_prefix(BINARY_LOG_TABLE_ID));
        let keys = first_keys(self.catalog.store(), range, usize::MAX).await;
        keys.unwrap().len()
    }
}

async fn events(mut reader: LogReader) -> Vec<Event> {
    let (mut parser, mut events) = (EventParser::new(true), Vec::new());
    while let Some(event) = reader.next().await.unwrap() {
        events.push(parser.parse(event.bytes).unwrap());
    }
    events
}

async fn statements(reader: ilmenite_error::Result<LogReader>) -> Vec<String> {
    let events = events(reader.unwrap()).await.into_iter();
    let texts = events.filter_map(|event| match event.body {
        EventBody::Query(query) => Some(String::from_utf8(query.text.to_vec()).unwrap()),
        _ => None,
    });
    texts.collect()
}

fn refusal(reader: ilmenite_error::Result<LogReader>) -> String {
    let error = reader.err().expect("the reader is refused");
    assert_eq!(error.code, 1236, "{error}");
    error.message
}

#[tokio::test]
async fn every_timestamp_has_an_exact_point_across_files() {
    let fixture = Fixture::new().await;
    let (log, mut writer, mut stamps) = (fixture.log(), fixture.writer().await, Vec::new());
    let texts: Vec<String> = (0..7).map(|n| n.to_string().repeat(n * 70_000 + 1)).collect();
    for (n, text) in texts.iter().enumerate() {
        stamps.push(fixture.commit(&mut writer, text).await);
        if n % 3 == 1 {
            writer.rotate(stamps[n]).unwrap();
        }
        if n % 2 == 1 {
            writer.flush().await.unwrap();
        }
    }
    fixture.finish(&mut writer).await;
    for (n, stamp) in stamps.iter().enumerate() {
        for (ts, count) in [(stamp.commit_ts.prev(), n), (stamp.commit_ts, n + 1)] {
            let point = log.point_at(ts).await.unwrap();
            assert_eq!(point.executed, GtidSet::first(fixture.uuid(), count as u64));
            assert!(
                statements(log.read_from_position(&point.file, point.offset).await).await == texts[count..]
            );
            assert!(statements(log.read_from_gtids(&point.executed).await).await == texts[count..]);
        }
    }
    let mut holes = GtidSet::first(fixture.uuid(), 3);
    holes.insert_range(fixture.uuid(), Default::default(), 5..8);
    holes.insert(Gtid::new(ServerUuid([1; 16]), 4));
    assert!(statements(log.read_from_gtids(&holes).await).await == texts[3..4]);
    let first = &log.files().await.unwrap()[0];
    assert!(statements(log.read_from_position(&first.name, first.size).await).await == texts[2..]);

    refusal(log.read_from_gtids(&GtidSet::first(fixture.uuid(), 8)).await);
    for offset in [0, 5, first.size - 1, first.size + 1] {
        refusal(log.read_from_position(&first.name, offset).await);
    }
}

#[tokio::test]
async fn unfinished_transaction_is_invisible_and_its_writer_is_fenced() {
    let fixture = Fixture::new().await;
    let (log, mut failed) = (fixture.log(), fixture.writer().await);
    fixture.commit(&mut failed, "first").await;
    let rows = fixture.stored_rows().await;
    fixture.append(&mut failed, &"x".repeat(5 << 20)).await;
    assert!(fixture.stored_rows().await > rows + 8);
    assert_eq!(statements(log.read_from_position("", 4).await).await, ["first"]);

    let mut writer = fixture.writer().await;
    assert!(failed.flush().await.is_err());
    let large = "y".repeat(3 << 20);
    fixture.commit(&mut writer, "second").await;
    fixture.commit(&mut writer, &large).await;
    fixture.finish(&mut writer).await;
    assert!(statements(log.read_from_position("", 4).await).await == ["first", "second", large.as_str()]);
    assert_eq!(
        log.end().await.unwrap().executed,
        GtidSet::first(fixture.uuid(), 3)
    );
}

#[tokio::test]
async fn readers_never_skip_what_was_purged_reset_or_not_logged() {
    let fixture = Fixture::new().await;
    let (log, mut writer, uuid) = (fixture.log(), fixture.writer().await, fixture.uuid());
    let mut stamps = Vec::new();
    for text in ["a", "b"] {
        let stamp = fixture.commit(&mut writer, text).await;
        writer.rotate(stamp).unwrap();
        stamps.push(stamp.commit_ts);
    }
    fixture.finish(&mut writer).await;
    let mut slow = log.read_from_gtids(&GtidSet::default()).await.unwrap();
    assert_eq!(log.purge_to("binlog.000009").await.unwrap_err().code, 1373);
    log.purge_to("binlog.000002").await.unwrap();
    assert_eq!(log.purged().await.unwrap(), GtidSet::first(uuid, 1));
    assert_eq!(slow.next().await.err().unwrap().code, 1236);
    assert!(refusal(log.read_from_gtids(&GtidSet::default()).await).contains("purged"));
    refusal(log.read_from_position("binlog.000001", 4).await);
    assert!(log.point_at(stamps[0].prev()).await.is_err());
    assert_eq!(
        statements(log.read_from_gtids(&GtidSet::first(uuid, 1)).await).await,
        ["b"]
    );
    log.purge_before(u64::MAX).await.unwrap();
    assert_eq!(log.files().await.unwrap().len(), 1);
    assert_eq!(fixture.stored_rows().await, 1);

    let mut idle = log.read_from_gtids(&GtidSet::first(uuid, 2)).await.unwrap();
    log.reset(None).await.unwrap();
    assert!(writer.flush().await.is_err());
    assert_eq!(idle.next().await.err().unwrap().code, 1236);
    assert!(refusal(log.read_from_gtids(&GtidSet::first(uuid, 2)).await).contains("reset"));
    assert!(
        statements(log.read_from_gtids(&GtidSet::default()).await)
            .await
            .is_empty()
    );

    lifecycle::disable(&fixture.catalog).await.unwrap();
    let store = fixture.catalog.store();
    retention::delete_unreachable(store).await.unwrap();
    assert!(BinaryLog::of(&fixture.catalog).is_none());
    assert_eq!(fixture.stored_rows().await, 0);
    assert!(store.gc_holds().await.unwrap().is_empty());

    lifecycle::enable(&fixture.catalog, None).await.unwrap();
    fixture.finish(&mut fixture.writer().await).await;
    refusal(log.read_from_gtids(&GtidSet::default()).await);
    refusal(log.read_from_position("binlog.000001", 4).await);
    let seeded = log.current().await.unwrap().executed;
    assert!(statements(log.read_from_gtids(&seeded).await).await.is_empty());
}

#[tokio::test]
async fn dropped_ranges_stay_until_the_log_has_passed_them() {
    let fixture = Fixture::new().await;
    let (store, range) = (fixture.catalog.store(), KeyRange::prefix(&record_prefix(99)));
    let ranges = [(&b"job"[..], &range)];
    assert_eq!(store.gc_holds().await.unwrap()[0].id, BINARY_LOG_HOLD);
    assert_eq!(
        pending_deletion::may_delete(store, &ranges).await.unwrap(),
        [false]
    );
    fixture.stamp().await;
    lifecycle::hold(store, fixture.stamp().await.commit_ts)
        .await
        .unwrap();
    assert_eq!(
        pending_deletion::may_delete(store, &ranges).await.unwrap(),
        [true]
    );
}

/// The values of the columns `id`, `u` and `v`, of which `u` is unique.
type Values = [i64; 3];

fn table() -> TableInfo {
    let column = |(offset, name)| ColumnInfo {
        id: offset as i64 + 1,
        offset,
        state: SchemaState::Public,
        ..ColumnInfo::new(name, FieldType::new(TypeCode::LongLong))
    };
    let part = IndexColumn {
        name: Name::new("u"),
        offset: 1,
        length: -1,
        descending: false,
        unknown: Default::default(),
    };
    let index = serde_json::json!({
        "id": 1, "idx_name": Name::new("u"), "idx_cols": [part], "state": SchemaState::Public,
        "is_unique": true, "is_primary": false,
    });
    TableInfo {
        id: 100,
        name: Name::new("t"),
        columns: ["id", "u", "v"].into_iter().enumerate().map(column).collect(),
        indexes: vec![serde_json::from_value(index).unwrap()],
        ..TableInfo::default()
    }
}

/// Logs one transaction in a new log. Returns the kind of each row event, and the `id` of its row.
async fn logged(fixture: &Fixture, changes: &[(Option<Values>, Option<Values>)]) -> Vec<(RowsKind, i64)> {
    fixture.log().reset(None).await.unwrap();
    let (mut writer, mut builder) = (
        fixture.writer().await,
        TransactionBuilder::new(&fixture.spill_dir),
    );
    let info = table();
    let table = Arc::new(LoggedTable::new("test", &info).unwrap());
    builder.set_stamp(fixture.stamp().await);
    for (before, after) in changes {
        let [before, after] = [before, after].map(|row| row.map(|row| row.map(Datum::Int)));
        let [before, after] = [&before, &after].map(|row| row.as_ref().map(|row| &row[..]));
        builder.add(&table, before, after).unwrap();
    }
    builder.finish(&mut writer).await.unwrap();
    fixture.finish(&mut writer).await;
    let events = events(fixture.log().read_from_position("", 4).await.unwrap()).await;
    let length: u64 = events[2..].iter().map(|event| u64::from(event.header.size)).sum();
    let types: Vec<_> = info
        .columns
        .iter()
        .map(|column| Some(&column.field_type))
        .collect();
    let (mut decoder, mut row, mut found) = (None, Row::default(), Vec::new());
    for event in events {
        match event.body {
            EventBody::Gtid(gtid) => assert_eq!(gtid.transaction_length, Some(length)),
            EventBody::TableMap(map) => decoder = Some(RowDecoder::new(&map, &types).unwrap()),
            EventBody::Rows(event) => {
                assert_ne!(event.flags & RowsEvent::NO_FOREIGN_KEY_CHECKS, 0);
                let mut rows = decoder.as_ref().expect("a table map").rows(&event).unwrap();
                while rows.next_row(&mut row).unwrap() {
                    let Some(Datum::Int(id)) = row.before.first().or(row.after.first()) else {
                        panic!("{row:?}");
                    };
                    found.push((event.kind, *id));
                }
                decoder = decoder.filter(|_| !event.is_statement_end());
            }
            _ => {}
        }
    }
    assert!(decoder.is_none(), "the last statement has no end");
    found
}

#[tokio::test]
async fn rows_are_ordered_so_that_no_unique_value_exists_twice() {
    use RowsKind::{Delete, Insert, Update};
    let fixture = Fixture::new().await;
    let update = |before, after| (Some(before), Some(after));
    let chain = [
        (None, Some([1, 20, 0])),
        update([2, 20, 0], [2, 30, 0]),
        (Some([3, 30, 0]), None),
        update([4, 40, 0], [4, 40, 1]),
        update([5, 50, 0], [5, 50, 0]),
    ];
    let expected = [(Delete, 3), (Update, 4), (Update, 2), (Insert, 1)];
    assert_eq!(logged(&fixture, &chain).await, expected);
    let swap = [update([1, 10, 0], [1, 20, 0]), update([2, 20, 0], [2, 10, 0])];
    let expected = [(Delete, 1), (Delete, 2), (Insert, 1), (Insert, 2)];
    assert_eq!(logged(&fixture, &swap).await, expected);
    assert!(logged(&fixture, &chain[4..]).await.is_empty());
    assert!(fixture.log().end().await.unwrap().executed.is_empty());

    let ids = 0..110_000;
    let shift: Vec<_> = ids
        .clone()
        .map(|id| update([id, id, 0], [id, id + 1, 0]))
        .collect();
    let expected = [Delete, Insert].map(|kind| ids.clone().map(move |id| (kind, id)));
    assert!(
        logged(&fixture, &shift)
            .await
            .into_iter()
            .eq(expected.into_iter().flatten())
    );
    assert_eq!(fixture.spill_dir.created_files(), 2);
    assert_eq!(fixture.spill_dir.used_bytes(), 0);
}
