//! Translates the column attribute AUTO_RANDOM and the table option SHARD_ROW_ID_BITS.

use ilmenite_alter::AlterAction;
use ilmenite_catalog::{AutoRandom, MAX_SHARD_BITS, TableInfo};
use ilmenite_error::{Error, Result, Warnings};
use ilmenite_parser::{AutoRandomDef, ColumnDef, PRE_SPLIT_REGIONS};

/// Returns the column's AUTO_RANDOM attribute, or zeros if it has none.
pub(crate) fn auto_random(column: &ColumnDef) -> Result<AutoRandom> {
    let Some(AutoRandomDef {
        shard_bits,
        range_bits,
    }) = column.auto_random
    else {
        return Ok(AutoRandom::default());
    };
    if !(1..=MAX_SHARD_BITS).contains(&shard_bits) || !(32..=64).contains(&range_bits) {
        return Err(Error::unsupported_ddl(format!(
            "AUTO_RANDOM on column '{}': the shard bits must be from 1 to {MAX_SHARD_BITS}, and the range \
             bits from 32 to 64",
            column.name
        )));
    }
    Ok(AutoRandom {
        shard_bits,
        range_bits,
    })
}

/// Returns the AUTO_RANDOM attribute of the column `name`, or zeros.
pub(crate) fn existing_auto_random(table: Option<&TableInfo>, name: &str) -> AutoRandom {
    let has_it = |table: &&TableInfo| {
        table
            .auto_random_column()
            .is_some_and(|own| own.name.lower == name.to_lowercase())
    };
    table
        .filter(has_it)
        .map(|table| table.auto_random)
        .unwrap_or_default()
}

/// Returns the action that must accompany the new definition of a column whose attribute was `before`.
pub(crate) fn auto_random_action(before: AutoRandom, column: &ColumnDef) -> Result<Option<AlterAction>> {
    let after = auto_random(column)?;
    Ok((after != before).then_some(AlterAction::AutoRandom(after)))
}

/// Returns the shard bits that the option gives to `table`. It has no effect without integer row ids.
pub(crate) fn row_id_bits(bits: u64, table: &TableInfo, warnings: &mut Warnings) -> u8 {
    if bits > 0 && (table.has_clustered_key() || table.has_common_row_ids()) {
        warnings.warn(&Error::option_ignored("SHARD_ROW_ID_BITS"));
        return 0;
    }
    if bits > u64::from(MAX_SHARD_BITS) {
        warnings.warn(&Error::truncated_wrong_value("SHARD_ROW_ID_BITS", bits));
    }
    bits.min(u64::from(MAX_SHARD_BITS)) as u8
}

/// Returns the value of the table's PRE_SPLIT_REGIONS option, or 0.
pub fn pre_split_bits(table: &TableInfo) -> u32 {
    let option = table.options.iter().find(|(name, _)| name == PRE_SPLIT_REGIONS);
    option.map_or(0, |(_, bits)| bits.parse().unwrap_or(u32::MAX))
}
