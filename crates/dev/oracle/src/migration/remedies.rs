//! Changes the source in the way that a refusal of `ilmenite migrate --check` suggests.

use regex::Regex;

use super::source::REMOVE_FILTER;

/// Returns the lines of the check's output that report an error or an obstacle.
pub(super) fn refusals(output: &str) -> Vec<String> {
    let is_refusal = |line: &&str| {
        ["obstacle:", "error:", "ilmenite:"]
            .iter()
            .any(|kind| line.starts_with(kind))
    };
    let lines = output.lines().filter(|line| !is_summary(line));
    lines.filter(is_refusal).map(String::from).collect()
}

/// Returns whether an error line only counts the obstacles.
pub(super) fn is_summary(line: &str) -> bool {
    line.contains("would prevent a cut-over")
}

/// Returns whether the refusal is resolved at the cut-over, so that the copy runs with the original setting.
pub(super) fn is_deferred(refusal: &str) -> bool {
    ["OFF_PERMISSIVE", "--trust-accounts", "--accept-differences"]
        .iter()
        .any(|remedy| refusal.contains(remedy))
}

fn matches<'a>(pattern: &str, text: &'a str) -> Vec<&'a str> {
    let pattern = Regex::new(pattern).expect("the patterns are constants");
    pattern.find_iter(text).map(|found| found.as_str()).collect()
}

/// Returns statements for the source, of which some may fail. An object whose refusal `has_persisted` after
/// the other remedies is dropped.
pub(super) fn statements(refusal: &str, has_persisted: bool) -> Vec<String> {
    let settings = matches(r"SET GLOBAL \w+ = ('[^']*'|\w+)", refusal);
    let mut statements: Vec<String> = settings.into_iter().map(String::from).collect();
    if refusal.contains("lc_time_names") {
        statements.push("SET GLOBAL lc_time_names = 'en_US'".into());
    }
    if refusal.contains("filter") {
        statements.extend(REMOVE_FILTER.map(String::from));
    }
    let Some(&object) = matches(r"shop\.[a-z]+\d+", refusal).first() else {
        return statements;
    };
    if has_persisted {
        let kinds = ["TABLE", "VIEW", "FUNCTION", "TRIGGER", "EVENT"];
        statements.extend(kinds.map(|kind| format!("DROP {kind} IF EXISTS {object}")));
    } else if refusal.contains("COMPRESSED") {
        let columns = matches(r"shop\.[a-z]+\d+\.\w+", refusal)
            .into_iter()
            .filter_map(|column| column.rsplit_once('.'));
        statements.extend(columns.map(|(table, column)| format!("ALTER TABLE {table} MODIFY {column} TEXT")));
    } else if let Some(column) = matches(r"\b(g_\w+|[ac]\d+|code|parent)\b", refusal).first() {
        statements.push(format!("ALTER TABLE {object} DROP COLUMN g_{column}"));
        statements.push(match column.starts_with("g_") {
            true => format!("ALTER TABLE {object} DROP COLUMN {column}"),
            false => format!("ALTER TABLE {object} MODIFY {column} VARBINARY(100)"),
        });
    } else if refusal.contains("InnoDB") {
        statements.push(format!("ALTER TABLE {object} ENGINE = InnoDB"));
    } else if refusal.contains("collation") {
        statements.push(format!("ALTER TABLE {object} CONVERT TO CHARACTER SET utf8mb4"));
    }
    statements
}
