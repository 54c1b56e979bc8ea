//! Tests the framer together with the spool, whose segments are small in tests.

use std::path::PathBuf;
use std::sync::Arc;

use ilmenite_binlog::{EventWriter, Gtid, MAGIC, Query, ServerUuid, split_events, write_artificial_rotate};
use ilmenite_store::SpillDir;

use super::*;
use crate::spool::{Checkpoint, Spool, SpoolMark};

const UUID: ServerUuid = ServerUuid([7; 16]);

struct Fixture {
    directory: tempfile::TempDir,
    disk: Arc<SpillDir>,
    spool: Arc<Spool>,
}

impl Fixture {
    fn new() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let disk = SpillDir::new(directory.path().to_owned(), None, None);
        let spool = Spool::create(&disk, Checkpoint::default()).unwrap();
        Fixture {
            directory,
            disk,
            spool,
        }
    }

    /// Frames the events of one connection, and flushes after each so that truncation reaches the files.
    fn receive(&self, events: &[Bytes]) -> Result<()> {
        let mut framer = Framer::new(self.spool.writer()?, false, 0);
        for event in events {
            let pushed = framer.push(event.clone());
            framer.flush()?;
            pushed?;
        }
        Ok(())
    }

    fn segment_files(&self) -> Vec<PathBuf> {
        let directory = self.directory.path().join("replica-spool").join(self.spool.id());
        let mut files: Vec<_> = directory
            .read_dir()
            .unwrap()
            .map(|it| it.unwrap().path())
            .collect();
        files.sort();
        files
    }
}

/// Returns the spool's transactions, each as its statements and its outcome.
fn transactions(spool: &Arc<Spool>) -> Vec<String> {
    let (mut reader, mut all, mut words) = (spool.reader(0), Vec::new(), Vec::new());
    while let Some(record) = reader.next_record().unwrap() {
        let event = match record {
            Record::Event(raw) => EventParser::new(true).parse(raw),
            Record::InnerEvent(raw) => EventParser::new(false).parse(raw),
            Record::End(end) => {
                words.push(format!("{:?}", end.outcome));
                all.push(std::mem::take(&mut words).join(" "));
                continue;
            }
            _ => continue,
        };
        match event.unwrap().body {
            EventBody::Query(query) => words.push(String::from_utf8_lossy(&query.text).into_owned()),
            EventBody::Rows(rows) => words.push(format!("{:?}", rows.kind)),
            _ => {}
        }
    }
    assert!(words.is_empty(), "the reader saw a part of a transaction");
    all
}

fn dump(file: &str, events: &[u8]) -> Vec<Bytes> {
    let (mut out, file) = (Vec::new(), file.to_owned());
    write_artificial_rotate(&mut out, 1, &FilePosition { file, offset: 4 }, true);
    out.extend_from_slice(events);
    split_events(out.into()).map(|event| event.unwrap()).collect()
}

/// Builds the dump of a file from a list of events: a GTID's number, `XID`, `INCIDENT` or a statement.
fn log(file: &str, script: &str) -> Vec<Bytes> {
    let mut out = Vec::new();
    let mut writer = EventWriter::new(&mut out, 1, 1, 4);
    writer.format_description("8.4.0");
    for step in script.split("; ") {
        match (step, step.parse()) {
            (_, Ok(number)) => writer.gtid(Gtid::new(UUID, number), 0, 1, 0, None),
            ("XID", _) => writer.xid(1),
            ("INCIDENT", _) => writer.incident("lost"),
            _ => writer.query(&Query {
                text: step.to_owned().into(),
                ..Query::default()
            }),
        }
    }
    dump(file, &out)
}

fn recorded(name: &str) -> Vec<Bytes> {
    let path = format!(
        "{}/../binlog/tests/logs/{name}.binlog",
        env!("CARGO_MANIFEST_DIR")
    );
    dump("binlog.000001", &std::fs::read(path).unwrap()[MAGIC.len()..])
}

#[test]
fn only_a_terminator_ends_a_transaction_and_rolled_back_events_are_dropped() {
    let fixture = Fixture::new();
    let long = "x".repeat(3000);
    let script = format!(
        "1; BEGIN; a; SAVEPOINT `s`; {long}; SAVEPOINT t; c; ROLLBACK TO S; d; ROLLBACK TO s; e; XID; \
         2; BEGIN; f; ROLLBACK; 3; g; 4; BEGIN; INSERT h; ROLLBACK; INCIDENT; 5; BEGIN; i; SAVEPOINT s"
    );
    fixture.receive(&log("f.1", &script)).unwrap();
    let found = transactions(&fixture.spool);
    assert_eq!(found[..3], ["a e Commit", "Commit", "g Commit"]);
    assert!(found[3].starts_with("Fail { code: 1666"), "{found:?}");
    assert!(found[4].starts_with("Fail { code: 1590"), "{found:?}");
    assert_eq!(found.len(), 5);
    assert_eq!(fixture.spool.tail().checkpoint.position.gtids.count(), 4);
}

