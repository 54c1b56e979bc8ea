//! The diagnostics area, which SHOW WARNINGS, GET DIAGNOSTICS and condition handlers read.

use crate::Error;
use crate::warning::{Warning, WarningLevel};

/// The diagnostics area of the last statement. All conditions are counted, but only the first
/// `max_error_count` are retained.
#[derive(Debug, Clone)]
pub struct Warnings {
    kept: Vec<Warning>,
    /// The value of `max_error_count`.
    max_kept: usize,
    count: u64,
    /// The number of diagnostics in `count` that were carried over from the previous statement, because the
    /// current statement (such as SHOW WARNINGS) reads them.
    earlier: u64,
    /// The number of conditions at the start of `kept` that were carried over.
    earlier_kept: usize,
    /// Whether notes are suppressed (`sql_notes = OFF`).
    without_notes: bool,
}

impl Default for Warnings {
    fn default() -> Self {
        Warnings {
            kept: Vec::new(),
            max_kept: 1024,
            count: 0,
            earlier: 0,
            earlier_kept: 0,
            without_notes: false,
        }
    }
}

impl Warnings {
    /// Applies the session's `max_error_count` and `sql_notes`.
    pub fn configure(&mut self, max_error_count: usize, sql_notes: bool) {
        self.max_kept = max_error_count;
        self.without_notes = !sql_notes;
    }

    pub fn add(&mut self, warning: Warning) {
        if warning.level == WarningLevel::Note && self.without_notes {
            return;
        }
        self.count += 1;
        if self.kept.len() < self.max_kept {
            self.kept.push(warning);
        }
    }

    /// Records a condition with the SQLSTATE that the error table has for `code`.
    pub fn push(&mut self, level: WarningLevel, code: u16, message: impl Into<String>) {
        let mut warning = Warning::new(level, Error::kept(code, message.into()));
        warning.code = code;
        self.add(warning);
    }

    /// Records an error as a warning, as happens with IGNORE or a non-strict `sql_mode`.
    pub fn warn(&mut self, error: &Error) {
        self.add(Warning::new(WarningLevel::Warning, error.clone()));
    }

    pub fn warn_all(&mut self, errors: &[Error]) {
        errors.iter().for_each(|error| self.warn(error));
    }

    pub fn note(&mut self, error: &Error) {
        self.add(Warning::new(WarningLevel::Note, error.clone()));
    }

    /// Records the error that ended the current statement, unless a stored program that the statement ran has
    /// recorded it already.
    pub fn fail(&mut self, error: &Error) {
        if !self.raised().iter().any(|known| known.is_error(error)) {
            self.add(Warning::new(WarningLevel::Error, error.clone()));
        }
    }

    /// Replaces all diagnostics with one error. Used for SQL text that fails to parse.
    pub fn only(&mut self, error: &Error) {
        self.clear();
        self.fail(error);
    }

    pub fn clear(&mut self) {
        self.kept.clear();
        self.count = 0;
        self.adopt_earlier();
    }

    /// Retains the previous statement's diagnostics for a statement that reads them, such as SHOW WARNINGS.
    pub fn keep(&mut self) {
        self.earlier = self.count;
        self.earlier_kept = self.kept.len();
    }

    /// Makes the conditions that were carried over count as the current statement's own.
    fn adopt_earlier(&mut self) {
        self.earlier = 0;
        self.earlier_kept = 0;
    }

    /// Removes the conditions that were carried over.
    pub fn discard_earlier(&mut self) {
        self.kept.drain(..self.earlier_kept);
        self.count -= self.earlier;
        self.adopt_earlier();
    }

    pub fn kept(&self) -> &[Warning] {
        &self.kept
    }

    /// Returns the retained conditions that the current statement raised.
    pub fn raised(&self) -> &[Warning] {
        &self.kept[self.earlier_kept..]
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns the current statement's own warning count for the OK packet.
    pub fn count_u16(&self) -> u16 {
        (self.count - self.earlier).min(u64::from(u16::MAX)) as u16
    }
}
