//! Implicit conversions between value types, and the warnings that they raise.

mod fixed_binary;
mod fraction;
pub mod json;
mod number;
mod text;
mod time;

pub use fixed_binary::{binary_of, to_fixed_binary};
pub use fraction::{duration_with_fsp, micros_of_seconds};
pub(crate) use fraction::{for_parsing, parsed_fsp};
pub use number::{
    bits_of_bytes, double_prefix, exact_number, to_bits, to_decimal, to_f64, to_i64, to_i128, truth,
};
pub use text::{
    by_characters, by_name, bytes_of, in_own_bytes, of_text, round_decimal, shown, text_of, to_text,
};
pub(crate) use time::JSON_TIMES;
pub use time::{
    TimeConstant, date_flags, duration_of_constant, is_date_number, is_duration_number, is_number_of_date,
    is_number_of_moment, moment_of_text, number_of_moment, reading_flags, time_of_constant, to_calendar_date,
    to_duration, to_time, to_time_of, today,
};
