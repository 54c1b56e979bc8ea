//! The version strings that the server reports.

/// The version string reported to clients, such as `8.0.36-Ilmenite-0.4.0`.
pub const SERVER_VERSION: &str = concat!("8.0.36-Ilmenite-", env!("CARGO_PKG_VERSION"));
/// The result of `tidb_version()`.
pub(crate) const SERVER_VERSION_DETAIL: &str = concat!(
    "Release Version: 8.0.36-Ilmenite-",
    env!("CARGO_PKG_VERSION"),
    "\nEdition: Community"
);
