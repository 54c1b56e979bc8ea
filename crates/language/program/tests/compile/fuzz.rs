//! Fuzzes the parser for compound statements and the compiler with mutations of the golden files' programs.
//!
//! Each input must be accepted or refused without a panic, a hang or a stack overflow. An accepted program
//! must be well-formed, and the text that the catalog would store must compile to the same instructions.
//!
//! `ILMENITE_FUZZ_SECONDS` extends the run, and `ILMENITE_TEST_SEED` selects other mutations.

use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use ilmenite_parser::{Ddl, LexMode, ProgramDdl, Statement, parse};
use ilmenite_program::{Op, Program, compile, compile_definition};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::listing::listing;

/// The time after which an input counts as a hang. It allows for a very busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// The size of an input above which it is not enlarged further.
const MAX_PIECES: usize = 4000;

/// Pieces of text that the lexer or the splitting into statements treats specially.
const SPECIAL: &[&str] = &[
    ";",
    ":",
    ",",
    ".",
    "(",
    ")",
    "?",
    "'",
    "\"",
    "`",
    "@",
    "@@",
    "\\",
    "\0",
    "é",
    "😀",
    "/*",
    "*/",
    "/*!",
    "/*!50003 ",
    "/*!99999 ",
    "/*+ x */",
    "/*T! ",
    "-- ",
    "#",
    "\n",
    " END ",
    " DO ",
    " CASE ",
    " INTO ",
];

/// Compound statements that can enclose a statement.
const WRAPPERS: &[(&str, &str)] = &[
    ("BEGIN ", "; END"),
    ("BEGIN DECLARE v INT DEFAULT v; ", "; END"),
    ("BEGIN DECLARE CONTINUE HANDLER FOR SQLWARNING ", "; END"),
    ("a: LOOP ", "; END LOOP a"),
    ("IF v THEN ", "; END IF"),
    ("CASE v WHEN 1 THEN ", "; END CASE"),
    ("REPEAT ", "; UNTIL v END REPEAT"),
    ("/*!50003 ", "*/"),
];

/// Splits a text into words and other characters, each with the white space after it.
fn pieces(text: &str) -> Vec<String> {
    let is_of_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut pieces: Vec<String> = Vec::new();
    for c in text.chars() {
        match pieces.last_mut() {
            Some(last) if c.is_whitespace() || (is_of_word(c) && last.ends_with(is_of_word)) => last.push(c),
            _ => pieces.push(c.into()),
        }
    }
    pieces
}

/// Returns a random range of pieces. Half of the ranges are whole statements, so that many mutations stay
/// valid and reach the compiler.
fn some_range(input: &[String], rng: &mut StdRng) -> std::ops::Range<usize> {
    let start = rng.random_range(0..=input.len());
    let next_end = |from: usize| (from..input.len()).find(|at| input[*at].starts_with(';'));
    if rng.random()
        && let Some(before) = next_end(start)
        && let Some(end) = next_end(before + 1)
    {
        return before + 1..end;
    }
    start..input.len().min(start + rng.random_range(0..4))
}

fn mutate(input: &mut Vec<String>, other: &[String], rng: &mut StdRng) {
    let range = some_range(input, rng);
    let new: Vec<String> = match rng.random_range(0..6) {
        _ if input.len() > MAX_PIECES => Vec::new(),
        0 => Vec::new(),
        1 => [&input[range.clone()], &input[range.clone()]].concat(),
        2 => [
            &[SPECIAL[rng.random_range(0..SPECIAL.len())].to_owned()],
            &input[range.clone()],
        ]
        .concat(),
        3 => {
            let (open, close) = WRAPPERS[rng.random_range(0..WRAPPERS.len())];
            let depth = if rng.random_ratio(1, 100) {
                rng.random_range(1..300)
            } else {
                1
            };
            [
                &[open.repeat(depth)],
                &input[range.clone()],
                &[close.repeat(depth)],
            ]
            .concat()
        }
        4 => input[some_range(input, rng)].to_vec(),
        _ => other[some_range(other, rng)].to_vec(),
    };
    input.splice(range, new);
}

