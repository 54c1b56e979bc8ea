//! A mutation fuzzer for the CSV and dump parsers and for detection. No input may cause a panic or a hang, and
//! the result must not depend on the size of the chunks.
//!
//! The test runs a fixed number of rounds, or for `ILMENITE_FUZZ_SECONDS` if that is set.

use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;

/// The time after which one input counts as a hang. It allows for a heavily loaded machine.
const HANG: Duration = Duration::from_secs(120);
const MAX_INPUT_BYTES: usize = 20_000;

const CORPUS: [&str; 7] = [
    "id,name,at,cost\n1,\"a, \"\"b\"\"\",2020-01-31 10:00:00+01:00,1.5\n2,\\N,3 Feb 2021,\n",
    "\u{feff}sep=;\r\nTitle;;\r\n\r\nCost;ID;Name;at\r\n1.234,5;1;Zoë;31.12.2020 1:30 PM\r\n;;;\r\nTotal;1;;\r\n",
    "1\tC:\\new\\dir\t1/2/2020\t1 000\n2\t\"Big\" one\t20200101\t-1e3\n3\t'x'\t\tTRUE\n",
    "name\n\na\n\"b\n\"\n\n",
    "/*!40101 SET NAMES binary*/;\nCREATE TABLE `t` (`a` INT, b ENUM('x'), KEY (a));\n-- note\n\
     INSERT INTO `t` VALUES (1,'a\\'b',NULL),(-2.5e1,x'0f',b'1');\n",
    "DELIMITER ;;\nCREATE TRIGGER x BEFORE INSERT ON t FOR EACH ROW BEGIN DO 1; END ;;\n\
     REPLACE INTO d.t (a, b) VALUE (_binary \"y\", CONVERT('{}' USING UTF8MB4));;\nDELIMITER ;\n",
    "SET time_zone = '+01:00', sql_mode = @old; # end\nLOCK TABLES t WRITE; INSERT IGNORE t VALUES (0x1, TRUE);",
];
const TOKENS: [&str; 30] = [
    ",",
    ";",
    "\t",
    "|",
    "\"",
    "\"\"",
    "'",
    "`",
    "\\",
    "\\N",
    "\n",
    "\r",
    "\r\n",
    " ",
    "\0",
    ".",
    ":",
    "-",
    "/",
    "(",
    ")",
    "/*",
    "*/",
    "é",
    "id",
    "9999",
    "DELIMITER ",
    "PM",
    "e",
    "\u{feff}",
];

fn mutate(rng: &mut StdRng) -> Vec<u8> {
    let mut input = CORPUS.choose(rng).unwrap().as_bytes().to_vec();
    for _ in 0..1 << rng.random_range(0..5) {
        let at = rng.random_range(0..=input.len());
        let end = (at + rng.random_range(0..20)).min(input.len());
        let (range, new) = match rng.random_range(0..12) {
            0 => (at..at, vec![rng.random()]),
            1 | 2 => (at..end, Vec::new()),
            3 => (at..at, input[at..end].repeat(1 << rng.random_range(0..8))),
            4 if rng.random_bool(0.3) => (at..input.len(), Vec::new()),
            5 if rng.random_bool(0.3) => (at..end, CORPUS.choose(rng).unwrap().as_bytes().to_vec()),
            _ => (
                at..end.min(at + rng.random_range(0..2)),
                TOKENS.choose(rng).unwrap().as_bytes().to_vec(),
            ),
        };
        input.splice(range, new);
        input.truncate(MAX_INPUT_BYTES);
    }
    match rng.random_bool(0.03) {
        true => b"\xff\xfe"
            .iter()
            .copied()
            .chain(input.iter().flat_map(|byte| [*byte, 0]))
            .collect(),
        false => input,
    }
}

fn random_options(rng: &mut StdRng) -> ImportOptions {
    let (skip_rows, header) = (
        rng.random_bool(0.3).then(|| rng.random_range(0..4)),
        rng.random_bool(0.2),
    );
    let mut option = |values: &[&str]| {
        rng.random_bool(0.15)
            .then(|| (*values.choose(rng).unwrap()).to_owned())
    };
    ImportOptions {
        separator: option(&[",", " ", "\n", ";;", "\"", "\\"]),
        quote: option(&["", "'", ",", "\\", " "]),
        escape: option(&["", "\"", "\\", ","]),
        line_end: option(&["\n", "\r\n", ",", ";"]),
        null: option(&["", "\\N", "-"]),
        character_set: option(&["utf-16le", "shift_jis", "windows-1252", "binary", "gbk"]),
        date_format: option(&["%d.%m.%y", "%M %e %Y %r", "%Y%m%d"]),
        decimal_separator: option(&[",", "."]),
        skip_rows,
        header,
    }
}

