//! Defines the stored form of table partitioning. In the key space, each partition is a separate physical
//! table.

use std::any::Any;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Deserializer, Serialize};

use super::{Name, TableId, TableInfo, UnknownFields, null_as_empty};

/// The partitioning method. The numeric values match TiDB's.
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
            .ok_or_else(|| format!("unknown partitioning type {n}"))
    }
}

impl From<PartitionKind> for u8 {
    fn from(kind: PartitionKind) -> u8 {
        kind as u8
    }
}

/// The options with which HASH and KEY partitioning places rows as MySQL does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MysqlPlacement {
    /// Whether the method is LINEAR HASH or LINEAR KEY.
    pub is_linear: bool,
    /// Whether KEY has `ALGORITHM = 1`, the hash function of MySQL 5.1.
    pub is_algorithm_1: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartitionInfo {
    #[serde(rename = "type")]
    pub kind: PartitionKind,
    /// The partitioning expression, as SQL text that parses the same under every `sql_mode`. It is empty if
    /// the table is partitioned directly by `columns`.
    #[serde(rename = "expr", deserialize_with = "super::stored_text::expression")]
    pub expression: String,
    /// The partitioning columns for KEY, RANGE COLUMNS and LIST COLUMNS.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub columns: Vec<Name>,
    pub enable: bool,
    /// Whether the table was declared with `KEY ()`, which partitions by the primary key's columns.
    #[serde(default)]
    pub is_empty_columns: bool,
    #[serde(default, deserialize_with = "null_as_empty")]
    pub definitions: Vec<PartitionDefinition>,
    pub num: u64,
    /// Whether EXCHANGE PARTITION has been used, so that rows in different partitions may share a row id.
    #[serde(
        rename = "ilmenite_exchanged",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub exchanged: bool,
    /// `None` for RANGE and LIST, and for a table from before cluster version 8. Such a table places rows as TiDB does:
    /// HASH treats NULL as 0, and KEY uses a CRC-32.
    #[serde(
        rename = "ilmenite_placement",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub placement: Option<MysqlPlacement>,
    #[serde(skip)]
    pub compiled: CompiledPartitioning,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

/// Deserializes the partitioning scheme, treating a disabled scheme (`enable` is false) as absent. A table
/// that is no longer partitioned may still store one.
pub(super) fn unless_off<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<Box<PartitionInfo>>, D::Error> {
    let found: Option<Box<PartitionInfo>> = Option::deserialize(input)?;
    Ok(found.filter(|partition| partition.enable))
}

impl PartitionInfo {
    pub fn is_linear(&self) -> bool {
        self.placement.is_some_and(|placement| placement.is_linear)
    }

    pub fn find(&self, name: &str) -> Option<usize> {
        let lower = name.to_lowercase();
        self.definitions.iter().position(|one| one.name.lower == lower)
    }

    /// Returns the partitions other than those that a job is still adding.
    pub fn published(&self) -> &[PartitionDefinition] {
        &self.definitions[..self.definitions.partition_point(|one| !one.is_pending)]
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartitionDefinition {
    /// The partition's physical table id, which prefixes its row and index keys.
    pub id: TableId,
    pub name: Name,
    /// The upper bounds of a RANGE partition, as SQL literals or `MAXVALUE`.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub less_than: Vec<String>,
    /// The value tuples of a LIST partition, which may contain `NULL`. A tuple of just `DEFAULT` matches all
    /// values that no partition lists.
    #[serde(default, deserialize_with = "null_as_empty")]
    pub in_values: Vec<Vec<String>>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub comment: String,
    /// Whether a job is still adding the partition. Statements then read it and keep its rows, because a newer
    /// transaction may have written some. They do not show it or put rows into it, because an older transaction
    /// would miss them. Such partitions come last.
    #[serde(
        rename = "ilmenite_pending",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub is_pending: bool,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl PartitionDefinition {
    /// Creates a partition definition with no id and no bounds yet.
    pub fn named(name: impl Into<String>) -> Self {
        PartitionDefinition {
            id: 0,
            name: Name::new(name),
            less_than: Vec::new(),
            in_values: Vec::new(),
            comment: String::new(),
            is_pending: false,
            unknown: UnknownFields::default(),
        }
    }

    /// Returns whether this is the DEFAULT partition of a LIST-partitioned table.
    pub fn takes_others(&self) -> bool {
        self.in_values.iter().any(|tuple| tuple == &["DEFAULT"])
    }
}

/// A cache for the compiled form of the partitioning scheme, which higher layers build once per table
/// version. A clone starts empty, because the cloned definition may be about to change.
#[derive(Default)]
pub struct CompiledPartitioning(OnceLock<Arc<dyn Any + Send + Sync>>);

impl CompiledPartitioning {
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
        // If another thread filled the cache first, its value is equivalent.
        let _ = self.0.set(made.clone());
        Ok(made)
    }
}

impl Clone for CompiledPartitioning {
    fn clone(&self) -> Self {
        CompiledPartitioning::default()
    }
}

impl PartialEq for CompiledPartitioning {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl std::fmt::Debug for CompiledPartitioning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Compiled")
    }
}

impl TableInfo {
    pub fn has_pending_partitions(&self) -> bool {
        let last = self.partition.as_ref().and_then(|of| of.definitions.last());
        last.is_some_and(|last| last.is_pending)
    }

    pub fn remove_pending_partitions(&mut self) {
        if self.has_pending_partitions()
            && let Some(partition) = &mut self.partition
        {
            partition.definitions.retain(|one| !one.is_pending);
            partition.num = partition.definitions.len() as u64;
            partition.compiled = CompiledPartitioning::default();
        }
    }

    /// Returns the ids that prefix the table's row keys: its partitions' ids, or its own id if it is
    /// unpartitioned.
    pub fn physical_ids(&self) -> impl Iterator<Item = TableId> {
        let own = self.partition.is_none().then_some(self.id);
        let partitions = self.partition.iter().flat_map(|of| &of.definitions);
        own.into_iter().chain(partitions.map(|one| one.id))
    }
}
