//! Variants of a statement, which show by experiment that MySQL's result is an accident.
//!
//! A variant has the same meaning as its statement according to MySQL's manual. It is written as comments:
//! `/*name: text*/` inserts the text, and `/*name:+ hint*/` inserts an optimizer hint.

use super::generator::Step;

/// The variants that select a plan for a trial.
pub(super) const PLANS: [&str; 4] = ["a", "b", "c", ""];

/// The variant in which another session runs FLUSH TABLES before each statement.
pub(super) const FLUSH: &str = "flush";

/// The variants of whole scripts that avoid a bug of MySQL, each with a description of the bug.
pub(super) const WORKAROUNDS: [(&str, &str); 3] = [
    (
        "result",
        "MySQL ends a failed query's result with an obsolete EOF packet, so the client misses the later results.",
    ),
    (
        FLUSH,
        "MySQL rejects a row for the NULL that a BEFORE trigger saw in an earlier statement.",
    ),
    (
        "block",
        "MySQL loses track of its handlers if a variable's default raises a condition that its own block handles.",
    ),
];

/// The variant in which the statements of [`with_error_probe`] record their errors.
pub(super) const PROBE: &str = "probe";

/// Makes a program's statement append its error code to `@probed_errors` in the variant [`PROBE`]. IGNORE reports a
/// long string as 1265 instead of 1406. That has the SQLSTATE of a warning, so only the row count shows a failure.
pub(super) fn with_error_probe(sql: &str) -> String {
    format!(
        "/*{PROBE}: BEGIN DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN \
         GET STACKED DIAGNOSTICS CONDITION 1 @probed = MYSQL_ERRNO; \
         SET @probed_errors = CONCAT(@probed_errors, ' ', @probed); RESIGNAL; END; \
         DECLARE EXIT HANDLER FOR 1265 BEGIN GET STACKED DIAGNOSTICS @probed = ROW_COUNT; \
         SET @probed_errors = CONCAT(@probed_errors, IF(@probed < 0, ' 1406', '')); RESIGNAL; END; */{sql}/*{PROBE}:; END*/"
    )
}

/// Returns the script with `OLD.id` for `NEW.id` in its BEFORE UPDATE triggers, or `None` if that changes nothing
/// or the last statement assigns the key. MySQL takes any mention of `NEW.id` for an assignment to the scanned key.
pub(super) fn without_new_key(script: &[Step]) -> Option<Vec<Step>> {
    let mentions_key = |step: &Step| step.sql.contains("BEFORE UPDATE") && step.sql.contains("NEW.id");
    if !script.iter().any(mentions_key) || script.last()?.sql.contains("id = id +") {
        return None;
    }
    let mut script = script.to_vec();
    for step in script.iter_mut().filter(|step| mentions_key(step)) {
        step.sql = step.sql.replace("NEW.id", "OLD.id");
    }
    Some(script)
}

/// Returns a trial with a window's sort key moved into a materialized derived table, if it has such a key.
pub(super) fn with_stored_window_key(trial: &Step) -> Option<Step> {
    let (key, rest) = trial
        .sql
        .split_once("RANK() OVER (ORDER BY ")?
        .1
        .split_once(") FROM ")?;
    let sql = format!(
        "SELECT RANK() OVER (ORDER BY k) FROM (SELECT id, {key} k FROM {rest} LIMIT 1000) q ORDER BY id"
    );
    Some(Step { sql, ..trial.clone() })
}

/// Returns a trial with a defined order of rows, if it is an UPDATE that a subquery can drive.
pub(super) fn with_row_order(trial: &Step) -> Option<Step> {
    (trial.sql.starts_with("UPDATE") && trial.sql.contains("WHERE id IN")).then(|| Step {
        sql: format!("{} ORDER BY id", trial.sql),
        ..trial.clone()
    })
}

/// Returns the variant `name` of a statement, without the comments of other variants.
pub(super) fn variant(sql: &str, name: &str) -> String {
    let mut pieces = sql.split("/*");
    let mut result = String::from_iter(pieces.next());
    for (comment, rest) in pieces.filter_map(|piece| piece.split_once("*/")) {
        match comment.split_once(':').filter(|(own, _)| *own == name) {
            Some((_, hint)) if hint.starts_with('+') => result += &format!("/*{hint} */"),
            Some((_, text)) => result += text,
            None => {}
        }
        result += rest;
    }
    result
}
