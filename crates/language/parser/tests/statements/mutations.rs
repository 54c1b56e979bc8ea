//! Fuzzes the parser with statements whose tokens are deleted, duplicated or swapped. Parsing must terminate
//! with a statement or an error.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use ilmenite_parser::LexMode;
use ilmenite_testkit::assert_time_limit;
use proptest::prelude::*;

use crate::{golden, properties};

/// The parse timeout. Parsing a few hundred tokens takes well under a millisecond, but the machine may be
/// busy.
const PATIENCE: Duration = Duration::from_secs(60);

static CORPUS: LazyLock<Vec<String>> = LazyLock::new(|| ilmenite_golden::inputs(&golden(), "parse"));

#[derive(Debug, Clone)]
enum Change {
    Cut,
    Double,
    /// Inserts a non-ASCII or delimiter character before the token.
    Insert(char),
    /// Swaps the token with the token this many positions later.
    Swap(usize),
    /// Replaces the token with a token from another statement.
    Replace(prop::sample::Index, prop::sample::Index),
}

fn change() -> impl Strategy<Value = (prop::sample::Index, Change)> {
    let change = prop_oneof![
        Just(Change::Cut),
        Just(Change::Double),
        prop::sample::select("€=ß'\0\u{fffd}😀`\"\\".chars().collect::<Vec<_>>()).prop_map(Change::Insert),
        (1..8usize).prop_map(Change::Swap),
        any::<(prop::sample::Index, prop::sample::Index)>().prop_map(|(s, t)| Change::Replace(s, t)),
    ];
    (any::<prop::sample::Index>(), change)
}

/// Splits a text into approximate tokens: words, numbers, runs of white space and single other characters.
fn tokens(text: &str) -> Vec<String> {
    let kind = |c: char| match c {
        c if c.is_alphanumeric() || c == '_' => 1,
        c if c.is_whitespace() => 2,
        _ => 0,
    };
    let mut tokens: Vec<String> = Vec::new();
    let mut before = 0;
    for c in text.chars() {
        match tokens.last_mut() {
            Some(last) if kind(c) != 0 && kind(c) == before => last.push(c),
            _ => tokens.push(c.to_string()),
        }
        before = kind(c);
    }
    tokens
}

fn apply(tokens: &mut Vec<String>, at: prop::sample::Index, change: Change) {
    if tokens.is_empty() {
        return;
    }
    let at = at.index(tokens.len());
    match change {
        Change::Cut => {
            tokens.remove(at);
        }
        Change::Double => tokens.insert(at, tokens[at].clone()),
        Change::Insert(c) => tokens.insert(at, c.to_string()),
        Change::Swap(ahead) => {
            let other = (at + ahead) % tokens.len();
            tokens.swap(at, other);
        }
        Change::Replace(statement, token) => {
            let others = self::tokens(statement.get::<String>(&CORPUS));
            tokens[at].clone_from(token.get(&others));
        }
    }
}

/// Parses texts on a separate thread, so that an infinite loop is detected by a timeout.
struct Worker {
    texts: Sender<(String, LexMode)>,
    done: Receiver<bool>,
}

impl Worker {
    fn start() -> Worker {
        let (texts, incoming) = channel::<(String, LexMode)>();
        let (outgoing, done) = channel();
        std::thread::spawn(move || {
            for (text, mode) in incoming {
                let read = properties::check(text.as_bytes(), mode);
                if outgoing.send(read).is_err() {
                    return;
                }
            }
        });
        Worker { texts, done }
    }

