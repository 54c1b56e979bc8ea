//! Keeps the values of an ENUM or SET column distinct in a file if one of its members is the empty string.
//!
//! That member has the same text as the ENUM error value and as the empty SET. The values that would be read
//! back wrongly are written as their number instead, which Ilmenite and MySQL also accept as a string.

use std::borrow::Cow;

use ilmenite_types::Datum;

use crate::{Column, Error, Result};

/// The columns that have an empty member, each with its position in the row and that member's number.
pub(crate) struct EmptyMembers(Vec<(usize, Column, u64)>);

impl EmptyMembers {
    pub(crate) fn of(columns: &[Column]) -> EmptyMembers {
        let found = columns.iter().enumerate().filter_map(|(at, column)| {
            let members = column.field_type.elems.as_deref()?;
            let number = members.iter().position(String::is_empty)? as u64 + 1;
            Some((at, column.clone(), number))
        });
        EmptyMembers(found.collect())
    }

    /// Replaces the ambiguous values of a row. Fails if such a value's number is also the name of a member.
    pub(crate) fn disambiguate<'r>(&self, row: &'r [Datum]) -> Result<Cow<'r, [Datum]>> {
        let mut row = Cow::Borrowed(row);
        for (at, column, empty) in &self.0 {
            let number = match row[*at] {
                Datum::Enum(0) => 0,
                Datum::Set(bits) if bits >> (empty - 1) & 1 == 1 => bits,
                _ => continue,
            };
            let text = number.to_string();
            if column.field_type.member_number(text.as_bytes()).is_some() {
                return Err(Error(format!(
                    "a value of column '{}' cannot be written unambiguously, because the column has the \
                     members '' and '{text}'; export a query that selects the column + 0",
                    column.name
                )));
            }
            row.to_mut()[*at] = Datum::text(text);
        }
        Ok(row)
    }
}
