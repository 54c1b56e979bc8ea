//! Implicit conversions between value types, and the warnings that they raise.

pub(crate) mod json;
mod number;
mod text;
mod time;

pub(crate) use number::{bits_of_bytes, double_prefix, to_bits, to_i64, truth};
pub use number::{exact_number, to_decimal, to_f64, to_i128};
pub(crate) use text::{by_characters, by_name, bytes_of, in_own_bytes, of_text, round_decimal, shown};
pub use text::{text_of, to_text};
pub(crate) use time::{
    JSON_TIMES, TimeConstant, date_flags, duration_of_constant, is_number_of_date, is_number_of_moment,
    moment_of_text, number_of_moment, reading_flags, time_of_constant, to_time_of, today,
};
pub use time::{to_duration, to_time};
