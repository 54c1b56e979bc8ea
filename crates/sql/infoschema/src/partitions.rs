//! Formats partition definitions for `information_schema.PARTITIONS`.

use ilmenite_auth::quote::quoted;
use ilmenite_catalog::{PartitionDefinition, PartitionKind, TableInfo};
use ilmenite_types::{Datum, default_bytes, identifier};

use crate::define::maybe_text;

/// Returns the PARTITIONS columns that describe partition number `at`: name, position, method, expression and
/// values. All are NULL for an unpartitioned table.
pub(crate) fn partition_columns(table: &TableInfo, at: usize) -> [Datum; 9] {
    let mut columns = [const { Datum::Null }; 9];
    let Some(partition) = &table.partition else {
        return columns;
    };
    let one = &partition.definitions[at];
    let by_columns = partition.expression.is_empty();
    let kind = partition.kind.as_str();
    let names = partition.columns.iter().map(|name| identifier(&name.original));
    columns[0] = Datum::text(&one.name.original);
    columns[2] = Datum::UInt(at as u64 + 1);
    columns[4] = Datum::text(match by_columns && partition.kind != PartitionKind::Key {
        true => format!("{kind} COLUMNS"),
        false if partition.is_linear() => format!("LINEAR {kind}"),
        false => kind.to_owned(),
    });
    columns[6] = match by_columns {
        _ if partition.is_empty_columns => Datum::Null,
        true => Datum::text(names.collect::<Vec<_>>().join(",")),
        false => Datum::text(&partition.expression),
    };
    columns[8] = maybe_text(partition_values(one));
    columns
}

/// Formats the values of a LIST partition as SQL.
pub(crate) fn listed_values(one: &PartitionDefinition) -> String {
    let tuples = one.in_values.iter().map(|tuple| match &tuple[..] {
        [_] => literals(tuple),
        several => format!("({})", literals(several)),
    });
    tuples.collect::<Vec<_>>().join(",")
}

/// Formats stored partition values as a list of literals that survive a dump.
pub(crate) fn literals(values: &[String]) -> String {
    let literal = |value: &String| {
        let Some(inner) = value.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) else {
            return value.clone();
        };
        let text = inner.replace("''", "'").replace("\\\\", "\\");
        let bytes = default_bytes(&text);
        match std::str::from_utf8(&bytes) {
            Ok(text) => quoted(text),
            Err(_) => bytes
                .iter()
                .fold("_binary 0x".to_owned(), |hex, byte| hex + &format!("{byte:02X}")),
        }
    };
    Vec::from_iter(values.iter().map(literal)).join(",")
}

fn partition_values(one: &PartitionDefinition) -> Option<String> {
    match (one.less_than.is_empty(), one.in_values.is_empty()) {
        (false, _) => Some(literals(&one.less_than)),
        (_, false) => Some(listed_values(one)),
        _ => None,
    }
}
