//! Converts a job to an OpenTelemetry trace in OTLP JSON. The job's span contains spans for its time in the
//! queue, its sampled phases and, while the job is active, its subtasks. The trace is built on request from
//! the system tables.

use ilmenite_base::clock;
use serde_json::{Value, json};

use crate::result_set::{ResultSet, Row};
use crate::widgets;

const SPAN_KIND_INTERNAL: u8 = 1;
const STATUS_CODE_ERROR: u8 = 2;

/// Column names and the span attributes to which they map.
const ATTRIBUTES: [(&str, &str); 6] = [
    ("DB_NAME", "db.namespace"),
    ("TABLE_NAME", "db.collection.name"),
    ("QUERY", "db.query.text"),
    ("ADDRESS", "ilmenite.node"),
    ("JOB_ID", "ilmenite.job"),
    ("STATE", "ilmenite.state"),
];

pub(super) fn trace(job: Row<'_>, samples: &ResultSet, subtasks: &ResultSet) -> Value {
    // A span that has not ended is reported as ending now.
    let now = clock::since_epoch().as_nanos() as u64;
    let nanos = |row: Row<'_>, column| {
        let time = format!("{}Z", row.text(column)).parse::<jiff::Timestamp>();
        time.map_or(now, |time| time.as_nanosecond() as u64)
    };
    let created = nanos(job, "CREATE_TIME");
    let trace_id = format!("{created:016x}{:0>16}", job.text("JOB_ID"));
    let span_id = |nth: usize| format!("{:016x}", nth + 1);
    let mut spans = Vec::new();
    let mut add = |name: &str, start: u64, end: u64, about: Option<Row<'_>>| {
        let attributes = ATTRIBUTES
            .iter()
            .filter_map(|(column, key)| Some(attribute(key, about?.get(column)?)));
        let mut span = json!({
            "traceId": trace_id,
            "spanId": span_id(spans.len()),
            "name": name,
            "kind": SPAN_KIND_INTERNAL,
            "startTimeUnixNano": start.to_string(),
            "endTimeUnixNano": end.max(start).to_string(),
            "attributes": attributes.collect::<Value>(),
        });
        if !spans.is_empty() {
            span["parentSpanId"] = span_id(0).into();
        }
        if let Some(error) = about.and_then(|row| row.get("ERROR")) {
            span["status"] = json!({ "code": STATUS_CODE_ERROR, "message": error });
        }
        spans.push(span);
    };
    let ended = nanos(job, "END_TIME");
    add(&widgets::kind(job), created, ended, Some(job));
    add("queueing", created, nanos(job, "START_TIME").min(ended), None);
    let samples: Vec<Row<'_>> = samples.rows().collect();
    for phase in
        samples.chunk_by(|a, b| a.get("PHASE") == b.get("PHASE") && a.get("END_TIME") == b.get("START_TIME"))
    {
        let (first, last) = (phase[0], phase[phase.len() - 1]);
        add(
            first.text("PHASE"),
            nanos(first, "START_TIME"),
            nanos(last, "END_TIME"),
            None,
        );
    }
    for subtask in subtasks
        .rows()
        .rev()
        .filter(|row| row.get("START_TIME").is_some())
    {
        let name = format!("{} subtask", subtask.text("STEP"));
        add(
            &name,
            nanos(subtask, "START_TIME"),
            nanos(subtask, "END_TIME"),
            Some(subtask),
        );
    }
    json!({ "resourceSpans": [{
        "resource": { "attributes": [attribute("service.name", "ilmenite")] },
        "scopeSpans": [{ "scope": { "name": "ilmenite.ddl" }, "spans": spans }],
    }] })
}

fn attribute(key: &str, text: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": text } })
}