    /// Returns whether the text parses. Fails if the parser panics or times out.
    fn read(&self, text: &str, mode: LexMode) -> Result<bool, TestCaseError> {
        let began = Instant::now();
        let sent = self
            .texts
            .send((text.to_owned(), mode))
            .map_err(|e| e.to_string());
        let read = sent.and_then(|()| self.done.recv_timeout(PATIENCE).map_err(|e| e.to_string()));
        assert_time_limit(began.elapsed(), Duration::from_secs(5), text);
        read.map_err(|e| TestCaseError::fail(format!("{e}, reading: {text}")))
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ilmenite_testkit::by_tier(500, 4000)))]

    #[test]
    fn mutated_statements_parse_or_fail_without_panic_or_hang(
        statement in any::<prop::sample::Index>(),
        changes in prop::collection::vec(change(), 1..12),
        bits in 0..64u8,
    ) {
        static WORKER: LazyLock<Mutex<Worker>> = LazyLock::new(|| Mutex::new(Worker::start()));
        let mut tokens = tokens(statement.get::<String>(&CORPUS));
        for (at, change) in changes {
            apply(&mut tokens, at, change);
        }
        let mode = properties::mode_of(bits);
        let mut worker = WORKER.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        let read = worker.read(&tokens.concat(), mode);
        if read.is_err() {
            // The worker is stuck or has panicked, so start a new one for the next case, which may be a
            // shrunk input.
            *worker = Worker::start();
        }
        read?;
    }
}

/// Deep nesting must be rejected at some depth, and must not cause exponential parse time before that.
#[test]
fn deeply_nested_input_is_parsed_or_rejected_quickly() {
    let worker = Worker::start();
    for (open, inner, close) in [
        ("(", "1", ")"),
        ("(SELECT ", "1", ")"),
        ("NOT ", "1", ""),
        ("- ", "1", ""),
        ("INTERVAL ", "1", " DAY"),
        ("INTERVAL(", "1", ")"),
        ("CHAR(", "1", ")"),
        ("CASE WHEN ", "1", " THEN 1 END"),
        ("f(", "1", ")"),
        ("CAST(", "1", " AS CHAR)"),
        ("1 + (", "1", ")"),
        ("a IN (", "1", ")"),
        ("EXISTS (SELECT ", "1", ")"),
        ("a BETWEEN ", "1", " AND 2"),
        ("TRIM(", "1", ")"),
        ("EXTRACT(DAY FROM ", "1", ")"),
        ("ROW(", "1", ", 2)"),
        ("(", "SELECT 1", ") UNION SELECT 2"),
        ("(SELECT * FROM ", "t", ") x"),
        ("(WITH c AS ", "(SELECT 1)", " TABLE c)"),
        ("t JOIN ", "t", " ON 1"),
        ("(t, ", "t", ")"),
        ("{OJ ", "t", "}"),
        ("SUM(a) OVER (ORDER BY ", "1", ")"),
        ("(", "1", " + 1 + 1 + 1)"),
        ("", "1", " IS DISTINCT FROM 1"),
    ] {
        for depth in [3, 30, 120, 250, 3000] {
            let text = format!("SELECT {}{inner}{}", open.repeat(depth), close.repeat(depth));
            worker.read(&text, LexMode::default()).expect("an end");
            let text = format!(
                "SELECT * FROM {}{inner}{}",
                open.repeat(depth),
                close.repeat(depth)
            );
            worker.read(&text, LexMode::default()).expect("an end");
        }
    }
}

#[test]
fn chains_are_limited_only_if_they_deepen_the_tree() {
    let worker = Worker::start();
    let is_valid = |first: &str, link: &str, count| {
        worker
            .read(
                &format!("SELECT {first}{}", link.repeat(count)),
                LexMode::default(),
            )
            .unwrap()
    };
    for link in [
        " OR a = 1",
        " AND a",
        " OR a AND b",
        " UNION ALL SELECT 1",
        " INTERSECT SELECT 1",
        ", a + 1",
    ] {
        assert!(is_valid("1", link, 3000), "{link}");
    }
    for (first, link) in [
        ("1", " + 1"),
        ("1", " IS NULL"),
        ("1", " EXCEPT SELECT 1"),
        ("1 FROM t", " JOIN t"),
    ] {
        assert!(is_valid(first, link, 499), "{link}");
        assert!(!is_valid(first, link, 600), "{link}");
    }
}
