//! Checks that damaged, unknown and mismatched input is an error.

use ilmenite_base::ErrorClass;
use ilmenite_binlog::{
    ColumnType, Error, EventBody, EventHeader, EventParser, HEADER_LEN, Result, TableMap, split_events,
};
use ilmenite_types::{BlobSubtype, FieldType, TypeCode};

use crate::support::{Log, decode, field_type, sealed, without_checksum};

#[test]
fn every_flipped_bit_and_every_truncation_is_detected() {
    for (bytes, event) in Log::read("mysql84-options").events.into_iter().skip(1) {
        for at in 0..bytes.len() {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 1 << (at % 8);
            let error = EventParser::new(true).parse(damaged.into()).unwrap_err();
            assert_eq!(error.class(), ErrorClass::Permanent);
            assert!(
                EventParser::new(true).parse(bytes.slice(..at)).is_err(),
                "{event:?}"
            );
            assert!(
                at == 0
                    || split_events(bytes.slice(..at))
                        .map(|event| event.is_err())
                        .eq([true])
            );
        }
    }
}

#[test]
fn an_unknown_event_is_an_error_unless_it_is_marked_as_ignorable() {
    let mut event = vec![0; HEADER_LEN];
    event[4] = 77;
    let parse = |event: &[u8]| {
        EventParser::new(true)
            .parse(sealed(event.to_vec()))
            .map(|event| event.body)
    };
    assert!(matches!(parse(&event), Err(Error::Unsupported(message)) if message.contains("77")));
    event[17] = EventHeader::IGNORABLE as u8;
    assert_eq!(parse(&event), Ok(EventBody::Ignorable));
}

#[test]
fn the_checksum_of_an_open_file_ignores_its_in_use_flag() {
    let mut event = Log::read("mysql84-types").events[0].0.to_vec();
    event[17] |= 1;
    assert!(EventParser::new(false).parse(event.clone().into()).is_ok());
    event[30] ^= 1;
    assert!(matches!(
        EventParser::new(false).parse(event.into()),
        Err(Error::Checksum { .. })
    ));
}

/// Reads a compressed transaction with the given data and declared size, and returns its number of events.
fn count_events(data: &[u8], events_len: usize) -> Result<usize> {
    let mut event = vec![0; HEADER_LEN];
    event[4] = 40;
    for (field, value) in [(2, 0), (3, events_len), (1, data.len())] {
        event.extend([field, 9, 254]);
        event.extend((value as u64).to_le_bytes());
    }
    event.push(0);
    event.extend_from_slice(data);
    let EventBody::Payload(payload) = EventParser::new(true).parse(sealed(event))?.body else {
        panic!("no payload")
    };
    payload
        .raw_events()?
        .try_fold(0, |count, event| event.map(|_| count + 1))
}

#[test]
fn a_damaged_compressed_transaction_is_never_a_shorter_one() {
    let mut xid = [0; HEADER_LEN + 8];
    (xid[4], xid[9]) = (16, xid.len() as u8);
    let events = xid.repeat(6_000);
    let data = zstd::encode_all(&events[..], 1).unwrap();
    assert_eq!(count_events(&data, events.len()), Ok(6_000));
    for len in 0..data.len() {
        assert!(count_events(&data[..len], events.len()).is_err(), "{len}");
    }
    for len in [
        0,
        events.len() - xid.len(),
        events.len() - 1,
        events.len() + xid.len(),
    ] {
        assert!(count_events(&data, len).is_err(), "{len}");
    }
    assert!(count_events(&zstd::encode_all(&[][..], 1).unwrap(), 0).is_err());
}

#[test]
fn a_column_of_another_type_is_a_mismatch() {
    let log = Log::read("mysql84-types");
    for (table, at, definition, expected) in [
        (
            "numbers",
            0,
            "bigint",
            "column 1 of recorded.numbers: it is INT on the source and BIGINT on the replica",
        ),
        ("numbers", 3, "tinyint", "unsigned on the source and signed"),
        ("numbers", 14, "decimal(10,3)", "DECIMAL(10,2) on the source"),
        ("times", 3, "time(2)", "TIME(1) on the source"),
        ("strings", 6, "varbinary(10)", "latin1 on the source and binary"),
        ("strings", 10, "json", "TEXT or BLOB on the source and JSON"),
    ] {
        let (map, rows) = log.changes().find(|(map, _)| map.table == table).unwrap();
        let (mut types, other) = (log.types(table), field_type(definition));
        types[at] = other.as_ref();
        let result = decode(map, &types, rows);
        assert!(
            matches!(&result, Err(Error::Mismatch(message)) if message.contains(expected)),
            "{result:?}"
        );
    }
    let (map, rows) = log.changes().next().unwrap();
    assert!(matches!(decode(map, &[None; 20], rows), Err(Error::Mismatch(_))));
    assert_eq!(
        decode(map, &log.types("numbers")[..2], rows).unwrap()[0]
            .after
            .len(),
        2
    );
}

/// MariaDB logs its vectors as VARBINARY.
#[test]
fn a_vector_column_matches_varbinary_of_the_same_size() {
    let log = Log::read("mysql84-types");
    let (map, rows) = log.changes().find(|(map, _)| map.table == "strings").unwrap();
    let expected = decode(map, &log.types("strings"), rows).unwrap();
    let mut map = TableMap::clone(map);
    map.columns[5].column_type = ColumnType::Varchar { max_bytes: 12 };
    let decode_as = |dimension: i32| {
        let vector = FieldType {
            tp: TypeCode::LongBlob,
            subtype: Some(BlobSubtype::Vector),
            flen: 4 * dimension,
            ..field_type("varbinary(12)").unwrap()
        };
        let mut types = log.types("strings");
        types[5] = Some(&vector);
        decode(&map, &types, rows)
    };
    assert_eq!(decode_as(3).unwrap(), expected);
    assert!(matches!(decode_as(4), Err(Error::Mismatch(_))));
}

#[test]
fn a_row_that_ends_early_is_an_error() {
    let log = Log::read("mysql84-types");
    for (rows_at, map_at) in log.row_events() {
        let (map, event) = (log.map_at(map_at), without_checksum(&log.events[rows_at].0));
        let shorter = EventParser::new(true)
            .parse(sealed(event[..event.len() - 1].to_vec()))
            .unwrap();
        let EventBody::Rows(rows) = shorter.body else {
            panic!("no rows")
        };
        assert!(matches!(
            decode(map, &log.types(&map.table), &rows),
            Err(Error::Corrupt(_))
        ));
    }
}
