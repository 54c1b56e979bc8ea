//! Defines SQL values and column types, with MySQL's semantics for comparison, arithmetic and text
//! conversion.
//!
//! All functions are pure: they do no I/O and read no clock. The main parts are:
//!
//! - [`Datum`]: a single value
//! - [`Column`]: a vector of values, for vectorized execution
//! - [`FieldType`]: the type of a column or expression
//! - [`BlobSubtype`]: the geometry and VECTOR types
//! - [`FixedBinaryType`]: the types UUID, INET4 and INET6
//! - `decimal`: exact decimals of up to 65 digits
//! - `time`: dates, times, durations and time zones
//! - `json`: JSON documents in TiDB's binary format, and JSON paths
//! - `collation`: character sets, string comparison and sort keys
//! - `text.rs` and `default.rs`: the text form of values, and column defaults

mod blob_subtype;
mod collation;
pub mod column;
mod datum;
pub mod decimal;
mod default;
mod error;
mod field_type;
mod fixed_binary;
pub mod json;
mod letter_case;
pub mod rounding;
mod shortest_digits;
mod text;
pub mod time;
pub mod uvarint;

pub use blob_subtype::{BlobSubtype, GeometryType};
pub use collation::{Charset, Collation};
pub use column::Column;
pub use datum::Datum;
pub use decimal::{Decimal, ParsedDecimal};
pub use default::default_bytes;
pub use error::{Error, Result};
pub use field_type::{FieldFlags, FieldType, TypeCode};
pub use fixed_binary::{FixedBinary, FixedBinaryType, parse_ipv4};
pub use json::{ArrayIndex, Json, JsonKind, JsonPath, JsonRef, JsonTree, PathLeg};
pub use letter_case::{lower_case, upper_case};
pub use text::{format_double, format_double_within, format_float, identifier};
pub use time::{
    DateFlags, Duration, ParsedDuration, ParsedTime, Time, TimeKind, is_utc, is_utc_name, offset_seconds,
    portable_zone_name, time_zone,
};

/// The maximum size of a row in bytes, which also bounds any string in a row.
pub const MAX_ROW_LEN: usize = 1 << 30;
