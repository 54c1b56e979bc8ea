//! Generates the eight TPC-H tables.

use std::fmt::Display;
use std::path::Path;

use tpchgen::generators::{
    CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator, PartSuppGenerator,
    RegionGenerator, SupplierGenerator,
};

use crate::data::Table;

/// The `CREATE TABLE` statements, with each column and key on its own line.
const SCHEMA: &str = include_str!("../../../tpch/schema.sql");

pub(super) fn generate(dir: &Path, scale: f64) -> Result<Vec<Table>, String> {
    Ok(vec![
        table(dir, "region", RegionGenerator::new(scale, 1, 1).iter())?,
        table(dir, "nation", NationGenerator::new(scale, 1, 1).iter())?,
        table(dir, "part", PartGenerator::new(scale, 1, 1).iter())?,
        table(dir, "supplier", SupplierGenerator::new(scale, 1, 1).iter())?,
        table(dir, "partsupp", PartSuppGenerator::new(scale, 1, 1).iter())?,
        table(dir, "customer", CustomerGenerator::new(scale, 1, 1).iter())?,
        table(dir, "orders", OrderGenerator::new(scale, 1, 1).iter())?,
        table(dir, "lineitem", LineItemGenerator::new(scale, 1, 1).iter())?,
    ])
}

fn table(dir: &Path, name: &str, rows: impl Iterator<Item = impl Display>) -> Result<Table, String> {
    let (mut columns, mut indexes) = (String::new(), Vec::new());
    let start = format!("CREATE TABLE {name} (");
    let definition = SCHEMA.lines().skip_while(|line| *line != start).skip(1);
    for line in definition.take_while(|line| *line != ");") {
        match line.trim().strip_prefix("KEY ") {
            Some(index) => indexes.extend(index.trim_end_matches(',').split_once(' ')),
            None => columns += line,
        }
    }
    // Loaders would read the generator's trailing `|` as an extra field.
    let lines = rows.map(|row| row.to_string().trim_end_matches('|').to_owned());
    let table = Table::generate(dir, name, &columns, lines)?;
    Ok(Table { indexes, ..table })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definitions_are_split_into_columns_and_indexes() {
        let dir = tempfile::tempdir().unwrap();
        let table = table(dir.path(), "lineitem", ["1|a|"].iter()).unwrap();
        assert_eq!(table.columns.matches("NOT NULL").count(), 16);
        assert!(table.columns.ends_with("PRIMARY KEY (l_orderkey, l_linenumber)"));
        assert_eq!(table.indexes[0], ("l_part_supplier", "(l_partkey, l_suppkey)"));
        assert_eq!(std::fs::read_to_string(table.file).unwrap(), "1|a\n");
    }
}
