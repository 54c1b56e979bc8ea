//! Formats a table's partitioning in MySQL's syntax.

use ilmenite_auth::quote::quoted;
use ilmenite_catalog::{Name, PartitionDefinition, PartitionInfo, PartitionKind};
use ilmenite_types::identifier;

use crate::keywords::is_keyword;
use crate::partitions::{listed_values, literals};

/// Returns the PARTITION BY clause of SHOW CREATE TABLE, wrapped in MySQL's version comment.
pub(super) fn partition_clause(partition: &PartitionInfo) -> String {
    let version = match partition.kind != PartitionKind::Key && partition.expression.is_empty() {
        true => "50500",
        false => "50100",
    };
    format!("\n/*!{version} {} */", partition_by(partition))
}

/// Returns the PARTITION BY clause with all partitions.
pub fn partition_by(partition: &PartitionInfo) -> String {
    let by_columns = partition.expression.is_empty();
    let names: Vec<String> = match partition.is_empty_columns {
        true => Vec::new(),
        false => partition.columns.iter().map(bare).collect(),
    };
    let by = match partition.kind {
        PartitionKind::Key => match partition
            .placement
            .is_some_and(|placement| placement.is_algorithm_1)
        {
            true => format!("KEY ALGORITHM = 1 ({})", names.join(",")),
            false => format!("KEY ({})", names.join(",")),
        },
        kind if by_columns => format!("{}  COLUMNS({})", kind.as_str(), names.join(",")),
        kind => format!("{} ({})", kind.as_str(), partition.expression),
    };
    let is_usual = |(at, one): (usize, &PartitionDefinition)| {
        one.name.original == format!("p{at}") && one.comment.is_empty()
    };
    let by_number = matches!(partition.kind, PartitionKind::Hash | PartitionKind::Key);
    let partitions = if by_number && partition.definitions.iter().enumerate().all(is_usual) {
        match partition.num {
            1 => String::new(),
            count => format!("\nPARTITIONS {count}"),
        }
    } else {
        let definitions = partition.published().iter();
        let definitions: Vec<String> = definitions
            .map(|one| partition_definition(one, by_columns))
            .collect();
        format!("\n({})", definitions.join(",\n "))
    };
    let linear = if partition.is_linear() { "LINEAR " } else { "" };
    format!("PARTITION BY {linear}{by}{partitions}")
}

/// Returns one partition's definition. `by_columns` is true for RANGE COLUMNS and LIST COLUMNS.
pub fn partition_definition(one: &PartitionDefinition, by_columns: bool) -> String {
    let mut text = format!("PARTITION {}", bare(&one.name));
    if !one.less_than.is_empty() {
        let ends = literals(&one.less_than);
        text += &match by_columns || ends != "MAXVALUE" {
            true => format!(" VALUES LESS THAN ({ends})"),
            false => " VALUES LESS THAN MAXVALUE".to_owned(),
        };
    } else if !one.in_values.is_empty() {
        text += &format!(" VALUES IN ({})", listed_values(one));
    }
    if !one.comment.is_empty() {
        text += &format!(" COMMENT = {}", quoted(&one.comment));
    }
    text + " ENGINE = InnoDB"
}

/// Formats an identifier, quoting it only if necessary.
fn bare(name: &Name) -> String {
    let name = &name.original;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '$' || !c.is_ascii();
    let is_number = name.chars().all(|c| c.is_ascii_digit());
    match name.chars().all(is_plain) && !is_number && !is_keyword(name) {
        true => name.clone(),
        false => identifier(name),
    }
}
