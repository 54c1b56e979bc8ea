//! The notes, warnings and errors that SHOW WARNINGS lists.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Error;

/// The severity of a warning, as shown in the `Level` column of SHOW WARNINGS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WarningLevel {
    Note,
    Warning,
    Error,
}

impl WarningLevel {
    pub fn as_str(self) -> &'static str {
        match self {
            WarningLevel::Note => "Note",
            WarningLevel::Warning => "Warning",
            WarningLevel::Error => "Error",
        }
    }
}

/// One condition in the diagnostics area.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    pub level: WarningLevel,
    pub code: u16,
    pub sqlstate: [u8; 5],
    pub message: String,
    /// The further items that SIGNAL or RESIGNAL has set. It is `None` for a condition that the server raised.
    pub items: Option<Arc<SignalItems>>,
}

/// The names and values of condition information items, such as `TABLE_NAME`.
pub type SignalItems = BTreeMap<&'static str, String>;

impl Warning {
    pub fn new(level: WarningLevel, error: Error) -> Self {
        Warning {
            level,
            code: error.code,
            sqlstate: error.sqlstate,
            message: error.message,
            items: None,
        }
    }

    /// Returns whether this condition is the record of `error`.
    pub fn is_error(&self, error: &Error) -> bool {
        self.level == WarningLevel::Error && self.code == error.code && self.message == error.message
    }
}
