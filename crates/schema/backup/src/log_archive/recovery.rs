//! Plans the restore of one point in time from a backup and the archive.
//!
//! The archived definition changes turn the backup's catalog into the catalog at the target time. Objects are
//! tracked by id, so a table keeps its history when it is renamed. A table's rows start from its last copy in
//! the archive, or else from the backup.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use ilmenite_catalog::file_history::AppliedFile;
use ilmenite_catalog::{DatabaseProgram, ProgramId, SchemaId, SchemaInfo, TableId, TableInfo};
use ilmenite_sort::RunMeta;
use ilmenite_store::Timestamp;
use serde::{Deserialize, Serialize};

use super::coverage::time_text;
use super::segment::Segment;
use super::{Coverage, DefinitionChange, LogArchive, RecordReader, RestorableRange};
use crate::error::{Error, Result};
use crate::{BackupScope, DatabaseBackup, Manifest, TableBackup, TableIdMapping};

/// The number of segment manifests that are read concurrently.
const CONCURRENT_READS: usize = 32;

/// The work that follows from the choice of a time and a scope.
pub struct RecoveryPlan {
    pub until: Timestamp,
    /// The restored tables, views and sequences, by their ids in the archive.
    pub tables: BTreeMap<TableId, TableHistory>,
    /// The ways in which the result may be less than the user expects.
    pub warnings: Vec<String>,
    archive: LogArchive,
    records: Vec<RunMeta>,
}

/// The definitions of a table, from the time of its starting rows until the target time.
pub struct TableHistory {
    /// The time of the starting rows, and the definition and the counters at that time.
    pub start: (Timestamp, TableBackup),
    /// The later definitions with their commit timestamps. None of them rewrites rows.
    pub changes: Vec<(Timestamp, TableBackup)>,
    database: SchemaId,
    source: StartingRows,
}

/// The copies of tables in the archived binary log that replace the backup's data for those tables.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct TableCopies {
    /// The table and partition ids of the copies.
    pub(crate) ids: BTreeSet<TableId>,
    pub(crate) runs: Vec<RunMeta>,
}

enum StartingRows {
    Backup,
    Copy(Vec<RunMeta>),
    /// The table existed at the time of the backup, but outside the backup's scope.
    Unavailable,
}

impl TableHistory {
    pub fn last(&self) -> &(Timestamp, TableBackup) {
        self.changes.last().unwrap_or(&self.start)
    }

    fn definitions(&self) -> impl Iterator<Item = &TableInfo> {
        [&self.start]
            .into_iter()
            .chain(&self.changes)
            .map(|(_, table)| &table.info)
    }
}

impl RecoveryPlan {
    /// Returns the table and partition ids that the tables use at any time, in ascending order.
    pub fn ids(&self) -> Vec<TableId> {
        TableIdMapping::in_keys_of(self.tables.values().flat_map(TableHistory::definitions))
    }

    /// Returns the input of the restore task: `target` with the definitions of the starting rows, and the
    /// copies that replace the backup's rows.
    pub fn starting_rows(&self, target: &Manifest) -> (Manifest, TableCopies) {
        let (mut manifest, mut copies) = (target.clone(), TableCopies::default());
        for table in manifest
            .databases
            .iter_mut()
            .flat_map(|database| &mut database.tables)
        {
            if let Some(history) = self.tables.get(&table.info.id) {
                *table = history.start.1.clone();
                if let StartingRows::Copy(runs) = &history.source {
                    copies.ids.extend(table.info.ids_in_keys());
                    copies.runs.extend_from_slice(runs);
                }
            }
        }
        (manifest, copies)
    }

    /// Makes `manifest` describe the finished recovery: its time, and its runs in the archive.
    pub fn complete(&self, manifest: &mut Manifest) {
        manifest.snapshot = self.until;
        manifest.runs.extend_from_slice(&self.records);
        for history in self.tables.values() {
            if let StartingRows::Copy(runs) = &history.source {
                manifest.runs.extend_from_slice(runs);
            }
        }
    }

