//! Determines the cluster version that a schema change needs.

use ilmenite_catalog::{Catalog, ColumnInfo, Result, TableInfo};
use ilmenite_store::cluster_version::{ClusterVersion, MARIADB_TYPES, SCRIPT_JOBS, SHARDED_IDS};
use ilmenite_types::Collation;

use crate::{AlterAction, DdlStatement};

/// A cluster version, and the name of the feature that needs it.
type Requirement = (ClusterVersion, &'static str);

const AUTO_RANDOM: Requirement = (SHARDED_IDS, "AUTO_RANDOM");
const SHARD_ROW_ID_BITS: Requirement = (SHARDED_IDS, "SHARD_ROW_ID_BITS");

fn of_collation(name: &str) -> Option<Requirement> {
    Collation::by_name(name)?
        .is_mariadbs()
        .then_some((MARIADB_TYPES, "a collation of MariaDB"))
}

fn of_column(column: &ColumnInfo) -> Option<Requirement> {
    match column.field_type.fixed_binary() {
        Some(_) => Some((MARIADB_TYPES, "a UUID, INET4 or INET6 column")),
        None => of_collation(column.field_type.collation.name()),
    }
}

fn of_table(table: &TableInfo) -> Option<Requirement> {
    let sharded_row_ids = (table.shard_row_id_bits > 0).then_some(SHARD_ROW_ID_BITS);
    table
        .auto_random
        .is_set()
        .then_some(AUTO_RANDOM)
        .or(sharded_row_ids)
        .or_else(|| of_collation(&table.collate))
        .or_else(|| table.columns.iter().find_map(of_column))
}

fn of_action(action: &AlterAction) -> Option<Requirement> {
    match action {
        AlterAction::ShardRowIds(_) => Some(SHARD_ROW_ID_BITS),
        AlterAction::AutoRandom(_) => Some(AUTO_RANDOM),
        AlterAction::AddColumn { column, .. } | AlterAction::ModifyColumn { column, .. } => of_column(column),
        AlterAction::Charset { collate, .. } => of_collation(collate),
        _ => None,
    }
}

async fn require(catalog: &Catalog, needs: Vec<Requirement>) -> Result<()> {
    match needs.into_iter().max_by_key(|(version, _)| version.number) {
        Some((version, feature)) => catalog.require_version(version, feature).await,
        None => Ok(()),
    }
}

/// Fails with `UpgradePending` if the cluster's version does not allow one of the definitions.
pub async fn check_version_for_tables(catalog: &Catalog, tables: Vec<&TableInfo>) -> Result<()> {
    require(catalog, tables.into_iter().filter_map(of_table).collect()).await
}

impl DdlStatement {
    /// Fails with `UpgradePending` if the cluster's version does not allow the statement. A statement that derives a
    /// definition from a stored one needs no check, because the version never decreases.
    pub async fn check_version(&self, catalog: &Catalog) -> Result<()> {
        let tables = match self {
            DdlStatement::AlterTable { actions, .. } => {
                return require(catalog, actions.iter().filter_map(of_action).collect()).await;
            }
            DdlStatement::CreateDatabase { collate, .. } | DdlStatement::AlterDatabase { collate, .. } => {
                return require(catalog, Vec::from_iter(of_collation(collate))).await;
            }
            DdlStatement::Script(_) => {
                return require(catalog, vec![(SCRIPT_JOBS, "BATCH or a migration file")]).await;
            }
            DdlStatement::CreateTable(create) => vec![&create.table],
            DdlStatement::AdoptTables(adopt) => adopt.tables.iter().map(|adopt| &adopt.table).collect(),
            DdlStatement::ReplaceTable(adopt) => vec![&adopt.table],
            DdlStatement::ImportInto(import) => import.creates.as_deref().into_iter().collect(),
            _ => Vec::new(),
        };
        check_version_for_tables(catalog, tables).await
    }
}
