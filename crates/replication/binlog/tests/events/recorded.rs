//! Reads the logs of real servers, and compares the writer's output with MySQL's.

use std::collections::BTreeMap;

use ilmenite_binlog::{
    EventBody, EventWriter, FilePosition, GtidSet, MariaPosition, RowEncoder, RowsEvent, RowsKind,
    TableColumn, sql_mode_names,
};
use ilmenite_types::{Datum, FieldType};

use crate::support::{LOGS, Log, body, decode, field_type, file};

/// Applies all row events to empty tables.
fn replay(log: &Log) -> BTreeMap<String, Vec<Vec<Datum>>> {
    let mut tables = BTreeMap::<String, Vec<Vec<Datum>>>::new();
    for (map, event) in log.changes() {
        let table = tables.entry(map.table.clone()).or_default();
        for row in decode(map, &log.types(&map.table), event).unwrap() {
            if event.kind == RowsKind::Insert {
                table.push(row.after);
                continue;
            }
            let matches = |stored: &Vec<Datum>| {
                (0..stored.len()).all(|at| !event.in_before(at) || stored[at] == row.before[at])
            };
            let at = table
                .iter()
                .position(matches)
                .expect("the before image matches a row");
            let old = table.remove(at);
            if event.kind == RowsKind::Update {
                let values = row.after.into_iter().enumerate();
                let mut new: Vec<Datum> = values
                    .map(|(at, value)| {
                        if event.in_after(at) {
                            value
                        } else {
                            old[at].clone()
                        }
                    })
                    .collect();
                for (at, diff) in row.json_diffs {
                    let Datum::Json(document) = &old[at] else {
                        panic!("a diff needs a document")
                    };
                    new[at] = Datum::Json(diff.apply(document).unwrap());
                }
                table.push(new);
            }
        }
    }
    tables
}

/// Formats a value as `mysql --batch --binary-as-hex` does.
fn printed(value: &Datum, field: &FieldType) -> String {
    match value.to_text(field) {
        None => "NULL".into(),
        Some(bytes) if field.is_binary_string() || matches!(value, Datum::Bit(_)) => {
            format!("0x{}", hex::encode_upper(bytes))
        }
        Some(bytes) => String::from_utf8(bytes).unwrap(),
    }
}

#[test]
fn replaying_a_log_gives_the_rows_that_its_server_had() {
    let is_replayable =
        |name: &&str| name.ends_with("types") || name.ends_with("options") || name.ends_with("extensions");
    for name in LOGS.into_iter().filter(is_replayable).chain(["mysql96-cascades"]) {
        let mut log = Log::read(name);
        if name == "mariadb-types" {
            // MariaDB stores JSON as the text that it was given.
            log.tables.get_mut("documents").unwrap()[1].1 = field_type("longtext");
        }
        let mut actual = Vec::new();
        for (table, rows) in replay(&log) {
            for row in rows {
                let values = row
                    .iter()
                    .zip(log.types(&table))
                    .map(|(value, field)| printed(value, field.unwrap()));
                actual.push(format!("{table}\t{}", values.collect::<Vec<_>>().join("\t")));
            }
        }
        let expected = String::from_utf8(file(&format!("{name}.rows"))).unwrap();
        let mut expected: Vec<&str> = expected.lines().collect();
        actual.sort();
        expected.sort();
        assert_eq!(actual, expected, "{name}");
    }
}

#[test]
fn decimals_and_times_in_json_keep_their_types() {
    for name in ["mysql57-types", "mysql84-types", "mysql96-types"] {
        let documents = replay(&Log::read(name)).remove("documents").unwrap();
        let Datum::Json(document) = &documents[6][1] else {
            panic!("not JSON")
        };
        let types: Vec<&str> = document
            .root()
            .elements()
            .map(|value| value.type_name())
            .collect();
        assert_eq!(types, ["DECIMAL", "DATE", "TIME", "DATETIME"], "{name}");
    }
}

#[test]
fn json_text_from_mariadb_fits_a_json_column() {
    let first_document = |name| replay(&Log::read(name))["documents"][0].clone();
    assert_eq!(first_document("mariadb-types"), first_document("mysql84-types"));
}

#[test]
fn columns_without_a_type_on_the_replica_are_skipped() {
    let rows = replay(&Log::read("mysql96-hidden")).remove("hidden").unwrap();
    let skipped = [Datum::Null, Datum::Null];
    let expected = [
        &[Datum::Int(2), Datum::Int(5)][..],
        &skipped,
        &[Datum::UInt(4_000_000_000)],
    ]
    .concat();
    assert_eq!(rows[0][2..], expected);
}

