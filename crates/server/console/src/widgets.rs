//! Formats numbers and times, and renders the HTML fragments that several pages use.

use ilmenite_error::{Error, Result};
use maud::{Html, html};

use crate::result_set::{ResultSet, Row, is_denied};
use crate::sessions::SessionUser;

/// Formats a count, such as `1,234,567`.
pub(crate) fn count(number: f64) -> String {
    let digits = format!("{:.0}", number.max(0.0));
    let mut text = String::new();
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a size, such as `12.3 MiB`.
pub(crate) fn size(bytes: f64) -> String {
    bytesize::ByteSize(bytes as u64).to_string()
}

/// Formats a size and its limit, such as `12.3 MiB of 1.0 GiB`.
pub(crate) fn size_of_limit(bytes: f64, limit_bytes: f64) -> String {
    format!("{} of {}", size(bytes), size(limit_bytes))
}

/// Formats a duration, such as `2 min 5 s`.
pub(crate) fn duration(seconds: f64) -> String {
    let whole = seconds.max(0.0) as u64;
    match whole {
        0..10 => format!("{:.1} s", seconds.max(0.0)),
        10..60 => format!("{whole} s"),
        60..3600 => format!("{} min {} s", whole / 60, whole % 60),
        3600..86_400 => format!("{} h {} min", whole / 3600, whole / 60 % 60),
        _ => format!("{} d {} h", whole / 86_400, whole / 3600 % 24),
    }
}

/// Formats a short duration, such as `340 µs`.
pub(crate) fn latency(seconds: f64) -> String {
    match seconds {
        ..0.001 => format!("{:.0} µs", seconds * 1e6),
        ..1.0 => format!("{:.1} ms", seconds * 1e3),
        _ => duration(seconds),
    }
}

/// Renders the beginning of a statement for a list.
pub(crate) fn excerpt(text: &str) -> Html {
    let text = &without_dump_comments(text);
    let begin = &text[..text.floor_char_boundary(240)];
    html! { code { (begin) @if begin.len() < text.len() { " …" } } }
}

/// Renders a DATETIME that is in UTC. The script converts it to the browser's time zone.
pub(crate) fn time(value: &str) -> Html {
    let seconds = value.get(..19).unwrap_or(value);
    html! {
        time datetime=(format!("{}Z", seconds.replace(' ', "T"))) { (seconds) " UTC" }
    }
}

/// Renders the name of the time zone in which times are shown. The script replaces it with the browser's
/// zone.
pub(crate) fn time_zone() -> Html {
    html! { span.zone { "UTC" } }
}

pub(crate) fn maybe_time(value: Option<&str>) -> Html {
    match value {
        Some(value) => time(value),
        None => html! { span.dim { "–" } },
    }
}

/// Renders a progress bar followed by its percentage.
pub(crate) fn bar(percent: f64, of: &str) -> Html {
    let shown = percent.clamp(0.0, 100.0);
    html! {
        span.bar {
            progress max="100" value=(format!("{shown:.1}")) aria-label=(of) {}
            span { (format!("{shown:.0} %")) }
        }
    }
}

/// Returns a job's state for display, which is normally its STATE column. The state is `blocked` if the job
/// waits for a transaction or another job, and `postponed` if it waits for ADMIN COMPLETE DDL JOBS.
pub(crate) fn job_state(job: Row<'_>) -> &str {
    let is_blocked = job.get("BLOCKED_BY").or(job.get("BLOCKED_BY_JOBS")).is_some();
    match job.text("STATE") {
        _ if job.text("OFFERS") == "complete" => "postponed",
        "running" | "queueing" | "done" if is_blocked => "blocked",
        state => state,
    }
}

/// Renders a job's state as a word, in a colour that indicates its category.
pub(crate) fn state_badge(job: Row<'_>) -> Html {
    let state = job_state(job);
    let category = match state {
        "running" | "queueing" => "active",
        "done" | "synced" => "good",
        "paused" | "pausing" | "blocked" | "postponed" => "waiting",
        _ => "bad",
    };
    html! { span.state.(category) { (state) } }
}

/// Renders links to the earlier jobs that must finish before `job` can start.
pub(crate) fn blocking_jobs(job: Row<'_>) -> Option<Html> {
    let ids = job.get("BLOCKED_BY_JOBS")?.split(',');
    Some(html! {
        @for (nth, id) in ids.enumerate() {
            @if nth > 0 { ", " }
            a href=(format!("/jobs/{id}")) { "job " (id) }
        }
    })
}

/// Renders a result with `draw`. An empty result is shown as the message `nothing`, and an error as a notice.
pub(crate) fn rows_or_message(
    result: Option<&Result<ResultSet>>,
    nothing: &str,
    draw: impl FnOnce(&ResultSet) -> Html,
) -> Html {
    match result {
        Some(Ok(result)) if result.is_empty() => html! { p.empty { (nothing) } },
        Some(Ok(result)) => draw(result),
        Some(Err(error)) => error_notice(error),
        None => html! {},
    }
}

pub(crate) fn error_notice(error: &Error) -> Html {
    html! {
        @if is_denied(error) {
            p.notice { "Your account lacks the privilege to see this. " span.dim { (error.message) } }
        } @else {
            p.notice.bad role="alert" { "Error " (error.code) ": " (error.message) }
        }
    }
}

/// Renders the entries of a `dl.facts` list, and omits those without a value.
pub(crate) fn facts(facts: &[(&str, Option<String>)]) -> Html {
    html! {
        @for (name, fact) in facts {
            @if let Some(fact) = fact { div { dt { (name) } dd { (fact) } } }
        }
    }
}

/// Renders a POST form that includes the CSRF token.
pub(crate) fn post_form(viewer: &SessionUser, action: &str, inside: Html) -> Html {
    html! {
        form method="post" action=(action) {
            input type="hidden" name="token" value=(viewer.form_token);
            (inside)
        }
    }
}

/// Renders a button that opens a popover with an explanation and the form, which prevents accidental clicks.
pub(crate) fn confirmed(id: &str, label: &str, explanation: &str, form: Html) -> Html {
    html! {
        details.confirm id=(id) {
            summary { (label) "…" }
            div.popover {
                p { (explanation) }
                (form)
            }
        }
    }
}

/// Wraps a table in a region that scrolls horizontally, also by keyboard.
pub(crate) fn scrollable(label: &str, table: Html) -> Html {
    html! {
        div.scrollable role="region" aria-label=(label) tabindex="0" { (table) }
    }
}

/// Returns the name of the table that a job changes, as `db.table`, or only the database name if the job has
/// no table.
pub(crate) fn subject(row: Row<'_>) -> String {
    match (row.text("DB_NAME"), row.text("TABLE_NAME")) {
        (database, "") => database.to_owned(),
        (database, table) => format!("{database}.{table}"),
    }
}

/// Returns a job's type without the SQL comment syntax, such as `add index, ingest cloud`.
pub(crate) fn kind(row: Row<'_>) -> String {
    row.text("JOB_TYPE").replace(" /* ", ", ").replace(" */", "")
}

/// Percent-encodes text for a query string.
pub(crate) fn encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// Removes the marks of the executable comments in which a dump writes a trigger, view or event. The recorded
/// statement starts inside the first of them.
fn without_dump_comments(text: &str) -> String {
    let is_dumped = text
        .find("*/")
        .is_some_and(|end| !text[..end].contains(['/', '\'', '"', '`']));
    if !is_dumped {
        return text.to_owned();
    }
    let parts = text
        .split("/*!")
        .map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit()).trim_start());
    parts.map(|part| part.replacen("*/", "", 1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dumped_statements_lose_their_comment_marks() {
        let dumped = "CREATE*/ /*!50017 DEFINER=`a`@`%`*/ /*!50003 TRIGGER t";
        assert_eq!(without_dump_comments(dumped), "CREATE DEFINER=`a`@`%` TRIGGER t");
        for other in ["ALTER /*! x */ TABLE t", "ALTER TABLE t COMMENT '*/'"] {
            assert_eq!(without_dump_comments(other), other);
        }
    }

    #[test]
    fn numbers_have_units() {
        assert_eq!(
            [0.0, 999.0, 1000.0, 1234567.0].map(count),
            ["0", "999", "1,000", "1,234,567"]
        );
        assert_eq!(
            [0.0, 1023.0, 1536.0, 3.0e9].map(size),
            ["0 B", "1023 B", "1.5 KiB", "2.8 GiB"]
        );
        assert_eq!(
            [0.25, 59.9, 125.0, 7265.0, 180_000.0].map(duration),
            ["0.2 s", "59 s", "2 min 5 s", "2 h 1 min", "2 d 2 h"]
        );
    }

    #[test]
    fn time_has_a_machine_readable_value_and_a_zone() {
        let shown = time("2026-12-24 13:30:05.123456").into_string();
        assert_eq!(
            shown,
            r#"<time datetime="2026-12-24T13:30:05Z">2026-12-24 13:30:05 UTC</time>"#
        );
        // A value that is not a time is escaped.
        assert!(!time("é<b>").into_string().contains("<b>"));
    }
}
