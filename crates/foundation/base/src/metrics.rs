//! Creates metrics in the default Prometheus registry.
//!
//! Names and buckets are constants, so an invalid one panics in the first test that uses it. A duplicate name
//! is only logged, because it merely leaves that metric off the metrics page.

pub use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use prometheus::{HistogramOpts, Opts};

pub fn counter(name: &str, help: &str) -> IntCounter {
    register(name, IntCounter::new(name, help))
}

/// Registers a family of counters, with one counter per combination of label values.
pub fn counters(name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    register(name, IntCounterVec::new(Opts::new(name, help), labels))
}

pub fn gauge(name: &str, help: &str) -> IntGauge {
    register(name, IntGauge::new(name, help))
}

/// Registers a family of gauges, with one gauge per combination of label values.
pub fn gauges(name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
    register(name, IntGaugeVec::new(Opts::new(name, help), labels))
}

/// Registers a histogram. `buckets` lists the upper bounds in ascending order.
pub fn histogram(name: &str, help: &str, buckets: Vec<f64>) -> Histogram {
    let opts = HistogramOpts::new(name, help).buckets(buckets);
    register(name, Histogram::with_opts(opts))
}

/// Registers a family of histograms, with one histogram per combination of label values.
pub fn histograms(name: &str, help: &str, labels: &[&str], buckets: Vec<f64>) -> HistogramVec {
    let opts = HistogramOpts::new(name, help).buckets(buckets);
    register(name, HistogramVec::new(opts, labels))
}

/// Returns `count` bucket bounds. The first is `start`, and each later bound is `factor` times the previous
/// one.
pub fn exponential_buckets(start: f64, factor: f64, count: usize) -> Vec<f64> {
    let bounds = std::iter::successors(Some(start), |bound| Some(bound * factor));
    bounds.take(count).collect()
}

fn register<C: prometheus::core::Collector + Clone + 'static>(
    name: &str,
    created: prometheus::Result<C>,
) -> C {
    let collector = created.unwrap_or_else(|e| unreachable!("metric {name}: {e}"));
    if let Err(e) = prometheus::default_registry().register(Box::new(collector.clone())) {
        tracing::warn!(metric = name, error = %e, "metric not registered");
    }
    collector
}
