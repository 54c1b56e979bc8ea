//! How the rows of a table are divided: to the keys each partition is a table of its own.

use std::any::Any;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Deserializer, Serialize};

use super::{Name, TableId, TableInfo, UnknownFields, null_as_empty};

/// What decides where a row belongs. The numbers are TiDB's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum PartitionKind {
    Range = 1,
    Hash = 2,
    List = 3,
    Key = 4,
}

impl PartitionKind {
    pub fn as_str(self) -> &'static str {
        match self {
            PartitionKind::Range => "RANGE",
            PartitionKind::Hash => "HASH",
            PartitionKind::List => "LIST",
            PartitionKind::Key => "KEY",
        }
    }
}

impl TryFrom<u8> for PartitionKind {
    type Error = String;

    fn try_from(n: u8) -> Result<Self, String> {
        use PartitionKind::*;
        [Range, Hash, List, Key]
            .into_iter()
            .find(|kind| *kind as u8 == n)
            .ok_or_else(|| format!("unknown kind of partitions {n}"))
    }
}

impl From<PartitionKind> for u8 {
    fn from(kind: PartitionKind) -> u8 {
        kind as u8
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartitionInfo {
    #[serde(rename = "type")]
    pub kind: PartitionKind,
    /// Over the table's columns, in a text that reads the same under every `sql_mode`; empty where columns decide themselves.
    #[serde(rename = "expr")]
    pub expression: String,
    /// Of KEY, and of the COLUMNS forms of RANGE and LIST.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub columns: Vec<Name>,
    pub enable: bool,
    /// `KEY ()`: the primary key's columns.
    #[serde(default)]
    pub is_empty_columns: bool,
    #[serde(default, deserialize_with = "null_as_empty")]
    pub definitions: Vec<PartitionDefinition>,
    pub num: u64,
    /// One of them was a table: rows of two may have the same row id.
    #[serde(
        rename = "ilmenite_exchanged",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub exchanged: bool,
    #[serde(skip)]
    pub compiled: Compiled,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

/// A table that once had partitions says so.
pub(super) fn unless_off<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<Box<PartitionInfo>>, D::Error> {
    let found: Option<Box<PartitionInfo>> = Option::deserialize(input)?;
    Ok(found.filter(|partition| partition.enable))
}

impl PartitionInfo {
    pub fn find(&self, name: &str) -> Option<usize> {
        let lower = name.to_lowercase();
        self.definitions.iter().position(|one| one.name.lower == lower)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartitionDefinition {
    /// What the keys of its rows and entries have for a table's id.
    pub id: TableId,
    pub name: Name,
    /// Of RANGE: as SQL writes them, `MAXVALUE` among them.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub less_than: Vec<String>,
    /// Of LIST: a list for each combination of values, `NULL` among them; `DEFAULT` alone for all that no partition names.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub in_values: Vec<Vec<String>>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub comment: String,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl PartitionDefinition {
    /// Without an id and without values.
    pub fn named(name: impl Into<String>) -> Self {
        PartitionDefinition {
            id: 0,
            name: Name::new(name),
            less_than: Vec::new(),
            in_values: Vec::new(),
            comment: String::new(),
            unknown: UnknownFields::default(),
        }
    }

    /// Of LIST: has it the rows whose values no partition names?
    pub fn takes_others(&self) -> bool {
        self.in_values.iter().any(|tuple| tuple == &["DEFAULT"])
    }
}

/// What others make of the partitions, once for a version of the table. A copy, which may be about to change, has none.
#[derive(Default)]
pub struct Compiled(OnceLock<Arc<dyn Any + Send + Sync>>);

impl Compiled {
    pub fn get_or_make<T: Any + Send + Sync, E>(
        &self,
        make: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        if let Some(known) = self.0.get()
            && let Ok(known) = known.clone().downcast::<T>()
        {
            return Ok(known);
        }
        let made = Arc::new(make()?);
        // Whoever was faster made the same.
        let _ = self.0.set(made.clone());
        Ok(made)
    }
}

impl Clone for Compiled {
    fn clone(&self) -> Self {
        Compiled::default()
    }
}

impl PartialEq for Compiled {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl std::fmt::Debug for Compiled {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Compiled")
    }
}

impl TableInfo {
    /// The tables that keys speak of: this one, or its partitions.
    pub fn physical_ids(&self) -> impl Iterator<Item = TableId> {
        let own = self.partition.is_none().then_some(self.id);
        let partitions = self.partition.iter().flat_map(|of| &of.definitions);
        own.into_iter().chain(partitions.map(|one| one.id))
    }
}