fn read_dump(input: &[u8], chunk_bytes: usize) -> Result<Vec<Vec<Datum>>> {
    let (mut reader, mut rows) = (DumpReader::new(1 << 20), Vec::new());
    for chunk in input.chunks(chunk_bytes).chain([&[][..]]) {
        reader.feed(chunk);
        while let Some(row) = reader.next_row()? {
            rows.push(row);
        }
    }
    Ok(rows)
}

/// Reads the input as LOAD DATA does.
fn load(input: &[u8], options: &ImportOptions, chunk_bytes: usize) -> Result<Vec<Record>> {
    let byte =
        |option: &Option<String>, default| option.as_ref().map_or(Some(default), |text| text.bytes().next());
    let syntax = CsvSyntax::new(LoadDataClauses {
        field_end: options.separator.as_deref().unwrap_or(","),
        quote: byte(&options.quote, b'"'),
        escape: byte(&options.escape, b'\\'),
        line_start: if options.header { "1" } else { "" },
        line_end: options.line_end.as_deref(),
        null: options.null.as_deref(),
        widths: options.date_format.as_ref().map(|_| vec![2, 3, 1]),
    });
    syntax.likely_start(&Bytes::copy_from_slice(input), 3);
    let (mut reader, mut records) = (
        RecordReader::new(syntax, 3, options.skip_rows.unwrap_or(0), 1 << 20),
        Vec::new(),
    );
    for chunk in input.chunks(chunk_bytes).chain([&[][..]]) {
        reader.feed(chunk, chunk.is_empty());
        while let Some(record) = reader.next_record()? {
            records.push(record);
        }
    }
    Ok(records)
}

fn try_input(input: &[u8], options: &ImportOptions, rng: &mut StdRng) {
    let (small, whole) = (rng.random_range(1..40), input.len().max(1));
    let targets = table(
        [
            "id:int name at:date cost:decimal",
            "name",
            "id:bool name at:time",
            "",
        ]
        .choose(rng)
        .unwrap(),
    );
    let rows = |chunk_bytes| {
        read_csv(input, &targets, options, chunk_bytes)
            .map(|contents| contents.rows)
            .ok()
    };
    assert_eq!(rows(small), rows(whole), "chunks of {small} bytes");
    assert_eq!(
        read_dump(input, small).ok(),
        read_dump(input, whole).ok(),
        "chunks of {small} bytes"
    );
    let records = load(input, options, whole);
    assert_eq!(load(input, options, small), records, "chunks of {small} bytes");
    // Every field goes through every interpreter, because a file's first error ends `read_csv`.
    let (notation, kinds) = (options.notation(), table("a:int b:decimal c:date d:time"));
    let types = kinds
        .columns
        .iter()
        .filter_map(|column| column.field_type.as_ref());
    let interpreters: Vec<_> = types.map(|ty| FieldInterpreter::new(ty, &notation)).collect();
    for field in records
        .iter()
        .flatten()
        .flat_map(|record| &record.fields)
        .take(200)
    {
        let mut inference = TypeInference::new(1, &notation);
        inference.add(std::slice::from_ref(field));
        column_definitions(&[text_of(field).unwrap_or_default()], &inference.types(true));
        interpreters
            .iter()
            .for_each(|interpreter| drop(interpreter.interpret(field)));
    }
    drop(split_script(input));
}

/// Tries inputs until the time or the number of rounds is used up, and announces each to the watchdog.
fn fuzz(watchdog: &SyncSender<(Vec<u8>, ImportOptions)>) -> u64 {
    let rng = &mut StdRng::seed_from_u64(ilmenite_testkit::seed());
    let seconds = std::env::var("ILMENITE_FUZZ_SECONDS")
        .ok()
        .map(|text| text.parse().expect("a number of seconds"));
    let (start, rounds, mut round) = (Instant::now(), ilmenite_testkit::rounds(2000, 100_000), 0);
    while seconds.map_or(round < rounds, |seconds| {
        start.elapsed() < Duration::from_secs(seconds)
    }) {
        let (input, options) = (mutate(rng), random_options(rng));
        watchdog.send((input.clone(), options.clone())).unwrap();
        try_input(&input, &options, rng);
        round += 1;
    }
    round
}

#[test]
fn mutated_files_cause_no_panic_and_no_hang() {
    let (sender, inputs) = sync_channel(64);
    let fuzzer = std::thread::spawn(move || fuzz(&sender));
    let mut last = Default::default();
    let failure = loop {
        match inputs.recv_timeout(HANG) {
            Ok(input) => last = input,
            Err(RecvTimeoutError::Timeout) => break "hang",
            Err(RecvTimeoutError::Disconnected) => match fuzzer.join() {
                Ok(rounds) => return println!("{rounds} inputs"),
                Err(_) => break "panic",
            },
        }
    };
    panic!("{failure} on b\"{}\" with {:?}", last.0.escape_ascii(), last.1);
}
