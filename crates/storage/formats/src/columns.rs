//! Matches the column names of a file with the columns of a table. The names come from a CSV header, a Parquet
//! schema or the CREATE TABLE statement of a dump.

use std::collections::HashMap;

use ilmenite_types::FieldType;
use serde::{Deserialize, Serialize};

use crate::{Error, Result, excerpt};

/// The number of names that a message lists.
const NAMES_SHOWN: usize = 8;

/// A column or user variable that can receive a field.
#[derive(Debug, Clone)]
pub struct TargetColumn {
    pub name: String,
    /// The column's type, or `None` for a user variable.
    pub field_type: Option<FieldType>,
    /// Whether the column normally gets its value from elsewhere, such as AUTO_INCREMENT or a SET clause.
    pub is_automatic: bool,
}

/// The possible destinations of a file's fields. The default value stands for a table that does not exist yet.
#[derive(Debug, Clone, Default)]
pub struct ImportTargets {
    pub(crate) columns: Vec<TargetColumn>,
    /// The number of leading `columns` that receive the fields of a file without column names.
    pub(crate) positional: usize,
    /// Whether the statement has a column list, which takes precedence over the file's names.
    pub(crate) is_specified: bool,
    /// The positions in `columns` by lowercase name, and by `name_key` where that is unambiguous.
    by_name: HashMap<String, usize>,
    by_key: HashMap<String, Option<usize>>,
}

/// The result of matching a file's column names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnMapping {
    /// The column that receives each field, with `None` for a field that is ignored. Without a list, the fields
    /// are assigned by position.
    pub columns: Option<Vec<Option<String>>>,
    /// The assumptions that were made, to be reported as warnings.
    pub notices: Vec<String>,
}

/// Returns the form in which names are compared: only their letters and digits, in lowercase.
pub(crate) fn name_key(name: &str) -> String {
    let letters = name.chars().filter(|letter| letter.is_alphanumeric());
    letters.flat_map(char::to_lowercase).collect()
}

impl ImportTargets {
    /// Creates the targets from those that are assigned by position, and the table's `other` columns.
    pub fn new(positional: Vec<TargetColumn>, other: Vec<TargetColumn>, is_specified: bool) -> Self {
        let mut targets = ImportTargets {
            positional: positional.len(),
            columns: positional.into_iter().chain(other).collect(),
            is_specified,
            ..ImportTargets::default()
        };
        for (at, column) in targets.columns.iter().enumerate() {
            if *targets.by_name.entry(column.name.to_lowercase()).or_insert(at) == at {
                let entry = targets.by_key.entry(name_key(&column.name));
                entry.and_modify(|other| *other = None).or_insert(Some(at));
            }
        }
        targets.by_key.remove("");
        targets
    }

    pub(crate) fn is_unknown(&self) -> bool {
        self.columns.is_empty()
    }

    /// Returns the position of the column that `name` refers to, ignoring case, spaces and punctuation.
    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        let exact = self.by_name.get(&name.to_lowercase()).copied();
        exact.or_else(|| *self.by_key.get(&name_key(name))?)
    }

    /// Returns the type of the column that receives field number `at`.
    pub(crate) fn type_of(&self, mapping: &ColumnMapping, at: usize) -> Option<&FieldType> {
        let at = match &mapping.columns {
            Some(columns) => self.position(columns.get(at)?.as_ref()?)?,
            None => at,
        };
        self.columns.get(at)?.field_type.as_ref()
    }

    /// Returns whether none of `names` contains the name of a column in another position, as `sell_price` does `sell`.
    pub(crate) fn are_unrelated(&self, names: &[String]) -> bool {
        names.iter().enumerate().all(|(at, name)| {
            let words = name.split(|letter: char| !letter.is_alphanumeric());
            let columns = Vec::from_iter(words.filter_map(|word| self.position(word)));
            columns.is_empty() || columns.contains(&at)
        })
    }

    /// Decides which column receives each of the fields that the file calls `names`.
    ///
    /// Position decides if the file has one field for each column, and `is_positional` or the names agree with that.
    /// Otherwise the names decide, and each must be that of a column.
    pub fn match_names(&self, names: &[String], is_positional: bool) -> Result<ColumnMapping> {
        let found: Vec<Option<usize>> = names.iter().map(|name| self.position(name)).collect();
        let is_in_order = found
            .iter()
            .enumerate()
            .all(|(at, column)| column.map_or(is_positional, |column| column == at));
        let mut mapping = ColumnMapping::default();
        if self.is_specified {
            let is_moved = |(at, column): (usize, &Option<usize>)| {
                column.is_some_and(|column| column != at && column < self.positional)
                    && self
                        .columns
                        .get(at)
                        .is_some_and(|column| column.field_type.is_some())
            };
            mapping.notices.extend(found.iter().enumerate().any(is_moved).then(|| {
                format!(
                    "The file's header has the columns in the order {}, but the statement's column list was used",
                    list(names.iter())
                )
            }));
            return Ok(mapping);
        }
        if self.is_unknown() || (is_in_order && names.len() == self.positional) {
            return Ok(mapping);
        }
        let mut is_taken = vec![false; self.columns.len()];
        for (name, column) in names.iter().zip(&found) {
            if column.is_some_and(|column| std::mem::replace(&mut is_taken[column], true)) {
                return Err(Error(format!(
                    "the header names the column '{}' twice; list the columns in the file's order after the \
                     table name",
                    excerpt(name.as_bytes())
                )));
            }
        }
        let absent = self
            .columns
            .iter()
            .zip(&is_taken)
            .filter(|(_, is_taken)| !**is_taken);
        let unknown = names.iter().zip(&found).filter(|(_, at)| at.is_none());
        if unknown.clone().next().is_some() {
            let absent = Vec::from_iter(absent.map(|(column, _)| &column.name));
            let others = match absent.is_empty() {
                true => String::new(),
                false => format!(", and the table has {}", list(absent.into_iter())),
            };
            return Err(Error(format!(
                "the header does not match the table: the file has the unknown columns {}{others}; list the \
                 columns in the file's order after the table name, with a variable for each that is to be \
                 ignored, as in IMPORT INTO t (a, @unused, b)",
                list(unknown.map(|(name, _)| name)),
            )));
        }
        let columns = self.columns.iter().zip(&is_taken).take(self.positional);
        let missing = columns.filter(|(column, is_taken)| !**is_taken && !column.is_automatic);
        let missing: Vec<&String> = missing.map(|(column, _)| &column.name).collect();
        if !missing.is_empty() {
            let names = list(missing.into_iter());
            let notice = format!("The header lacks the columns {names}, which get their defaults");
            mapping.notices.push(notice);
        }
        let name = |column: &Option<usize>| column.map(|column| self.columns[column].name.clone());
        mapping.columns = Some(found.iter().map(name).collect());
        Ok(mapping)
    }
}

fn list<'a>(mut names: impl Iterator<Item = &'a String>) -> String {
    let quoted = |name: &String| format!("'{}'", excerpt(name.as_bytes()));
    let mut shown: Vec<String> = names.by_ref().take(NAMES_SHOWN).map(quoted).collect();
    shown.extend(names.next().map(|_| "...".into()));
    format!("({})", shown.join(", "))
}
