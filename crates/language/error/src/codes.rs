//! The table of all error codes, each with its SQLSTATE, class, message and advice for the user. A code for
//! which MySQL has several messages has one row per message. The submodules hold the rows, by range of codes.

use ilmenite_base::ErrorClass;

/// One row of the error table.
#[derive(Debug, Clone, Copy)]
pub struct CodeInfo {
    pub code: u16,
    pub sqlstate: [u8; 5],
    pub class: ErrorClass,
    /// The message template, with `{name}` placeholders for its arguments.
    pub message: &'static str,
    /// Advice that tells the user how to resolve the error. It is published in the error reference. It is empty for
    /// a MySQL error whose message shows the remedy.
    pub advice: &'static str,
}

macro_rules! codes {
    ($($name:ident($($arg:ident),*) = $code:literal $state:literal $class:ident $text:literal $(, $advice:literal)?;)*) => {
        use std::fmt::Display;

        use super::{CodeInfo, ErrorClass};
        use crate::Error;

        pub(super) const ROWS: &[CodeInfo] = &[$(CodeInfo {
            code: $code,
            sqlstate: *$state,
            class: ErrorClass::$class,
            message: $text,
            advice: concat!("" $(, $advice)?),
        }),*];

        #[allow(non_upper_case_globals)]
        pub(super) mod code {
            $(pub const $name: u16 = $code;)*
        }

        impl Error {
            $(
                #[doc = concat!(stringify!($code), ": `", $text, "`." $(, " ", $advice)?)]
                pub fn $name($($arg: impl Display),*) -> Self {
                    Error {
                        code: $code,
                        sqlstate: *$state,
                        message: format!($text $(, $arg = $arg)*),
                        class: Some(ErrorClass::$class),
                    }
                }
            )*
        }
    };
}

mod from_1;
mod from_1400;
mod from_3000;
mod from_8000;

/// The error codes as constants, named after their constructors.
pub mod code {
    pub use super::from_1::code::*;
    pub use super::from_1400::code::*;
    pub use super::from_3000::code::*;
    pub use super::from_8000::code::*;
}

/// Returns all errors, sorted by code.
pub fn codes() -> impl Iterator<Item = &'static CodeInfo> {
    [from_1::ROWS, from_1400::ROWS, from_3000::ROWS, from_8000::ROWS]
        .into_iter()
        .flatten()
}
