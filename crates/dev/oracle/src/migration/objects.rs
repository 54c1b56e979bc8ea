//! Generates views and stored programs whose results depend on the settings of the session that created them.

use super::source::{SQL_MODES, TIME_ZONES};
use crate::rng::OracleRng;

const EXPRESSIONS: &[&str] = &[
    "'a' = 'A'",
    "'a' = 'a '",
    "'ä' < 'b'",
    "'1' || '0'",
    "LENGTH('a\\\\b')",
    "HEX('ä')",
];
const CONNECTION_COLLATIONS: &[&str] = &[
    "utf8mb4_0900_ai_ci",
    "utf8mb4_bin",
    "utf8mb4_general_ci",
    "utf8_general_ci",
    "latin1_swedish_ci",
];

/// The statements whose outcomes must be the same on each server that becomes the primary. They use the
/// table of [`probe_table`], and leave it empty.
pub(super) const WRITE_PROBE: [&str; 7] = [
    "BEGIN",
    "INSERT INTO probe (id, at, price) VALUES (1, '2020-01-01 03:00:00', 1.14)",
    "INSERT INTO probe (id, day) VALUES (2, '0000-00-00')",
    "INSERT INTO probe (id, day) VALUES (3, '2021-02-31')",
    "INSERT INTO probe (id, word) VALUES (4, 'too long')",
    "SELECT id, UNIX_TIMESTAMP(at), day, word, word = 'A', price, note FROM probe ORDER BY id",
    "ROLLBACK",
];

pub(super) fn probe_table(rng: &mut OracleRng) -> [String; 2] {
    [
        "CREATE TABLE probe (id INT PRIMARY KEY, at TIMESTAMP NULL DEFAULT '2001-02-03 04:05:06', day DATE, \
         word VARCHAR(3) DEFAULT 'a', price DOUBLE(8,2), note VARCHAR(20))"
            .into(),
        format!(
            "CREATE TRIGGER annotate BEFORE INSERT ON probe FOR EACH ROW SET NEW.note = {}",
            rng.pick(EXPRESSIONS)
        ),
    ]
}

pub(super) fn session_setting(rng: &mut OracleRng) -> String {
    match rng.below(8) {
        0..=2 => format!("SET collation_connection = {}", rng.pick(CONNECTION_COLLATIONS)),
        3..=5 => format!("SET sql_mode = {}", rng.pick(SQL_MODES)),
        6 => format!("SET time_zone = {}", rng.pick(TIME_ZONES)),
        _ => format!("SET foreign_key_checks = {}", rng.below(2)),
    }
}

/// Returns the statement that creates a view or a program. Every view has the columns `id` and `state`, and
/// every function whose name starts with `f` takes one string.
pub(super) fn create(rng: &mut OracleRng, table: &str, serial: usize) -> String {
    let expression = rng.pick(EXPRESSIONS);
    match rng.below(8) {
        0..=2 => format!(
            "CREATE VIEW v{serial} AS SELECT id, IF(n > 0, 'Paid', 'Open') AS state, {expression} AS e \
             FROM {table}{}",
            rng.pick(&["", " WHERE code >= 'B'"])
        ),
        3 | 4 => format!(
            "CREATE FUNCTION f{serial}(word VARCHAR(8)) RETURNS VARCHAR(40) DETERMINISTIC \
             RETURN CONCAT(word = 'A', ':', {expression})"
        ),
        5 | 6 => format!(
            "CREATE TRIGGER r{serial} BEFORE {} ON {table} FOR EACH ROW SET NEW.n = (NEW.n + 1) % 3",
            rng.pick(&["INSERT", "UPDATE"])
        ),
        _ => format!(
            "CREATE EVENT job{serial} ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' {} DO DELETE FROM {table}",
            rng.pick(&["ENABLE", "ENABLE", "DISABLE"])
        ),
    }
}
