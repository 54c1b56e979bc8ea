//! Generates the table of events, as the dump that mysqldump would write of it.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};

use crate::data::mix;

pub(super) const ROWS_PER_ACCOUNT: u64 = 20;
const ROWS_PER_INSERT: u64 = 3000;
const MAX_NOTE_WORDS: u64 = 30;
const KINDS: [&str; 12] = [
    "signup", "login", "logout", "view", "search", "cart", "checkout", "payment", "refund", "review",
    "invite", "export",
];
const WORDS: [&str; 16] = [
    "the", "order", "was", "late", "customer", "asked", "for", "a", "refund", "because", "parcel", "arrived",
    "open", "please", "call", "back",
];

/// The primary key of the table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::all) enum Key {
    /// The ascending `id`. The UUID has a unique index.
    Integer,
    /// The random UUID. `id` has a unique index.
    Uuid,
}

impl Key {
    pub(super) fn column(self) -> &'static str {
        match self {
            Key::Integer => "id",
            Key::Uuid => "ref",
        }
    }

    fn create_table(self) -> String {
        let unique = if self == Key::Integer { "ref" } else { "id" };
        format!(
            "CREATE TABLE events (id BIGINT NOT NULL AUTO_INCREMENT, account INT NOT NULL, \
             ref CHAR(36) NOT NULL, kind VARCHAR(20) NOT NULL, \
             at DATETIME(3) NOT NULL, amount DECIMAL(12,2) NOT NULL, note TEXT, meta JSON, \
             PRIMARY KEY ({}), UNIQUE KEY by_{unique} ({unique}), KEY by_account (account, at), KEY by_kind (kind)) \
             CHARSET utf8mb4",
            self.column()
        )
    }
}

pub(super) fn time_of(id: u64) -> DateTime {
    date(2024, 1, 1).at(0, 0, 0, 0) + SignedDuration::from_millis(id as i64 * 1733)
}

fn uuid(id: u64) -> String {
    let mut text = format!("{:016x}{:016x}", mix(id << 4), mix(id << 4 | 1));
    [20, 16, 12, 8].into_iter().for_each(|at| text.insert(at, '-'));
    text
}

/// Returns the parenthesized values of one row in a table of `rows`.
pub(super) fn values(id: u64, rows: u64) -> String {
    let random = |n: u64| mix(id << 4 | n);
    let word = |n: u64| WORDS[(mix(random(5) ^ n) % 16) as usize];
    let note = Vec::from_iter((0..random(6) % (MAX_NOTE_WORDS + 1)).map(word));
    format!(
        "({id},{},'{}','{}','{}',{}.{:02},'{}','{{\"plan\": \"p{}\", \"seats\": {}}}')",
        random(2) % rows.div_ceil(ROWS_PER_ACCOUNT),
        uuid(id),
        KINDS[(random(3) % 12) as usize],
        time_of(id).strftime("%Y-%m-%d %H:%M:%S%.3f"),
        random(4) % 1000,
        random(7) % 100,
        note.join(" "),
        random(8) % 5,
        random(9) % 50,
    )
}

/// Writes the dump, whose rows are in the order of the primary key. It starts no transaction.
pub(super) fn write_dump(path: &Path, key: Key, rows: u64) -> std::io::Result<()> {
    let mut ids = Vec::from_iter(1..=rows);
    if key == Key::Uuid {
        ids.sort_by_cached_key(|id| uuid(*id));
    }
    let mut out = BufWriter::new(File::create(path)?);
    writeln!(
        out,
        "SET NAMES utf8mb4, UNIQUE_CHECKS = 0, FOREIGN_KEY_CHECKS = 0;"
    )?;
    writeln!(out, "{};\nLOCK TABLES events WRITE;", key.create_table())?;
    writeln!(out, "/*!40000 ALTER TABLE events DISABLE KEYS */;")?;
    for ids in ids.chunks(ROWS_PER_INSERT as usize) {
        let list = Vec::from_iter(ids.iter().map(|id| values(*id, rows)));
        writeln!(out, "INSERT INTO events VALUES {};", list.join(","))?;
    }
    writeln!(out, "/*!40000 ALTER TABLE events ENABLE KEYS */;\nUNLOCK TABLES;")?;
    out.flush()
}
