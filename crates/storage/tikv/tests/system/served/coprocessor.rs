//! Tests coprocessor requests against `ilmenite store`, or against the cluster in `ILMENITE_TEST_STORE`.
//!
//! The expected results are computed from the test's own values, and every result must come from the store:
//! a fallback to plain scans fails the test. Only `faults` needs `ilmenite store`.

mod expressions;
mod faults;
mod fixture;
mod protocol;
mod scans;