#[test]
fn table_maps_and_rows_are_written_exactly_as_mysql_writes_them() {
    let log = Log::read("mysql84-types");
    assert_eq!(log.row_events().len(), 9);
    for (rows_at, map_at) in log.row_events() {
        let (map, event) = (log.map_at(map_at), log.rows_at(rows_at));
        let columns = log.tables[&map.table].iter();
        let columns: Vec<TableColumn<'_>> = columns
            .map(|(name, field)| TableColumn {
                name,
                field_type: field.as_ref().unwrap(),
                visible: true,
            })
            .collect();
        let key: &[(usize, u32)] = if map.table == "strings" {
            &[(1, 0), (0, 5)]
        } else {
            &[(0, 0)]
        };
        assert_eq!(map.primary_key, key);
        let encoder = RowEncoder::new(map.table_id, "recorded", &map.table, &columns, key).unwrap();
        let mut images = Vec::new();
        for row in decode(map, &log.types(&map.table), event).unwrap() {
            for image in [row.before, row.after].iter().filter(|image| !image.is_empty()) {
                encoder.encode_row(image, &mut images).unwrap();
            }
        }
        let writer = |out, at: usize| {
            let header = log.events[at].1.header;
            EventWriter::new(
                out,
                header.server_id,
                header.timestamp,
                (header.next_position - header.size).into(),
            )
        };
        let (mut written_map, mut written_rows) = (Vec::new(), Vec::new());
        writer(&mut written_map, map_at).table_map(&encoder);
        writer(&mut written_rows, rows_at).rows(&encoder, event.kind, event.flags, &images);
        assert_eq!(
            hex::encode(written_map),
            hex::encode(&log.events[map_at].0),
            "{}",
            map.table
        );
        assert_eq!(
            hex::encode(written_rows),
            hex::encode(&log.events[rows_at].0),
            "{}",
            map.table
        );
    }
}

#[test]
fn other_events_are_written_as_mysql_writes_them() {
    let mut compared = 0;
    for (bytes, event) in Log::read("mysql84-types").events {
        let mut out = Vec::new();
        let mut writer = EventWriter::new(&mut out, 1, 0, 4);
        // The bytes that depend on the time, the version or the kind of transaction.
        let mut varying = 0..0;
        match &event.body {
            EventBody::FormatDescription(format) => {
                writer.format_description(&format.server_version);
                varying = 52..56;
            }
            EventBody::Gtid(opened) if body(&bytes)[0] == 1 => {
                let rest_len = opened.transaction_length.unwrap() - bytes.len() as u64;
                let (gtid, micros) = (opened.gtid.unwrap(), opened.commit_micros.unwrap());
                writer.gtid(
                    gtid,
                    opened.last_committed,
                    opened.sequence_number,
                    micros,
                    Some(rest_len),
                );
                varying = body(&bytes).len() - 4..body(&bytes).len();
            }
            EventBody::Query(query) if query.text.starts_with(b"CREATE TABLE") => writer.query(query),
            EventBody::Xid(xid) => writer.xid(*xid),
            EventBody::Rotate(next) => writer.rotate(&next.file),
            _ => continue,
        }
        let mut expected = body(&bytes).to_vec();
        expected[varying.clone()].copy_from_slice(&body(&out)[varying]);
        assert_eq!(hex::encode(body(&out)), hex::encode(expected), "{event:?}");
        compared += 1;
    }
    assert!(compared > 15, "{compared}");
}