#[test]
fn a_transaction_that_a_crash_of_the_source_cut_short_is_discarded() {
    let fixture = Fixture::new();
    let events = [log("f.1", "1; a; 2; BEGIN; lost"), log("f.2", "2; BEGIN; b; XID")].concat();
    fixture.receive(&events).unwrap();
    assert_eq!(transactions(&fixture.spool), ["a Commit", "b Commit"]);
    assert_eq!(fixture.spool.tail().checkpoint.position.file, "f.2");
}

#[test]
fn misplaced_and_damaged_events_are_errors_that_do_not_move_the_position() {
    let mut damaged = log("f.1", "1; a; 2; b");
    let mut last = damaged.pop().unwrap().to_vec();
    last[25] ^= 1;
    damaged.push(last.into());
    let scripts = [
        "1; a; XID",
        "1; a; b",
        "1; a; 2; BEGIN; 3",
        "1; a; 2; BEGIN; ROLLBACK TO s",
    ];
    for events in scripts.map(|script| log("f.1", script)).iter().chain([&damaged]) {
        let (fixture, before) = (Fixture::new(), Fixture::new());
        assert_eq!(fixture.receive(events).unwrap_err().code, 1595);
        before.receive(&log("f.1", "1; a")).unwrap();
        assert_eq!(fixture.spool.tail().checkpoint, before.spool.tail().checkpoint);
    }
}

#[test]
fn a_reconnect_after_any_event_of_a_recorded_log_gives_the_same_transactions() {
    for name in [
        "mysql57-transactions",
        "mysql84-transactions",
        "mariadb-transactions",
        "mysql84-options",
    ] {
        let (events, whole) = (recorded(name), Fixture::new());
        whole.receive(&events).unwrap();
        let expected = transactions(&whole.spool);
        let wanted: &[&str] = match name {
            "mysql84-options" => &["Insert Update Commit"],
            _ => &[
                "Insert Insert Update Commit",
                "Insert Prepare(\"X'6F6E65',X'6272616E6368',7\")",
                "CommitPrepared(\"X'6F6E65',X'6272616E6368',7\")",
                "RollBackPrepared(\"X'74776F',X'',1\")",
            ],
        };
        for transaction in wanted {
            assert!(
                expected.iter().any(|it| it == transaction),
                "{name}: {expected:#?}"
            );
        }
        for cut in 2..events.len() {
            let fixture = Fixture::new();
            fixture.receive(&events[..cut]).unwrap();
            let offset = fixture.spool.tail().checkpoint.position.offset;
            let is_after =
                |event: &&Bytes| u64::from(EventHeader::parse(event).unwrap().next_position) > offset;
            let again = events[..2].iter().chain(events[2..].iter().filter(is_after));
            fixture.receive(&again.cloned().collect::<Vec<_>>()).unwrap();
            assert_eq!(
                transactions(&fixture.spool),
                expected,
                "{name}, cut after {cut} events"
            );
        }
    }
}

#[test]
fn recovery_keeps_the_whole_transactions_before_the_first_damage() {
    let fixture = Fixture::new();
    let script: Vec<String> = (1..=20)
        .map(|number| format!("{number}; BEGIN; a; XID"))
        .collect();
    fixture
        .receive(&log("f.1", &(script.join("; ") + "; 21; BEGIN; a")))
        .unwrap();
    let recover = |offset| {
        let id = fixture.spool.id().to_owned();
        Spool::recover(&fixture.disk, &SpoolMark { id, offset }, Checkpoint::default())
    };
    assert_eq!(
        recover(0).unwrap().tail().checkpoint,
        fixture.spool.tail().checkpoint
    );

    let files = fixture.segment_files();
    std::fs::write(&files[3], [0; 1000]).unwrap();
    let recovered = recover(0).unwrap();
    let count = transactions(&recovered).len() as u64;
    assert!((1..20).contains(&count), "{count}");
    assert_eq!(recovered.tail().checkpoint.position.gtids.count(), count);

    recovered.writer().unwrap();
    assert!(
        recover(fixture.spool.tail().offset).is_none(),
        "the applied position is beyond the end"
    );
    recovered.release(recovered.tail().offset);
    assert_eq!(fixture.segment_files().len(), 1);
}
