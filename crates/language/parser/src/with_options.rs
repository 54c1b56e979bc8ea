//! Parses the `FORMAT '…' WITH name [= value], …` clauses of IMPORT INTO and EXPORT.

use ilmenite_error::Error;
use ilmenite_types::Datum;

use super::ast::DataFormat;
use super::cursor::{Cursor, Parse, ParseFailure};
use super::literal::literal_value;
use crate::sql;
use crate::token::Symbol;

pub(crate) fn format(c: &mut Cursor) -> Parse<Option<DataFormat>> {
    if !c.word("FORMAT") {
        return Ok(None);
    }
    let name = c.string()?;
    let known = DataFormat::by_name(&name).map(Some);
    known.ok_or_else(|| ParseFailure::Error(Error::import_format_unsupported(name)))
}

/// Parses the WITH options and passes each to `take`. A repeated option fails with error 8165.
pub(crate) fn options(c: &mut Cursor, mut take: impl FnMut(&WithOption) -> Result<(), Error>) -> Parse<()> {
    let mut said: Vec<String> = Vec::new();
    let mut goes_on = c.word("WITH");
    while goes_on {
        let name = c.name_or_string()?.to_lowercase();
        let value = match c.symbol(Symbol::Eq) {
            true => Some(c.expr()?),
            false => None,
        };
        if said.contains(&name) {
            return Err(ParseFailure::Error(Error::import_option_twice(name)));
        }
        let option = WithOption { name, value };
        take(&option).map_err(ParseFailure::Error)?;
        said.push(option.name);
        goes_on = c.comma();
    }
    Ok(())
}

/// One WITH option. Its accessors fail with error 8164 if the value is invalid.
pub(crate) struct WithOption {
    /// The option's name in lowercase.
    pub name: String,
    pub value: Option<sql::Expr>,
}

impl WithOption {
    pub(crate) fn wrong(&self) -> Error {
        Error::import_option_value(&self.name)
    }

    fn literal(&self) -> Option<Datum> {
        self.value.as_ref().and_then(literal_value)
    }

    /// Returns the value as a string whose length in bytes must be within `bytes`.
    pub(crate) fn text(&self, bytes: impl std::ops::RangeBounds<usize>) -> Result<String, Error> {
        match self.literal() {
            Some(Datum::Bytes(text)) if bytes.contains(&text.len()) => {
                String::from_utf8(text.to_vec()).map_err(|_| self.wrong())
            }
            _ => Err(self.wrong()),
        }
    }

    /// Returns the entry of `known` that equals the value, ignoring case.
    pub(crate) fn one_of(&self, known: &[&'static str]) -> Result<&'static str, Error> {
        let text = self.text(..)?;
        let found = known.iter().find(|known| known.eq_ignore_ascii_case(&text));
        found.copied().ok_or_else(|| self.wrong())
    }

    pub(crate) fn number(&self, least: i64) -> Result<i64, Error> {
        match self.literal() {
            Some(Datum::Int(number)) if number >= least => Ok(number),
            _ => Err(self.wrong()),
        }
    }

    /// Returns the value as a positive size in bytes. It may be a number or a string such as '64MiB'.
    pub(crate) fn bytes(&self) -> Result<u64, Error> {
        let text = self
            .text(..)
            .or_else(|_| self.number(1).map(|number| number.to_string()))?;
        let (digits, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
        let unit = unit.trim().to_lowercase();
        let power = ["", "k", "m", "g", "t"]
            .iter()
            .position(|known| ["", "b", "ib"].iter().any(|end| unit == format!("{known}{end}")));
        let bytes = || digits.parse::<u64>().ok()?.checked_mul(1 << (10 * power?));
        bytes().filter(|bytes| *bytes > 0).ok_or_else(|| self.wrong())
    }

    /// Returns true for a flag option, and fails if the option has a value.
    pub(crate) fn flag(&self) -> Result<bool, Error> {
        self.value.is_none().then_some(true).ok_or_else(|| self.wrong())
    }
}