    /// Opens the records up to the target time. They include those of other tables, and can begin before the
    /// starting rows.
    pub fn records(&self) -> RecordReader {
        RecordReader::new(self.archive.clone(), self.records.clone(), self.until)
    }
}

impl LogArchive {
    /// Plans the restore of `scope` as of `until`, or as of the end of the archive. Also returns the backup's
    /// manifest with the definitions at that time.
    pub async fn plan_recovery(
        &self,
        until: Option<Timestamp>,
        scope: &BackupScope,
    ) -> Result<(Manifest, RecoveryPlan)> {
        let coverage = self.coverage().await?;
        let mut warnings = coverage.damage.clone();
        let ends = coverage.ranges.iter().filter(|range| range.scope.covers(scope));
        let end = ends.map(|range| range.until).fold(coverage.head.until, Ord::max);
        if until.is_none() && coverage.newest_backup > end {
            warnings.push(format!(
                "the archived binary log ends at {}, and the destination has a newer backup; omit UNTIL to \
                 restore that backup",
                time_text(end)
            ));
        }
        let until = until.unwrap_or(end);
        let range = choose_range(&coverage, until, scope)?;
        let scope = match range.scope.covers(scope) {
            true => scope,
            false => {
                warnings.push(format!(
                    "only {} was restored, because the backup has nothing else",
                    range.scope
                ));
                &range.scope
            }
        };
        let mut manifest = Manifest::read(&self.storage, Some(range.from), &self.cancel).await?;
        if manifest.snapshot != range.from {
            return Err(Error::Missing);
        }
        let (mut catalog, mut records) = (RecoveredCatalog::of(&mut manifest), Vec::new());
        let needed = coverage
            .segments
            .iter()
            .filter(|(name, _)| name.until > range.from && name.after < until);
        let paths: Vec<String> = needed.map(|(_, path)| path.clone()).collect();
        let reads = stream::iter(paths).map(|path| async move { self.get::<Segment>(&path).await });
        let mut segments = reads.buffered(CONCURRENT_READS).boxed();
        while let Some(segment) = segments.try_next().await? {
            records.extend(segment.records);
            for (commit_ts, change) in segment.changes {
                if range.from < commit_ts && commit_ts <= until {
                    catalog.apply(commit_ts, change);
                }
            }
        }
        manifest.databases = catalog.select(scope)?;
        let plan = RecoveryPlan {
            until,
            tables: catalog.tables,
            warnings,
            archive: self.clone(),
            records,
        };
        Ok((manifest, plan))
    }
}

/// Returns the range of the newest backup from which `scope` can be rolled forward to `until`. If no backup has
/// all databases, `Everything` means the contents of a backup, as in a restore without the log.
fn choose_range<'a>(
    coverage: &'a Coverage,
    until: Timestamp,
    scope: &BackupScope,
) -> Result<&'a RestorableRange> {
    let mut ranges: Vec<_> = coverage
        .ranges
        .iter()
        .filter(|range| range.scope.covers(scope))
        .collect();
    if ranges.is_empty() && *scope == BackupScope::Everything {
        ranges.extend(&coverage.ranges);
    }
    let reason = match (ranges.iter().rfind(|range| range.from <= until), ranges.first()) {
        (Some(range), _) if until <= range.until => return Ok(range),
        (Some(range), _) => match &range.gap {
            Some(gap) => gap.clone(),
            None => format!("the archived binary log ends at {}", time_text(range.until)),
        },
        (None, Some(first)) => format!("the earliest restorable time is {}", time_text(first.from)),
        (None, None) => format!("the destination has no backup of {scope} that was taken after BACKUP LOGS"),
    };
    Err(Error::Refused(format!(
        "cannot recover to {}: {reason}; SHOW BACKUP LOGS METADATA lists the restorable times",
        time_text(until)
    )))
}

