//! Checks that the Grafana dashboard and the alert rules use only metric names and labels that the code
//! defines.

use std::collections::BTreeMap;

use ilmenite_tidy::{files, read, root};
use serde_json::Value;

/// The functions in `ilmenite_base::metrics` that register a metric.
const MAKERS: [&str; 6] = [
    "counter",
    "counters",
    "gauge",
    "gauges",
    "histogram",
    "histograms",
];
/// The labels that Prometheus adds automatically.
const ADDED: [&str; 2] = ["instance", "le"];

struct Metric {
    maker: String,
    /// The source text of the registration call after the metric name, which includes the label names.
    rest: String,
}

/// Returns the metrics registered in the source code, by name.
fn metrics() -> BTreeMap<String, Metric> {
    let mut found = BTreeMap::new();
    for file in files(&root().join("crates"), ".rs") {
        let text = read(&file);
        for (at, _) in text.match_indices("\"ilmenite_") {
            let before = text[..at].trim_end();
            let Some(call) = before.strip_suffix('(') else {
                continue;
            };
            let maker = call
                .rsplit(|c: char| !c.is_ascii_alphanumeric() && c != '_')
                .next();
            let (Some(maker), Some((name, rest))) = (maker, text[at + 1..].split_once('"')) else {
                continue;
            };
            if MAKERS.contains(&maker) {
                let rest = rest.split(");").next().unwrap_or_default();
                let rest = rest.chars().take(400).collect();
                let maker = maker.to_owned();
                found.insert(name.to_owned(), Metric { maker, rest });
            }
        }
    }
    assert!(found.len() > 40, "only {} metrics were found", found.len());
    found
}

fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Returns the metrics and labels in a PromQL expression that do not exist.
fn unknown(expression: &str, metrics: &BTreeMap<String, Metric>) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut asked = 0;
    for (at, _) in expression.match_indices("ilmenite_") {
        asked += 1;
        let name: String = expression[at..].chars().take_while(|c| is_name(*c)).collect();
        let part = ["_bucket", "_count", "_sum"]
            .into_iter()
            .find_map(|part| name.strip_suffix(part));
        let metric = match part.and_then(|name| metrics.get(name)) {
            Some(metric) if metric.maker.starts_with("histogram") => metric,
            _ => match metrics.get(&name) {
                Some(metric) if !metric.maker.starts_with("histogram") => metric,
                _ => {
                    wrong.push(name);
                    continue;
                }
            },
        };
        let selected = expression[at + name.len()..].strip_prefix('{');
        let selected = selected
            .and_then(|rest| rest.split_once('}'))
            .map_or("", |(labels, _)| labels);
        let selected = selected
            .split(',')
            .filter_map(|label| label.split(['=', '!']).next());
        let grouped = expression
            .split("by (")
            .skip(1)
            .filter_map(|rest| rest.split_once(')'));
        let grouped = grouped.flat_map(|(labels, _)| labels.split(','));
        for label in selected
            .chain(grouped)
            .map(str::trim)
            .filter(|label| !label.is_empty())
        {
            if !ADDED.contains(&label) && !metric.rest.contains(&format!("\"{label}\"")) {
                wrong.push(format!("label {label} of metric {name}"));
            }
        }
    }
    if asked == 0 {
        wrong.push(format!("the expression uses no Ilmenite metric: {expression}"));
    }
    wrong
}

fn expressions(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                match value {
                    Value::String(text) if name == "expr" => found.push(text.clone()),
                    value => expressions(value, found),
                }
            }
        }
        Value::Array(values) => values.iter().for_each(|value| expressions(value, found)),
        _ => {}
    }
}

#[test]
fn dashboard_and_alerts_use_existing_metrics() {
    let metrics = metrics();
    let dir = root().join("docs/monitoring");
    let dashboard: Value = serde_json::from_str(&read(&dir.join("grafana.json"))).expect("JSON");
    let mut found = Vec::new();
    expressions(&dashboard, &mut found);
    assert!(found.len() > 10, "{found:?}");
    let rules = read(&dir.join("alerts.yml"));
    let of_rules = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("expr: "));
    let of_rules: Vec<String> = of_rules.map(str::to_owned).collect();
    assert_eq!(of_rules.len(), rules.matches("- alert: ").count());
    let all = found.iter().chain(&of_rules);
    let wrong: Vec<String> = all.flat_map(|expression| unknown(expression, &metrics)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn unknown_metrics_and_labels_are_detected() {
    let metrics = metrics();
    for wrong in [
        "rate(ilmenite_no_such_total[5m])",
        "ilmenite_statement_seconds",
        "ilmenite_statement_seconds_bucket{kind=\"select\"}",
        "sum by (node) (ilmenite_memory_bytes)",
        "up",
    ] {
        assert!(!unknown(wrong, &metrics).is_empty(), "{wrong}");
    }
}
