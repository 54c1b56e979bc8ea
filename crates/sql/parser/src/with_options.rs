//! `FORMAT '…' WITH name [= value], …`, as IMPORT INTO and EXPORT have them.

use ilmenite_error::Error;
use ilmenite_types::Datum;
use sqlparser::ast as sql;
use sqlparser::tokenizer::Token;

use super::ast::DataFormat;
use super::cursor::{Cursor, Parse, Stop};
use super::literal::literal_value;

pub(crate) fn format(c: &mut Cursor) -> Parse<Option<DataFormat>> {
    if !c.word("FORMAT") {
        return Ok(None);
    }
    let name = c.string()?;
    let known = DataFormat::by_name(&name).map(Some);
    known.ok_or_else(|| Stop::Error(Error::import_format_unsupported(name)))
}

/// Hands each option to `take`; 8165 for one that is there twice.
pub(crate) fn options(c: &mut Cursor, mut take: impl FnMut(&With) -> Result<(), Error>) -> Parse<()> {
    let mut said: Vec<String> = Vec::new();
    let mut goes_on = c.word("WITH");
    while goes_on {
        let name = c.name_or_string()?.to_lowercase();
        let value = match c.token(&Token::Eq) {
            true => Some(c.expr()?),
            false => None,
        };
        if said.contains(&name) {
            return Err(Stop::Error(Error::import_option_twice(name)));
        }
        let option = With { name, value };
        take(&option).map_err(Stop::Error)?;
        said.push(option.name);
        goes_on = c.comma();
    }
    Ok(())
}

/// One option. Its functions give 8164 for a value of another kind.
pub(crate) struct With {
    /// Lower case.
    pub name: String,
    pub value: Option<sql::Expr>,
}

impl With {
    pub(crate) fn wrong(&self) -> Error {
        Error::import_option_value(&self.name)
    }

    fn literal(&self) -> Option<Datum> {
        self.value.as_ref().and_then(literal_value)
    }

    /// Of so many bytes.
    pub(crate) fn text(&self, bytes: impl std::ops::RangeBounds<usize>) -> Result<String, Error> {
        match self.literal() {
            Some(Datum::Bytes(text)) if bytes.contains(&text.len()) => {
                String::from_utf8(text.to_vec()).map_err(|_| self.wrong())
            }
            _ => Err(self.wrong()),
        }
    }

    /// Which of the words it is.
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

    /// A number, or a text such as '64MiB': more than none.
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

    /// It has no value.
    pub(crate) fn flag(&self) -> Result<bool, Error> {
        self.value.is_none().then_some(true).ok_or_else(|| self.wrong())
    }
}