fn assert_well_formed(program: &Program) {
    let end = program.instructions.len();
    for instruction in &program.instructions {
        assert!(instruction.continue_at <= end && instruction.scope < program.scopes.len());
        match &instruction.op {
            Op::Jump(to) | Op::JumpUnless { to, .. } => assert!(*to <= end),
            Op::Set { slot, .. } => assert!(*slot < program.variables.len()),
            Op::Open(cursor) | Op::Close(cursor) | Op::Fetch { cursor, .. } => {
                assert!(*cursor < program.cursors.len());
            }
            _ => {}
        }
    }
    for (at, scope) in program.scopes.iter().enumerate() {
        assert_eq!(scope.parent.is_some_and(|parent| parent < at), at > 0);
        for handler in &scope.handlers {
            assert!(handler.block.contains(&handler.body) && handler.block.end <= end);
        }
    }
}

/// Builds a definition from the texts that the catalog stores.
fn stored_definition(ddl: &ProgramDdl, body: &str) -> String {
    match ddl {
        ProgramDdl::CreateRoutine(routine) => {
            let returns = routine.returns.as_ref().map_or("", |_| "RETURNS INT");
            let (kind, parameters) = (routine.kind().as_str(), &routine.parameters_text);
            format!("CREATE {kind} r({parameters}) {returns}\n{body}")
        }
        ProgramDdl::CreateTrigger(trigger) => {
            let (timing, event) = (trigger.timing, trigger.event);
            format!("CREATE TRIGGER g {timing:?} {event:?} ON t FOR EACH ROW {body}")
        }
        _ => format!("CREATE EVENT e ON SCHEDULE EVERY 1 DAY DO {body}"),
    }
}

/// Checks one input, and returns whether it has a program that compiles.
fn check(text: &str, mode: LexMode) -> bool {
    let mut compiles = false;
    for parsed in parse(text.as_bytes(), mode).unwrap_or_default() {
        if let Statement::Ddl(ddl) = &parsed.statement
            && let Ddl::Program(ddl) = &**ddl
            && let (Ok(Some(program)), Some(body)) = (compile(ddl), ddl.body())
        {
            assert_well_formed(&program);
            let stored = compile_definition(&stored_definition(ddl, &body.text), mode);
            let stored = stored.expect("the stored text compiles");
            assert_eq!(listing(&stored), listing(&program));
            compiles = true;
        }
    }
    compiles
}

#[test]
fn mutated_programs_never_cause_a_panic_or_a_hang() {
    let seconds = std::env::var("ILMENITE_FUZZ_SECONDS").map_or(0, |text| text.parse().expect("a number"));
    let (began, min_inputs) = (Instant::now(), ilmenite_testkit::by_tier(2_000, 200_000));
    let texts = ilmenite_golden::inputs(&crate::golden(), "program");
    let (valid, invalid): (Vec<String>, _) = texts
        .into_iter()
        .partition(|text| check(text, LexMode::default()));
    let mut rng = StdRng::seed_from_u64(ilmenite_testkit::seed());
    let ((send_input, inputs), (send_result, results)) = (channel::<(String, LexMode)>(), channel());
    std::thread::spawn(move || {
        inputs
            .iter()
            .try_for_each(|(text, mode)| send_result.send(check(&text, mode)))
    });
    let (mut tried, mut compiled) = (0u64, 0u64);
    while tried < min_inputs || began.elapsed() < Duration::from_secs(seconds) {
        // Most inputs start as a valid program, because a mutation rarely repairs an invalid one.
        let [mut input, other] = [(); 2].map(|()| {
            let corpus = if rng.random_ratio(4, 5) { &valid } else { &invalid };
            pieces(&corpus[rng.random_range(0..corpus.len())])
        });
        for _ in 0..1 << rng.random_range(0..3) {
            mutate(&mut input, &other, &mut rng);
        }
        let mode = LexMode {
            ansi_quotes: rng.random(),
            no_backslash_escapes: rng.random(),
            pipes_as_concat: rng.random(),
            ..LexMode::default()
        };
        let text = input.concat();
        send_input
            .send((text.clone(), mode))
            .expect("the worker is running");
        match results.recv_timeout(PATIENCE) {
            Ok(compiles) => compiled += u64::from(compiles),
            Err(error) => panic!("input {tried} failed ({error}) in {mode:?}:\n{text}"),
        }
        tried += 1;
    }
    println!("{tried} inputs, {compiled} compiled");
    assert!(compiled >= tried / 25, "the mutations do not reach the compiler");
}
