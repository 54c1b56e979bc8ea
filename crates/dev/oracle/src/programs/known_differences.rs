//! Recognizes the documented differences, and the bugs of MySQL that no variant of a script avoids.

use super::generator::Step;
use super::replay::Difference;

/// Explains a difference in a statement during which a BEFORE trigger saw NULL in the NOT NULL column of `table`.
pub(super) fn with_null_in_trigger(difference: &Difference, table: &str) -> Option<&'static str> {
    let statement = &difference.script.last()?.sql;
    let any_step_has = |first: &str, second: &str| {
        difference
            .script
            .iter()
            .any(|step| step.sql.contains(first) && step.sql.contains(second))
    };
    // The writes of a CALL are in the definitions of procedures.
    let writer = if statement.starts_with("CALL") {
        "CREATE PROCEDURE"
    } else {
        statement
    };
    let ignores = ["IGNORE", "IGNORE INTO"]
        .iter()
        .any(|words| any_step_has(writer, &format!("{words} {table}")));
    if ignores && any_step_has(&format!("ON {table} FOR EACH"), "SET NEW.b") {
        return Some(
            "If a trigger assigns NULL to a NOT NULL column, IGNORE ends MySQL's statement with 0 affected rows.",
        );
    }
    let mysql_has_more =
        |text| difference.reference.matches(text).count() > difference.ours.matches(text).count();
    if difference.subject == "tables"
        && mysql_has_more("|NULL)")
        && any_step_has(&format!("CREATE TABLE {table}"), "STORED")
    {
        return Some(
            "With a BEFORE trigger, MySQL computes a generated column from the NULL that it then replaces with 0.",
        );
    }
    let writes_again = statement.contains("ON DUPLICATE") || !statement.contains(table);
    (writes_again && (mysql_has_more("1048") || mysql_has_more("1105"))).then_some(
        "MySQL rejects a row for the NULL that a BEFORE trigger saw earlier in the same statement.",
    )
}

/// Explains a difference in one effect of a statement, after which the script can continue.
pub(super) fn of_effect(step: &Step, subject: &str, ours: &str, mysql: &str) -> Option<&'static str> {
    if mysql != ours && mysql.replace("(Error|1305)(Error|1456)", "(Error|1456)") == ours {
        return Some(
            "If a trigger's call exceeds the recursion limit, MySQL adds that the procedure does not exist.",
        );
    }
    if subject == "warnings"
        && ours.contains("(Error|")
        && mysql != ours
        && mysql.replacen("(Error|1364)", "", 1) == ours
    {
        return Some(
            "After a value of INSERT … SELECT has failed, MySQL adds that the next column has no default.",
        );
    }
    let has_more_empty_sets = mysql.len() > ours.len() && mysql.replace("[] ", "") == ours.replace("[] ", "");
    (subject == "results" && step.sql.starts_with("CALL") && has_more_empty_sets)
        .then_some("MySQL sends an empty result set for a query that fails before its first row.")
}

pub(super) fn of_limit(difference: &Difference) -> Option<&'static str> {
    let is_update = difference.script.last()?.sql.starts_with("UPDATE IGNORE");
    (is_update && difference.reference_warnings.contains("Warning|3819")).then_some(
        "A row that UPDATE IGNORE skips because of a CHECK counts towards LIMIT. In MySQL it does not.",
    )
}
