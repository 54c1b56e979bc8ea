//! Tests functions that depend on the evaluation context: cancellation, the time zone and random numbers.

use super::*;
use ilmenite_testkit::assert_time_limit;
use ilmenite_types::time_zone;

#[test]
fn cancellation_interrupts_sleep_and_benchmark() {
    let ctx = context();
    ctx.cancel.cancel();
    let started = std::time::Instant::now();
    assert_eq!(run("SLEEP(86400)", &ctx), "1");
    assert_time_limit(started.elapsed(), std::time::Duration::from_secs(5), "SLEEP");
    assert!(run("BENCHMARK(1000000000, 1+1)", &ctx).starts_with("ERROR 1317"));
}

#[test]
fn time_functions_use_the_session_time_zone() {
    let zone = time_zone("+02:00").expect("a zone");
    let ctx = EvalContext::new(StatementFacts {
        time_zone: zone,
        ..facts()
    });
    assert_eq!(run("NOW()", &ctx), "2024-03-15 12:20:30");
    assert_eq!(run("FROM_UNIXTIME(0)", &ctx), "1970-01-01 02:00:00");
    assert_eq!(run("UNIX_TIMESTAMP('1970-01-01 02:00:00')", &ctx), "0");
    assert_eq!(run("UTC_TIMESTAMP()", &ctx), "2024-03-15 10:20:30");
    assert!(time_zone("+14:01").is_none());
    assert!(time_zone("Europe/Berlin").is_some());
}

#[test]
fn random_numbers_are_between_zero_and_one_and_differ() {
    let ctx = context();
    let (a, b) = (run("RAND()", &ctx), run("RAND()", &ctx));
    assert_ne!(a, b);
    let a: f64 = a.parse().expect("a number");
    assert!((0.0..1.0).contains(&a));
    // A seeded sequence continues from one row to the next.
    let e = build("RAND(1)").expect("compiles");
    let first = e.eval(&[], &ctx).expect("evaluates");
    let second = e.eval(&[], &ctx).expect("evaluates");
    assert_eq!(first, Datum::Double(0.40540353712197724));
    assert_eq!(second, Datum::Double(0.8716141803857071));
}

#[test]
fn cancellation_interrupts_a_backtracking_regex() {
    let ctx = context();
    ctx.cancel.cancel();
    // The lookahead scans the rest of the string at every character. This is slow without any backtracking,
    // so a backtracking limit would not stop it.
    let endless = "CONCAT(REPEAT('a', 60000), 'b') REGEXP '^(?:(?=.*b).)*c'";
    assert!(run(endless, &ctx).starts_with("ERROR 1317"));
}
