//! Determines the cluster version that a schema change needs.

use ilmenite_catalog::{Catalog, ColumnInfo, Error, MysqlPlacement, PartitionInfo, Result, TableInfo};
use ilmenite_parser::split_time_zone;
use ilmenite_store::cluster_version::{
    ClusterVersion, MARIADB_TYPES, REGISTERED_JOBS, ROW_EXPIRY, SAFE_DEFAULTS, SCRIPT_JOBS, SHARDED_IDS,
};
use ilmenite_types::{Collation, is_utc_name};

use crate::{AlterAction, DdlStatement, JobOrigin, PartitionChange};

/// A cluster version, and the name of the feature that needs it.
type Requirement = (ClusterVersion, &'static str);

const AUTO_RANDOM: Requirement = (SHARDED_IDS, "AUTO_RANDOM");
const SHARD_ROW_ID_BITS: Requirement = (SHARDED_IDS, "SHARD_ROW_ID_BITS");
const MYSQL_PLACEMENT: Requirement = (
    SAFE_DEFAULTS,
    "MySQL's placement of rows in HASH or KEY partitions",
);
const TTL: Requirement = (ROW_EXPIRY, "TTL");
const TIME_ZONE: Requirement = (SAFE_DEFAULTS, "a table expression that depends on the time zone");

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
        .has_time_zones()
        .then_some(TIME_ZONE)
        .or_else(|| table.partition.as_ref()?.placement.map(|_| MYSQL_PLACEMENT))
        .or(table.expiry.as_ref().map(|_| TTL))
        .or(table.auto_random.is_set().then_some(AUTO_RANDOM))
        .or(sharded_row_ids)
        .or_else(|| of_collation(&table.collate))
        .or_else(|| table.columns.iter().find_map(of_column))
}

fn of_action(action: &AlterAction) -> Option<Requirement> {
    match action {
        AlterAction::ShardRowIds(_) => Some(SHARD_ROW_ID_BITS),
        AlterAction::AutoRandom(_) => Some(AUTO_RANDOM),
        AlterAction::SetExpiry(_) | AlterAction::RemoveExpiry => Some(TTL),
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
    /// Fails with `UpgradePending` if the cluster's version does not allow the statement. Returns a replacement if it
    /// allows the statement only with the earlier placement of rows in partitions, or without the zone of an expression.
    pub async fn for_cluster_version(&self, catalog: &Catalog, origin: JobOrigin) -> Result<Option<Self>> {
        let mut earlier = match self {
            DdlStatement::CreateTable(_)
            | DdlStatement::AlterTable { .. }
            | DdlStatement::AlterPartitions { .. } => self.clone(),
            _ => return self.check_version(catalog).await.map(|()| None),
        };
        let mut is_replaced = false;
        for (requirement, is_optional) in earlier.remove_safe_defaults() {
            match require(catalog, vec![requirement]).await {
                // A replica must follow any statement, and copies the table again if the placement becomes relevant.
                Err(Error::UpgradePending { .. }) if is_optional || origin.is_replicated() => {
                    is_replaced = true
                }
                checked => checked?,
            }
        }
        earlier.check_version(catalog).await?;
        Ok(is_replaced.then_some(earlier))
    }

    /// Removes the features that need `SAFE_DEFAULTS`. Returns each with whether the statement can do without it.
    fn remove_safe_defaults(&mut self) -> Vec<(Requirement, bool)> {
        let mut removed = Vec::new();
        if let Some(placement) = self
            .new_partitioning()
            .and_then(|partition| partition.placement.take())
        {
            removed.push((MYSQL_PLACEMENT, placement == MysqlPlacement::default()));
        }
        for (text, _) in self.row_expressions_mut() {
            if let (expression, Some(zone)) = split_time_zone(text) {
                removed.push((TIME_ZONE, is_utc_name(zone)));
                text.truncate(expression.len());
            }
        }
        removed
    }

    /// Returns the statement's PARTITION BY clause.
    fn new_partitioning(&mut self) -> Option<&mut PartitionInfo> {
        match self {
            DdlStatement::CreateTable(create) => create.table.partition.as_deref_mut(),
            DdlStatement::AlterPartitions {
                change: PartitionChange::Divide(new),
                ..
            } => Some(new),
            DdlStatement::AlterTable { actions, .. } => actions.iter_mut().find_map(|action| match action {
                AlterAction::Repartition(new) => new.partition.as_deref_mut(),
                _ => None,
            }),
            _ => None,
        }
    }

    /// A statement that derives a definition from a stored one needs no check, because the version never decreases.
    async fn check_version(&self, catalog: &Catalog) -> Result<()> {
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
            DdlStatement::Registered(job) => {
                return catalog.require_version(REGISTERED_JOBS, &job.kind).await;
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
