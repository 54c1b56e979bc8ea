//! Translates the column attribute AUTO_RANDOM and the table option SHARD_ROW_ID_BITS.

use ilmenite_alter::AlterAction;
use ilmenite_catalog::{AutoRandom, MAX_SHARD_BITS, TableInfo};
use ilmenite_error::{Error, Result, Warnings};
use ilmenite_parser::ColumnDef;

/// Returns the column's AUTO_RANDOM attribute, or zeros if it has none.
pub(super) fn auto_random(column: &ColumnDef) -> Result<AutoRandom> {
    let Some((shard_bits, range_bits)) = column.auto_random else {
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

/// Returns the action that must accompany adding `column` to `table`, or redefining the column `replaced` as it.
pub(super) fn auto_random_action(
    table: Option<&TableInfo>,
    replaced: Option<&str>,
    column: &ColumnDef,
) -> Result<Option<AlterAction>> {
    let is_replaced = |table: &&TableInfo| {
        let own = table.auto_random_column().zip(replaced);
        own.is_some_and(|(own, name)| own.name.lower == name.to_lowercase())
    };
    let before = table.filter(is_replaced).map(|table| table.auto_random);
    let after = auto_random(column)?;
    Ok((after != before.unwrap_or_default()).then_some(AlterAction::AutoRandom(after)))
}

/// Returns the shard bits that the option gives to `table`. It has no effect without integer row ids.
pub(super) fn row_id_bits(bits: u64, table: &TableInfo, warnings: &mut Warnings) -> u8 {
    if bits > 0 && (table.has_clustered_key() || table.has_common_row_ids()) {
        warnings.warn(&Error::option_ignored("SHARD_ROW_ID_BITS"));
        return 0;
    }
    if bits > u64::from(MAX_SHARD_BITS) {
        warnings.warn(&Error::truncated_wrong_value("SHARD_ROW_ID_BITS", bits));
    }
    bits.min(u64::from(MAX_SHARD_BITS)) as u8
}
