//! Feeds mutated events of the recorded logs to the decoders, which must not panic.
//!
//! Each mutated event gets a correct size and checksum, so that the mutation reaches the decoders.
//! `ILMENITE_FUZZ_SECONDS` extends the run, and `ILMENITE_TEST_SEED` selects other mutations.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ilmenite_binlog::{
    COM_BINLOG_DUMP, COM_BINLOG_DUMP_GTID, DumpRequest, EventBody, EventParser, FilePosition, GtidSet,
    HEADER_LEN, RegisterReplica, Result, RowEncoder, RowsEvent, TableColumn, TableMap, write_heartbeat,
};
use ilmenite_types::{Datum, FieldType};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::{LOGS, Log, body, decode, sealed, without_checksum};

/// An event to mutate, with the state that the events before it have established.
struct Sample<'a> {
    bytes: Bytes,
    parser: EventParser,
    /// For a table map or a row event: the original pair of both, and the replica's types.
    table: Option<(&'a TableMap, &'a RowsEvent, Vec<Option<&'a FieldType>>)>,
}

fn samples(logs: &[Log]) -> Vec<Sample<'_>> {
    let mut samples = Vec::new();
    for log in logs {
        let (mut parser, pairs) = (EventParser::new(true), log.row_events());
        parser.parse(log.events[0].0.clone()).unwrap();
        for (at, (bytes, _)) in log.events.iter().enumerate() {
            let pair = pairs.iter().find(|(rows, map)| at == *rows || at == *map);
            let table = pair.map(|(rows, map)| {
                (
                    log.map_at(*map),
                    log.rows_at(*rows),
                    log.types(&log.map_at(*map).table),
                )
            });
            // Larger events have more to find, and there are fewer of them.
            for _ in 0..if table.is_some() { 1 + bytes.len() / 20 } else { 1 } {
                samples.push(Sample {
                    bytes: bytes.clone(),
                    parser: parser.clone(),
                    table: table.clone(),
                });
            }
        }
    }
    let set: GtidSet = "aaaaaaaa-0000-0000-0000-000000000001:1-5:9:tag:3"
        .parse()
        .unwrap();
    let (mut previous_gtids, mut heartbeat) = (Vec::new(), Vec::new());
    ilmenite_binlog::EventWriter::new(&mut previous_gtids, 1, 0, 4).previous_gtids(&set);
    write_heartbeat(
        &mut heartbeat,
        1,
        &FilePosition {
            file: "b.1".into(),
            offset: 1 << 33,
        },
        true,
        true,
    );
    for bytes in [previous_gtids, heartbeat] {
        samples.push(Sample {
            bytes: bytes.into(),
            parser: EventParser::new(true),
            table: None,
        });
    }
    samples
}

fn mutate(event: &mut Vec<u8>, other: &[u8], rng: &mut StdRng) {
    const EDGES: [u8; 12] = [0, 1, 2, 4, 8, 0x7f, 0x80, 250, 252, 253, 254, 255];
    if event.len() == HEADER_LEN {
        return event.extend_from_slice(other);
    }
    let at = rng.random_range(HEADER_LEN..event.len());
    let end = event.len().min(at + rng.random_range(1..=8));
    match rng.random_range(0..20) {
        0..=4 => event[at] ^= 1 << rng.random_range(0..8),
        5..=8 => event[at] = rng.random(),
        9..=11 => event[at] = EDGES[rng.random_range(0..EDGES.len())],
        12 | 13 => event[at] = event[at].wrapping_add_signed(rng.random_range(-4..=4)),
        14 => event[at..end].fill(EDGES[rng.random_range(0..EDGES.len())]),
        15 => drop(event.drain(at..end)),
        16 => drop(
            event.splice(
                at..at,
                other
                    .iter()
                    .copied()
                    .skip(rng.random_range(0..=other.len()))
                    .take(12),
            ),
        ),
        17 => event.truncate(at),
        18 => {
            event[4] = if rng.random() {
                rng.random_range(0..44)
            } else {
                rng.random_range(160..173)
            }
        }
        _ => event[rng.random_range(13..HEADER_LEN)] = rng.random(),
    }
}

/// Decodes rows, uses their values, and returns their number.
fn read_rows(map: &TableMap, types: &[Option<&FieldType>], event: &RowsEvent) -> Result<usize> {
    let skipped = decode(map, &[], event)?.len();
    let rows = decode(map, types, event)?;
    assert_eq!(rows.len(), skipped);
    let columns = types.iter().flatten().map(|field_type| TableColumn {
        name: "c",
        field_type,
        visible: true,
    });
    let encoder = RowEncoder::new(1, "d", "t", &columns.collect::<Vec<_>>(), &[])?;
    for row in &rows {
        for (at, diff) in &row.json_diffs {
            if let Some(Datum::Json(document)) = row.before.get(*at) {
                diff.apply(document)?;
            }
        }
        if !row.after.is_empty() {
            encoder.encode_row(&row.after, &mut Vec::new())?;
        }
    }
    Ok(rows.len())
}

/// Reads an event as a replica would, and returns the number of rows that it decoded.
fn read(sample: &Sample<'_>, bytes: Bytes) -> Result<usize> {
    for command in [COM_BINLOG_DUMP, COM_BINLOG_DUMP_GTID] {
        drop(DumpRequest::decode(command, body(&bytes)));
    }
    drop(RegisterReplica::decode(body(&bytes)));
    let event = sample.parser.clone().parse(bytes)?;
    FilePosition::default().advance(&event);
    match (&event.body, &sample.table) {
        (EventBody::TableMap(map), Some((_, rows, types))) => read_rows(map, types, rows),
        (EventBody::Rows(rows), Some((map, _, types))) => read_rows(map, types, rows),
        (EventBody::Payload(payload), _) => payload
            .raw_events()?
            .try_fold(0, |_, inner| EventParser::new(false).parse(inner?).map(|_| 0)),
        (EventBody::PreviousGtids(set), _) => {
            assert_eq!(set.to_string().parse().as_ref(), Ok(set));
            Ok(0)
        }
        _ => Ok(0),
    }
}

#[test]
fn mutated_events_never_cause_a_panic() {
    let seconds = std::env::var("ILMENITE_FUZZ_SECONDS").map_or(0, |text| text.parse().unwrap());
    let (began, min_inputs) = (Instant::now(), ilmenite_testkit::by_tier(30_000, 1_000_000));
    let logs = LOGS.map(Log::read);
    let (samples, mut rng) = (samples(&logs), StdRng::seed_from_u64(ilmenite_testkit::seed()));
    let (mut inputs, mut rejected, mut rows) = (0, 0, 0);
    while inputs < min_inputs || began.elapsed() < Duration::from_secs(seconds) {
        let [sample, other] = [(); 2].map(|()| &samples[rng.random_range(0..samples.len())]);
        let mut event = without_checksum(&sample.bytes).to_vec();
        for _ in 0..1 << rng.random_range(0..4) {
            mutate(&mut event, body(&other.bytes), &mut rng);
        }
        let event = sealed(event);
        match catch_unwind(AssertUnwindSafe(|| read(sample, event.clone()))) {
            Ok(Ok(count)) => rows += count as u64,
            Ok(Err(_)) => rejected += 1,
            Err(_) => panic!("input {inputs} caused a panic: {}", hex::encode(event)),
        }
        inputs += 1;
    }
    println!("{inputs} inputs, {rejected} rejected, {rows} rows decoded");
    assert!(
        rejected >= inputs / 20 && rows >= inputs / 20,
        "the mutations do not reach the decoders"
    );
}