/// The objects of the backup, and all objects that have changed since.
#[derive(Default)]
struct RecoveredCatalog {
    databases: BTreeMap<SchemaId, SchemaInfo>,
    tables: BTreeMap<TableId, TableHistory>,
    programs: BTreeMap<ProgramId, (SchemaId, DatabaseProgram)>,
    /// The backup's histories of migration files, which the log does not continue.
    files: BTreeMap<SchemaId, Vec<AppliedFile>>,
}

impl RecoveredCatalog {
    /// Takes the databases out of `manifest`.
    fn of(manifest: &mut Manifest) -> RecoveredCatalog {
        let mut catalog = RecoveredCatalog::default();
        for DatabaseBackup {
            info,
            tables,
            programs,
            files,
            ..
        } in std::mem::take(&mut manifest.databases)
        {
            catalog
                .files
                .extend(files.map(|files| (info.history_id(), files)));
            for table in tables {
                catalog.start_table(info.id, (manifest.snapshot, table), StartingRows::Backup);
            }
            for program in programs {
                catalog.programs.insert(program.id(), (info.id, program));
            }
            catalog.databases.insert(info.id, info);
        }
        catalog
    }

    fn start_table(&mut self, database: SchemaId, start: (Timestamp, TableBackup), source: StartingRows) {
        let history = TableHistory {
            start,
            changes: Vec::new(),
            database,
            source,
        };
        self.tables.insert(history.start.1.info.id, history);
    }

    fn apply(&mut self, commit_ts: Timestamp, change: DefinitionChange) {
        match change {
            DefinitionChange::Database(info) => _ = self.databases.insert(info.id, info),
            DefinitionChange::DropDatabase(id) => _ = self.databases.remove(&id),
            DefinitionChange::Table {
                database,
                table,
                copy,
            } => match (copy, self.tables.get_mut(&table.info.id)) {
                (None, Some(history)) => {
                    history.database = database;
                    history.changes.push((commit_ts, *table));
                }
                (copy, _) => {
                    let source = copy.map_or(StartingRows::Unavailable, StartingRows::Copy);
                    self.start_table(database, (commit_ts, *table), source);
                }
            },
            DefinitionChange::DropTable(id) => _ = self.tables.remove(&id),
            DefinitionChange::Program(database, program) => {
                self.programs.insert(program.id(), (database, program));
            }
            DefinitionChange::DropProgram(id) => _ = self.programs.remove(&id),
        }
    }

    /// Removes the tables outside `scope`, and returns the last definitions of the objects in it.
    fn select(&mut self, scope: &BackupScope) -> Result<Vec<DatabaseBackup>> {
        let mut selected = BTreeMap::new();
        for info in self
            .databases
            .values()
            .filter(|info| scope.has_database(&info.name.lower))
        {
            selected.insert(
                info.id,
                DatabaseBackup {
                    info: info.clone(),
                    tables: Vec::new(),
                    programs: Vec::new(),
                    files: self.files.get(&info.history_id()).cloned(),
                    is_partial: false,
                },
            );
        }
        for (id, history) in std::mem::take(&mut self.tables) {
            let (table, database) = (&history.last().1, selected.get_mut(&history.database));
            let Some(database) =
                database.filter(|it| scope.has_table(&it.info.name.lower, &table.info.name.lower))
            else {
                continue;
            };
            if matches!(history.source, StartingRows::Unavailable) {
                return Err(Error::Unusable {
                    table: format!("{}.{}", database.info.name, table.info.name),
                    why: "it was renamed from a table that the backup does not include; restore the other \
                          tables by name, or choose a time before the rename or after the next backup"
                        .into(),
                });
            }
            database.tables.push(table.clone());
            self.tables.insert(id, history);
        }
        for (database, program) in self.programs.values().filter(|_| scope.has_whole_databases()) {
            if let Some(database) = selected.get_mut(database) {
                database.programs.push(program.clone());
            }
        }
        Ok(selected.into_values().collect())
    }
}
