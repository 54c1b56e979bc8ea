//! Collects the metrics for `/metrics`: those that the crates register for the process, and those that are
//! derived from the node's status variables. The derived metrics exist from the start, with the value 0.
//! They describe clients, so a worker does not have them.

use ilmenite_catalog::NodeRole;
use ilmenite_session::{Counter, ERROR_COUNTERS, NodeServices};
use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry, Result, TextEncoder};

/// Returns all metrics in Prometheus's text format.
pub(crate) fn render(engine: &NodeServices) -> Result<String> {
    let mut families = prometheus::gather();
    if engine.catalog.role() == NodeRole::Sql {
        families.extend(derived_metrics(engine)?.gather());
    }
    TextEncoder::new().encode_to_string(&families)
}

fn derived_metrics(engine: &NodeServices) -> Result<Registry> {
    let (metrics, totals) = (Registry::new(), engine.registry.totals());
    let gauge = |name: &str, help: &str, value: usize| {
        let metric = IntGauge::new(name, help)?;
        metric.set(value as i64);
        metrics.register(Box::new(metric))
    };
    let counter = |name: &str, help: &str, source: Counter| {
        let metric = IntCounter::new(name, help)?;
        metric.inc_by(totals.get(source));
        metrics.register(Box::new(metric))
    };
    gauge("ilmenite_connections", "Open sessions.", engine.registry.count())?;
    gauge(
        "ilmenite_connections_limit",
        "The value of max_connections.",
        engine.globals.number("max_connections") as usize,
    )?;
    counter(
        "ilmenite_connections_total",
        "Attempts to connect with the MySQL protocol.",
        Counter::Connections,
    )?;
    counter(
        "ilmenite_connections_failed_total",
        "Connections that ended without a successful login.",
        Counter::Aborted_connects,
    )?;
    counter(
        "ilmenite_connections_over_limit_total",
        "Connections refused because max_connections was reached.",
        Counter::Connection_errors_max_connections,
    )?;
    counter(
        "ilmenite_connections_aborted_total",
        "Sessions that ended without COM_QUIT.",
        Counter::Aborted_clients,
    )?;
    counter(
        "ilmenite_logins_refused_total",
        "Logins that failed authentication, on the MySQL port and the status port.",
        Counter::Ilmenite_logins_refused,
    )?;
    counter(
        "ilmenite_client_received_bytes_total",
        "Uncompressed bytes received from clients.",
        Counter::Bytes_received,
    )?;
    counter(
        "ilmenite_client_sent_bytes_total",
        "Uncompressed bytes sent to clients.",
        Counter::Bytes_sent,
    )?;
    counter(
        "ilmenite_slow_statements_total",
        "Statements that exceeded ilmenite_slow_statement_ms or long_query_time.",
        Counter::Slow_queries,
    )?;
    let help = "Errors returned to clients, by error class.";
    let errors = IntCounterVec::new(Opts::new("ilmenite_statement_errors_total", help), &["class"])?;
    for (class, source) in ERROR_COUNTERS {
        let of_class = errors.with_label_values(&[class.as_str()]);
        of_class.inc_by(totals.get(source));
    }
    metrics.register(Box::new(errors))?;
    Ok(metrics)
}
