//! Spreads generated ids over the key space, so that inserts do not all go to a table's last region.
//!
//! A sharded id consists of a random *shard* in its high bits, and a *counter value* in its low bits. The table's
//! counter is never below the counter value of a stored id, so a new id is unique regardless of its shard.

use ilmenite_base::rng;
use ilmenite_types::{FieldFlags, TypeCode};
use serde::{Deserialize, Serialize};

use super::{ColumnInfo, TableInfo};

/// The maximum number of shard bits, as in TiDB.
pub const MAX_SHARD_BITS: u8 = 15;

/// The arguments of AUTO_RANDOM, or zeros. They apply to the column that has the AUTO_INCREMENT flag.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutoRandom {
    #[serde(rename = "auto_random_bits", default, skip_serializing_if = "is_zero")]
    pub shard_bits: u8,
    /// The number of bits of a value, including the sign bit of a signed column.
    #[serde(rename = "auto_random_range_bits", default, skip_serializing_if = "is_zero")]
    pub range_bits: u8,
}

pub(super) fn is_zero(bits: &u8) -> bool {
    *bits == 0
}

impl AutoRandom {
    pub fn is_set(self) -> bool {
        self.shard_bits > 0
    }
}

/// The division of an id into its shard and its counter value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdLayout {
    shard_bits: u32,
    counter_bits: u32,
}

impl IdLayout {
    /// Clamps the numbers, because a definition from a backup can contain any.
    fn new(shard_bits: u8, range_bits: u8, is_signed: bool) -> IdLayout {
        let shard_bits = u32::from(shard_bits.clamp(1, MAX_SHARD_BITS));
        IdLayout {
            shard_bits,
            counter_bits: u32::from(range_bits.clamp(32, 64)) - shard_bits - u32::from(is_signed),
        }
    }

    pub fn shards(self) -> u64 {
        1 << self.shard_bits
    }

    pub fn max_counter(self) -> u64 {
        (1 << self.counter_bits) - 1
    }

    pub fn id(self, shard: u64, counter: u64) -> u64 {
        shard << self.counter_bits | counter
    }

    pub fn in_random_shard(self, counter: u64) -> u64 {
        self.id(u64::from_le_bytes(rng::bytes()) % self.shards(), counter)
    }

    /// Returns the shard of an id. It is not below `shards` if the id is too large to be generated.
    pub fn shard_of(self, id: u64) -> u64 {
        id >> self.counter_bits
    }

    /// Returns the counter value of an id, or 0 if the id is too large to be generated.
    pub fn counter_of(self, id: u64) -> u64 {
        match self.shard_of(id) < self.shards() {
            true => id & self.max_counter(),
            false => 0,
        }
    }
}

impl TableInfo {
    /// Returns the column to which AUTO_RANDOM can apply: a BIGINT with the AUTO_INCREMENT flag, at the start of the
    /// clustered primary key.
    pub fn auto_random_column(&self) -> Option<&ColumnInfo> {
        let first = match self.primary_index().filter(|_| self.is_common_handle) {
            Some(primary) => self.columns.get(primary.columns.first()?.offset),
            None => self.handle_column(),
        };
        first.filter(|column| {
            column.field_type.tp == TypeCode::LongLong
                && column.field_type.flags.has(FieldFlags::AUTO_INCREMENT)
        })
    }

    /// Returns the layout of the values of the AUTO_RANDOM column, if there is one.
    pub fn auto_random_layout(&self) -> Option<IdLayout> {
        let option = Some(self.auto_random).filter(|option| option.is_set())?;
        let is_signed = !self.auto_random_column()?.field_type.is_unsigned();
        Some(IdLayout::new(option.shard_bits, option.range_bits, is_signed))
    }

    /// Returns the value that the table's counter must reach because the table stores this AUTO_INCREMENT or
    /// AUTO_RANDOM value.
    pub fn counter_value_of(&self, id: u64) -> u64 {
        self.auto_random_layout()
            .map_or(id, |layout| layout.counter_of(id))
    }

    /// Returns the layout of the hidden row ids, if the table has integer row ids and shards them.
    pub fn row_id_layout(&self) -> Option<IdLayout> {
        let is_sharded =
            self.shard_row_id_bits > 0 && !self.has_clustered_key() && !self.has_common_row_ids();
        is_sharded.then(|| IdLayout::new(self.shard_row_id_bits, 64, true))
    }

    /// Returns the largest value of the row id counter.
    pub fn max_row_id_counter(&self) -> u64 {
        self.row_id_layout()
            .map_or(i64::MAX as u64, IdLayout::max_counter)
    }

    /// Returns whether the row ids may be anything other than the positions of the rows in their order of insertion.
    pub fn has_irregular_row_ids(&self) -> bool {
        self.keyed_row_ids || self.shard_row_id_bits > 0
    }
}
