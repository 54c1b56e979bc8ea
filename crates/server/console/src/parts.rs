//! The pieces that pages are made of: numbers with units, times, bars, and what there is to say when there is nothing to show.

use ilmenite_error::{Error, Result};
use maud::{Markup, html};

use crate::answer::{Answer, Row, is_denied};
use crate::visitors::Visitor;

/// `1,234,567`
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

/// `12.3 MiB`
pub(crate) fn size(bytes: f64) -> String {
    let units = ["bytes", "KiB", "MiB", "GiB", "TiB"];
    let mut number = bytes.max(0.0);
    let mut unit = 0;
    while number >= 1024.0 && unit + 1 < units.len() {
        number /= 1024.0;
        unit += 1;
    }
    let digits = usize::from(unit > 0 && number < 100.0);
    format!("{number:.digits$} {}", units[unit])
}

/// `12.3 MiB of 1.0 GiB`
pub(crate) fn part_of(bytes: f64, limit_bytes: f64) -> String {
    format!("{} of {}", size(bytes), size(limit_bytes))
}

/// `2 min 5 s`
pub(crate) fn span(seconds: f64) -> String {
    let whole = seconds.max(0.0) as u64;
    match whole {
        0..10 => format!("{:.1} s", seconds.max(0.0)),
        10..60 => format!("{whole} s"),
        60..3600 => format!("{} min {} s", whole / 60, whole % 60),
        3600..86_400 => format!("{} h {} min", whole / 3600, whole / 60 % 60),
        _ => format!("{} d {} h", whole / 86_400, whole / 3600 % 24),
    }
}

/// `340 µs`
pub(crate) fn latency(seconds: f64) -> String {
    match seconds {
        ..0.001 => format!("{:.0} µs", seconds * 1e6),
        ..1.0 => format!("{:.1} ms", seconds * 1e3),
        _ => span(seconds),
    }
}

/// The begin of a statement, for a list of them.
pub(crate) fn excerpt(text: &str) -> Markup {
    let begin = &text[..text.floor_char_boundary(240)];
    html! { code { (begin) @if begin.len() < text.len() { " …" } } }
}

/// A DATETIME in UTC. The script tells it in the reader's zone.
pub(crate) fn time(value: &str) -> Markup {
    let seconds = value.get(..19).unwrap_or(value);
    html! {
        time datetime=(format!("{}Z", seconds.replace(' ', "T"))) { (seconds) " UTC" }
    }
}

pub(crate) fn maybe_time(value: Option<&str>) -> Markup {
    match value {
        Some(value) => time(value),
        None => html! { span.dim { "–" } },
    }
}

/// How far, with the same as text.
pub(crate) fn bar(percent: f64, of: &str) -> Markup {
    let shown = percent.clamp(0.0, 100.0);
    html! {
        span.bar {
            progress max="100" value=(format!("{shown:.1}")) aria-label=(of) {}
            span { (format!("{shown:.0} %")) }
        }
    }
}

/// A job's state, in a colour of its kind and always in words.
pub(crate) fn state(state: &str) -> Markup {
    let kind = match state {
        "running" | "queueing" => "going",
        "done" | "synced" => "good",
        "paused" | "pausing" => "held",
        _ => "bad",
    };
    html! { span.state.(kind) { (state) } }
}

/// It is built, and its publish is postponed.
pub(crate) fn awaits_word(job: Row<'_>) -> bool {
    job.text("OFFERS") == "complete"
}

/// What such a job has for a state.
pub(crate) fn awaiting() -> Markup {
    html! { span.state.held { "built, waits for you" } }
}

/// Rows, or why there are none to be seen.
pub(crate) fn list(
    answer: Option<&Result<Answer>>,
    nothing: &str,
    draw: impl FnOnce(&Answer) -> Markup,
) -> Markup {
    match answer {
        Some(Ok(answer)) if answer.is_empty() => html! { p.empty { (nothing) } },
        Some(Ok(answer)) => draw(answer),
        Some(Err(error)) => trouble(error),
        None => html! {},
    }
}

/// Why something cannot be shown.
pub(crate) fn trouble(error: &Error) -> Markup {
    html! {
        @if is_denied(error) {
            p.notice { "Your account may not see this. " span.dim { (error.message) } }
        } @else {
            p.notice.bad role="alert" { "Error " (error.code) ": " (error.message) }
        }
    }
}

/// A form that has something done.
pub(crate) fn order(visitor: &Visitor, action: &str, inside: Markup) -> Markup {
    html! {
        form method="post" action=(action) {
            input type="hidden" name="token" value=(visitor.form_token);
            (inside)
        }
    }
}

/// What is not to be done by a slip: the button is behind another one, with what would happen.
pub(crate) fn confirmed(id: &str, word: &str, what: &str, form: Markup) -> Markup {
    html! {
        details.confirm id=(id) {
            summary { (word) "…" }
            div.sheet {
                p { (what) }
                (form)
            }
        }
    }
}

/// A table that may be wider than the screen: it scrolls by itself, also by keyboard.
pub(crate) fn wide(label: &str, table: Markup) -> Markup {
    html! {
        div.wide role="region" aria-label=(label) tabindex="0" { (table) }
    }
}

/// `db.table`, or only the database.
pub(crate) fn subject(row: Row<'_>) -> String {
    match (row.text("DB_NAME"), row.text("TABLE_NAME")) {
        (database, "") => database.to_owned(),
        (database, table) => format!("{database}.{table}"),
    }
}

/// `add index, ingest cloud`: a job's type has how it is done as a comment.
pub(crate) fn kind(row: Row<'_>) -> String {
    row.text("JOB_TYPE").replace(" /* ", ", ").replace(" */", "")
}

/// Part of an address.
pub(crate) fn encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_units() {
        assert_eq!(
            [0.0, 999.0, 1000.0, 1234567.0].map(count),
            ["0", "999", "1,000", "1,234,567"]
        );
        assert_eq!(
            [0.0, 1023.0, 1536.0, 3.0e9].map(size),
            ["0 bytes", "1023 bytes", "1.5 KiB", "2.8 GiB"]
        );
        assert_eq!(
            [0.25, 59.9, 125.0, 7265.0, 180_000.0].map(span),
            ["0.2 s", "59 s", "2 min 5 s", "2 h 1 min", "2 d 2 h"]
        );
    }

    #[test]
    fn times_are_for_machines_and_people() {
        let shown = time("2026-12-24 13:30:05.123456").into_string();
        assert_eq!(
            shown,
            r#"<time datetime="2026-12-24T13:30:05Z">2026-12-24 13:30:05 UTC</time>"#
        );
        // What is no time harms nobody.
        assert!(!time("é<b>").into_string().contains("<b>"));
    }
}