/// Returns the events that delimit transactions, and a `+` for each row event.
fn outline(name: &str) -> String {
    let log = Log::read(name);
    let words = log.bodies().filter_map(|body| match body {
        EventBody::Query(query) => {
            let text = String::from_utf8_lossy(&query.text);
            text.starts_with(['S', 'X', 'R']).then(|| text.replace('`', ""))
        }
        EventBody::MariaGtid(opened) if opened.is_xa_prepare() => {
            Some(format!("XA START {}", opened.xid.as_ref()?))
        }
        EventBody::Rows(_) => Some("+".into()),
        EventBody::Xid(_) => Some("commit".into()),
        EventBody::XaPrepare {
            one_phase: false,
            xid,
        } => Some(format!("prepare {xid}")),
        EventBody::XaPrepare { one_phase: true, .. } => Some("commit".into()),
        _ => None,
    });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn savepoints_and_xa_transactions_are_recognizable() {
    let xid = "X'6f6e65',X'6272616e6368',7";
    for name in [
        "mysql57-transactions",
        "mysql84-transactions",
        "mariadb-transactions",
    ] {
        let outline = outline(name);
        assert!(
            outline.starts_with("+ SAVEPOINT kept + SAVEPOINT undone + commit"),
            "{name}: {outline}"
        );
        let prepared = format!("XA START {xid} + XA END {xid} prepare {xid} XA COMMIT {xid}");
        assert!(outline.contains(&prepared), "{name}: {outline}");
        assert!(
            outline.contains("prepare X'74776f',X'',1 XA ROLLBACK X'74776f',X'',1"),
            "{name}: {outline}"
        );
        assert_eq!(outline.matches("prepare").count(), 2, "{name}: {outline}");
    }
}

#[test]
fn statements_carry_their_session_settings() {
    for name in [
        "mysql57-transactions",
        "mysql84-transactions",
        "mariadb-transactions",
    ] {
        let log = Log::read(name);
        let alter = log.events.iter().find_map(|(_, event)| match &event.body {
            EventBody::Query(query) if query.text.starts_with(b"ALTER") => Some((event.header, query)),
            _ => None,
        });
        let (header, query) = alter.unwrap();
        let status = &query.status;
        assert_eq!(
            (header.timestamp, status.microseconds),
            (1_700_000_000, Some(250_000)),
            "{name}"
        );
        let modes = sql_mode_names(status.sql_mode.unwrap(), name.starts_with("mariadb"));
        assert_eq!(modes, ["ANSI_QUOTES", "NO_BACKSLASH_ESCAPES"], "{name}");
        assert_eq!(
            (query.database.as_str(), status.time_zone.as_deref()),
            ("recorded", Some("+02:00")),
            "{name}"
        );
        assert!(!status.foreign_key_checks(), "{name}");
        assert!(matches!(status.charsets.unwrap().client, 45 | 255), "{name}");
        let (_, last) = log.changes().last().unwrap();
        assert_ne!(last.flags & RowsEvent::NO_FOREIGN_KEY_CHECKS, 0, "{name}");
    }
}

#[test]
fn only_mysql_9_6_logs_and_announces_cascades() {
    for (name, is_logged) in [("mysql84-cascades", false), ("mysql96-cascades", true)] {
        let log = Log::read(name);
        assert!(
            log.changes()
                .all(|(_, rows)| (rows.flags & RowsEvent::USE_SQL_FOREIGN_KEYS != 0) == is_logged)
        );
        let mut cascades = log.changes().filter(|(map, _)| map.table == "child");
        assert_eq!(cascades.any(|(_, rows)| rows.kind == RowsKind::Delete), is_logged);
    }
}

#[test]
fn gtids_of_every_kind_are_read() {
    let mut executed = GtidSet::default();
    for body in Log::read("mysql84-options").bodies() {
        if let EventBody::Gtid(opened) = body {
            executed.insert(opened.gtid.unwrap());
            assert!(
                opened.commit_micros > Some(1_700_000_000_000_000) && opened.server_version > Some(80_400)
            );
        }
    }
    let text = executed.to_string();
    assert!(
        text.contains(":1-10:batch_7:1") && text.contains("f0e1d2c3-b4a5-9687-7869-5a4b3c2d1e0f:other:300"),
        "{text}"
    );

    let mut position = MariaPosition::default();
    for body in Log::read("mariadb-extensions").bodies() {
        if let EventBody::MariaGtid(opened) = body {
            position.insert(opened.gtid);
        }
    }
    // Two servers have written to domain 7.
    let text = position.to_string();
    assert!(text.starts_with("0-") && text.ends_with("-3,7-99-4"), "{text}");
}

#[test]
fn positions_follow_the_events_of_a_file() {
    for name in LOGS.into_iter().filter(|name| !name.ends_with("options")) {
        let (mut position, mut offset) = (
            FilePosition {
                file: "binlog.000001".into(),
                offset: 4,
            },
            4,
        );
        for (bytes, event) in Log::read(name).events {
            assert_eq!(position.offset, offset, "{name}");
            position.advance(&event);
            offset += bytes.len() as u64;
        }
        assert_eq!(position.to_string(), "binlog.000002:4");
    }
}
