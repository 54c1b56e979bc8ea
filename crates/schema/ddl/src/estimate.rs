//! Estimates the cost of a build from the store's region sizes, a sample of the rows and the timings of
//! recent builds.
//!
//! Correctness does not depend on the estimate. It is used only for display, to choose the sort strategy that
//! is tried first, and to reject an import that clearly exceeds the free disk space.
//!
//! - `sample` samples and counts the table's rows.
//! - `build_history` records the timings of recent builds, and `cost_model` predicts a duration from them.
//!
//! The worker estimates each build that it starts, and the `preview` module estimates for EXPLAIN.

pub(crate) mod build_history;
mod cost_model;
pub(crate) mod sample;

use std::time::Duration;

use build_history::BuildHistory;
use cost_model::{AvailableWorkers, BuildStrategy};
use ilmenite_alter::{DdlError, ImportInto, Result};
use ilmenite_catalog::{Catalog, IndexId, IndexInfo, TableInfo};
use ilmenite_codec::key::{INDEX_PREFIX_LEN, record_range};
use ilmenite_sort::{RunSorter, SortCostEstimate, SortWorkload};
use ilmenite_store::{KeyRange, KvBatch, Region, StoreRef};
use ilmenite_table::{SizedKeyRange, split_range_by_size};
use sample::{RowCountSource, SampledEntries, TableSample};

use crate::job::{BuildCost, Job, JobStore};
use crate::throttle::BuildThrottler;
use ilmenite_backfill::shuffle::{RangeOwner, SampledIndex, ShuffleLayout, ShuffleNode};
use ilmenite_backfill::sizing::{merge_resources, scan_bytes, shuffle_reader_bytes, sorters_per_scan};
use ilmenite_backfill::{Backfill, MAX_SHARED_RANGES, StorageLocation};

/// The maximum time for which a build waits for its estimate.
const ESTIMATE_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of rows counted for the estimate of a starting build. `MAX_ROWS_COUNTED_ON_REQUEST` is
/// the higher limit for EXPLAIN.
const MAX_ROWS_COUNTED_FOR_BUILDS: u64 = 20_000;
pub(crate) const MAX_ROWS_COUNTED_ON_REQUEST: u64 = 2_000_000;

/// The number of regions that are read at a time. Beyond this number, adjacent regions of a table or
/// partition are combined.
const PAGE_REGIONS: usize = 1024;

/// The minimum number of sampled rows needed to reject an import for its estimated size.
const MIN_SIGNIFICANT_ROWS: usize = 256;
/// The fraction of an import's estimated size that is treated as a certain lower bound when checking for free
/// disk space.
const LOWER_BOUND_SHARE: f64 = 0.5;

/// The estimated size, duration and resource needs of a build.
#[derive(Debug, Clone, PartialEq)]
pub struct BuildEstimate {
    pub cost: BuildCost,
    pub row_count_source: RowCountSource,
    pub indexes: Vec<EstimatedIndex>,
    /// Whether the sort uses object storage.
    pub through_storage: bool,
    /// An explanation of why the build uses the in-memory shuffle or not. It is `None` if the shuffle does
    /// not apply to this build.
    pub strategy_reason: Option<String>,
    pub(crate) layout: Option<ShuffleLayout>,
    /// The most memory that the build reserves on a participating node.
    pub memory_bytes: u64,
    /// The free disk space needed in the store and in the sort directory.
    pub disk_bytes: u64,
    /// The number of concurrent subtasks across all nodes.
    pub threads: u32,
    /// The number of earlier builds on which the estimated duration is based. 0 means that the duration is
    /// unknown.
    pub past_builds: usize,
}

#[derive(Debug, Clone, PartialEq)]
pub struct EstimatedIndex {
    /// The index name. `None` stands for copied or imported rows together with all their index entries.
    pub name: Option<String>,
    pub entries: u64,
    /// The total size of the keys and values as they are written to the store.
    pub bytes: u64,
    /// The relative sampling error of `bytes`.
    pub error: f64,
    /// The compression ratio in object storage, as stored bytes per byte of entries.
    stored_share: f64,
}

/// The estimated cost of an import. Byte counts include the rows and all their index entries.
#[derive(Debug, Clone, PartialEq)]
pub struct ImportEstimate {
    pub build: BuildEstimate,
    /// The number of existing rows, which are copied into the shadow table.
    pub old_rows: u64,
    pub old_bytes: u64,
    pub new_rows: u64,
    pub new_bytes: u64,
    /// A lower bound on the free space that the import needs in the store, allowing for compression.
    pub min_free_bytes: u64,
}

/// The size of a table or partition, or of several small partitions that share a subtask, according to the
/// store's region statistics.
struct TablePartSize {
    regions: Vec<Region>,
    stored_keys: u64,
    /// The number of read-index subtasks.
    subtasks: u64,
    /// The size of the rows parsed from an import's files. The estimate treats these rows like an additional
    /// partition.
    parsed_bytes: u64,
}

/// Estimates builds from the state of one node. It changes nothing.
pub(crate) struct Estimator<'a> {
    pub store: &'a StoreRef,
    pub catalog: &'a Catalog,
    pub backfill: &'a Backfill,
    pub throttler: &'a BuildThrottler,
    pub rows: &'a JobStore,
}

impl Estimator<'_> {
    /// Estimates a build that is about to start. Returns `None` if no estimate is available within
    /// `ESTIMATE_TIMEOUT`.
    pub(crate) async fn estimate_starting_build(&self, job: &Job) -> Option<BuildEstimate> {
        let view = self.catalog.view();
        let table = view
            .table_by_id(job.table_id)
            .filter(|_| !job.imports_in_place())?;
        let estimating = async {
            if !self.has_rows(table).await? {
                return Ok(None);
            }
            let uri = match job.reorg.use_cloud_storage {
                true => self.rows.storage_uri(job.id).await?,
                false => None,
            };
            self.estimate(job, table, uri.as_deref(), MAX_ROWS_COUNTED_FOR_BUILDS)
                .await
                .map(Some)
        };
        let error = match tokio::time::timeout(ESTIMATE_TIMEOUT, estimating).await {
            Ok(Ok(estimate)) => {
                if let Some(reason) = estimate
                    .as_ref()
                    .and_then(|estimate| estimate.strategy_reason.as_ref())
                {
                    tracing::info!(job = job.id, reason, "chose the sort strategy for the build");
                }
                return estimate;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the estimation timed out".into(),
        };
        tracing::info!(job = job.id, error, "starting the build without a cost estimate");
        None
    }

    /// Returns whether the store reports any rows for the table. An empty table is not estimated, which saves
    /// the client the requests to the store.
    async fn has_rows(&self, table: &TableInfo) -> Result<bool> {
        for id in table.physical_ids() {
            let (start, end) = record_range(id);
            let regions = self
                .store
                .first_regions(&KeyRange::new(start, end), PAGE_REGIONS)
                .await?;
            if regions.len() == PAGE_REGIONS || regions.iter().any(|region| region.approximate_keys > 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Estimates the cost of building the indexes that the job adds to `table`, and of copying rows. At most
    /// `max_counted_rows` rows are counted exactly.
    pub(crate) async fn estimate(
        &self,
        job: &Job,
        table: &TableInfo,
        uri: Option<&str>,
        max_counted_rows: u64,
    ) -> Result<BuildEstimate> {
        let workers = self.workers(job).await?;
        let parts = self.parts(table, &workers).await?;
        let added = job.subjobs.iter().filter_map(|s| s.added_index());
        let added: Vec<IndexId> = added.filter(|_| table.target_layout().is_none()).collect();
        let indexes: Vec<&IndexInfo> = table.indexes.iter().filter(|i| added.contains(&i.id)).collect();
        let mut sample = TableSample::new(table, &indexes)?;
        let mut estimate = self
            .measure(job, table, &parts, &indexes, &mut sample, max_counted_rows)
            .await?;
        // A table that a single subtask scans is sorted by that subtask, so it needs no shuffle.
        if let [part] = &parts[..]
            && part.subtasks > 1
            && !indexes.is_empty()
            && table.partition.is_none()
            && table.repartition_target.is_none()
            && !job.statement.imports()
        {
            let sampled = indexes.iter().zip(&estimate.indexes).zip(&sample.entries);
            let sampled = sampled.map(|((index, all), sample)| SampledIndex {
                id: index.id,
                entries: all.entries,
                bytes: all.bytes.saturating_sub(all.entries * INDEX_PREFIX_LEN as u64),
                keys: sample
                    .keys
                    .iter()
                    .map(|(key, _)| &key[INDEX_PREFIX_LEN..])
                    .collect(),
            });
            let layout = self.layout(job, sampled.collect(), &workers, part.subtasks);
            estimate.strategy_reason = Some(
                layout
                    .as_ref()
                    .map_or_else(String::clone, ShuffleLayout::describe),
            );
            estimate.cost.is_shuffled = layout.is_ok();
            estimate.layout = layout.ok();
        }
        self.complete_estimate(job, &parts, &workers, uri, &indexes, &mut estimate)
            .await?;
        Ok(estimate)
    }

    /// Plans the shuffle layout. An error contains the reason why the build cannot use the shuffle.
    fn layout(
        &self,
        job: &Job,
        indexes: Vec<SampledIndex<'_>>,
        workers: &AvailableWorkers,
        parts: u64,
    ) -> std::result::Result<ShuffleLayout, String> {
        let sorters = &workers.sorters;
        let can_push = self.backfill.transport.get().is_some();
        let is_reachable = |sorter: &ShuffleNode| can_push && !sorter.owner.status_address.is_empty();
        if !job.reorg.shuffles {
            return Err("ilmenite_ddl_shuffle is OFF".into());
        } else if workers.nodes > 1 && !sorters.iter().all(is_reachable) {
            return Err("not all nodes have a status port".into());
        }
        ShuffleLayout::new(indexes, sorters, parts)
    }

    /// Estimates the cost of an import from `first`, a sample of its first rows. The files contain `scale`
    /// times the sample's row count, and `readers` subtasks read them.
    pub(crate) async fn estimate_import(
        &self,
        job: &Job,
        table: &TableInfo,
        uri: Option<&str>,
        first: &KvBatch,
        scale: f64,
        readers: u64,
    ) -> Result<ImportEstimate> {
        let workers = self.workers(job).await?;
        let mut parts = match job.imports_in_place() {
            true => Vec::new(),
            false => self.parts(table, &workers).await?,
        };
        let (mut old, mut new) = (TableSample::for_import(table)?, TableSample::for_import(table)?);
        let mut build = self
            .measure(job, table, &parts, &[], &mut old, MAX_ROWS_COUNTED_FOR_BUILDS)
            .await?;
        new.add(first)?;
        let (Some(all), Some(old), Some(new)) = (
            build.indexes.first_mut(),
            old.entries.first_mut(),
            new.entries.first_mut(),
        ) else {
            return Err(DdlError::bug(
                "cannot estimate the cost of the import: the sample of its rows is missing",
            ));
        };
        let extrapolate = |n: u64| (n as f64 * scale).round() as u64;
        let compressed = |sample: &mut SampledEntries, bytes: u64| match bytes {
            0 => Ok(0.0),
            _ => sample.stored_share(0).map(|share| share * bytes as f64),
        };
        let (old_rows, old_bytes) = (build.cost.rows, all.bytes);
        let (new_rows, new_bytes) = (extrapolate(first.len() as u64), extrapolate(new.bytes));
        let (old_compressed, new_compressed) = (compressed(old, old_bytes)?, compressed(new, new_bytes)?);
        all.entries += extrapolate(new.keys.len() as u64);
        all.bytes += new_bytes;
        if build.through_storage {
            all.stored_share = (old_compressed + new_compressed) / all.bytes.max(1) as f64;
        }
        let parsed_bytes = extrapolate(first.bytes() as u64);
        build.cost.rows += new_rows;
        build.cost.row_bytes += parsed_bytes;
        parts.retain(|part| old_rows > 0 && part.stored_keys > 0);
        parts.push(TablePartSize {
            regions: Vec::new(),
            stored_keys: 0,
            subtasks: readers,
            parsed_bytes,
        });
        self.complete_estimate(job, &parts, &workers, uri, &[], &mut build)
            .await?;
        let is_counted = matches!(
            build.row_count_source,
            RowCountSource::Counted | RowCountSource::ByStatistics(..0.1)
        );
        let known = [
            is_counted.then_some(old_compressed),
            (first.len() >= MIN_SIGNIFICANT_ROWS).then_some(new_compressed),
        ];
        Ok(ImportEstimate {
            min_free_bytes: (known.into_iter().flatten().sum::<f64>() * LOWER_BOUND_SHARE) as u64,
            build,
            old_rows,
            old_bytes,
            new_rows,
            new_bytes,
        })
    }

    async fn parts(&self, table: &TableInfo, workers: &AvailableWorkers) -> Result<Vec<TablePartSize>> {
        let mut tables = Vec::new();
        for id in table.physical_ids() {
            let (start, end) = record_range(id);
            let whole = KeyRange::new(start, end);
            tables.push((self.regions(whole.clone()).await?, whole));
        }
        let bytes = |regions: &[Region]| regions.iter().map(|region| region.approximate_bytes).sum::<u64>();
        let target = scan_bytes(
            tables.iter().map(|(regions, _)| bytes(regions)).sum(),
            workers.slots,
        );
        let mut parts: Vec<TablePartSize> = Vec::new();
        // The number and size of the partitions in the last part, if further partitions can join them.
        let mut shared: Option<(usize, u64)> = None;
        for (regions, whole) in tables {
            let stored = regions.iter().map(|region| region.approximate_keys).sum();
            let pieces: Vec<SizedKeyRange> =
                regions.iter().cloned().map(SizedKeyRange::from_region).collect();
            let subtasks = match regions.len() < PAGE_REGIONS / 2 {
                true => split_range_by_size(&whole, &pieces, target).len() as u64,
                false => bytes(&regions).div_ceil(target).max(1),
            };
            let joined = shared.map(|(count, size)| (count + 1, size + bytes(&regions)));
            shared = joined
                .filter(|(count, size)| subtasks == 1 && *count <= MAX_SHARED_RANGES && *size <= target);
            if let Some(last) = parts.last_mut().filter(|_| shared.is_some()) {
                last.stored_keys += stored;
                last.regions.extend(regions);
                continue;
            }
            shared = (subtasks == 1).then(|| (1, bytes(&regions)));
            parts.push(TablePartSize {
                regions,
                stored_keys: stored,
                subtasks,
                parsed_bytes: 0,
            });
        }
        Ok(parts)
    }

    /// Returns the regions of a range. If there are many, adjacent regions are combined.
    async fn regions(&self, mut rest: KeyRange) -> Result<Vec<Region>> {
        // The number of the store's regions in each combined region, and in the last one so far.
        let (mut all, mut width, mut filled) = (Vec::<Region>::new(), 1, 1);
        loop {
            let page = self.store.first_regions(&rest, PAGE_REGIONS).await?;
            let is_last = page.len() < PAGE_REGIONS;
            for region in page {
                rest.start = region.range.end.clone();
                match all.last_mut().filter(|_| filled < width) {
                    Some(last) => {
                        extend_region(last, region);
                        filled += 1;
                    }
                    None => {
                        if all.len() == PAGE_REGIONS {
                            (all, width) = (all.chunks(2).map(combined_region).collect(), 2 * width);
                        }
                        all.push(region);
                        filled = 1;
                    }
                }
            }
            if is_last || rest.start.is_empty() || rest.is_empty() {
                return Ok(all);
            }
        }
    }

    /// Fills the empty `sample`, and extrapolates the number and size of all rows and entries from it.
    async fn measure(
        &self,
        job: &Job,
        table: &TableInfo,
        parts: &[TablePartSize],
        indexes: &[&IndexInfo],
        sample: &mut TableSample,
        max_counted_rows: u64,
    ) -> Result<BuildEstimate> {
        let regions: Vec<&Region> = parts.iter().flat_map(|part| &part.regions).collect();
        let is_whole = self.fill(sample, &regions).await?;
        let (rows, row_count_source) = match is_whole {
            true => (sample.rows, RowCountSource::Counted),
            false => self.count_rows(table, &regions, max_counted_rows).await?,
        };
        let rows = rows.max(sample.rows);
        let sampled = sample.rows.max(1);
        let extrapolate = |n: u64| (u128::from(n) * u128::from(rows) / u128::from(sampled)) as u64;
        let names = indexes.iter().map(|index| Some(index.name.original.clone()));
        let mut estimated = Vec::new();
        for (name, entries) in names.chain([None]).zip(&mut sample.entries) {
            let stored_share = match (&name, job.reorg.use_cloud_storage) {
                (_, false) => 1.0,
                (name, true) => entries.stored_share(name.as_ref().map_or(0, |_| INDEX_PREFIX_LEN))?,
            };
            estimated.push(EstimatedIndex {
                name,
                entries: extrapolate(entries.keys.len() as u64),
                bytes: extrapolate(entries.bytes),
                error: if is_whole { 0.0 } else { entries.error() },
                stored_share,
            });
        }
        Ok(BuildEstimate {
            indexes: estimated,
            row_count_source,
            cost: BuildCost {
                rows,
                row_bytes: extrapolate(sample.row_bytes),
                load: self.throttler.load(),
                share: self.throttler.share(),
                processors: self.throttler.allowed_cpus(),
                ..BuildCost::default()
            },
            through_storage: job.reorg.use_cloud_storage,
            strategy_reason: None,
            layout: None,
            memory_bytes: 0,
            disk_bytes: 0,
            threads: 0,
            past_builds: 0,
        })
    }

    /// Completes `estimate` by deriving the duration, memory, disk space and object storage traffic from the
    /// data size.
    async fn complete_estimate(
        &self,
        job: &Job,
        parts: &[TablePartSize],
        workers: &AvailableWorkers,
        uri: Option<&str>,
        indexes: &[&IndexInfo],
        estimate: &mut BuildEstimate,
    ) -> Result<()> {
        let storage = match uri {
            Some(uri) => self.backfill.open_storage(StorageLocation::Uri(uri))?,
            None => self.backfill.scratch()?,
        };
        let rates = BuildHistory::read(self.store).await?;
        let through_storage = estimate.through_storage;
        let slot_bytes = self.backfill.slot_budget_bytes();
        let min_sorter_bytes = RunSorter::min_budget_bytes(&storage) as u64;
        let (_, sorter_bytes) = sorters_per_scan(slot_bytes, estimate.indexes.len(), min_sorter_bytes);
        let stored: u64 = parts.iter().map(|part| part.stored_keys).sum();
        let subtasks: u64 = parts.iter().map(|part| part.subtasks).sum();
        let (mut sorted, mut ranges) = (SortCostEstimate::default(), 0);
        for (at, index) in estimate.indexes.iter().enumerate() {
            estimate.cost.entries += index.entries;
            estimate.cost.bytes += index.bytes;
            let prefixes = u64::from(index.name.is_some()) * index.entries * INDEX_PREFIX_LEN as u64;
            let all_bytes = index.bytes.saturating_sub(prefixes);
            let spans_all_parts = indexes.get(at).is_none_or(|index| index.is_global());
            // A local index is sorted separately for each partition, and any other index as a whole. Each
            // pair gives the fraction of the index's entries in one such sort, and the number of subtasks
            // that scan its rows.
            let sorts: Vec<(f64, u64)> = match spans_all_parts || parts.len() == 1 {
                true => vec![(1.0, subtasks)],
                false => parts
                    .iter()
                    .map(|part| (part.stored_keys as f64 / stored.max(1) as f64, part.subtasks))
                    .collect(),
            };
            for (share, sorters) in sorts {
                let scaled = |n: u64| (n as f64 * share) as u64;
                let entries = scaled(index.entries);
                let bytes = scaled(all_bytes);
                let unsorted = SortWorkload {
                    entries,
                    bytes,
                    sorters,
                    sorter_bytes: sorter_bytes as usize,
                    in_memory_allowed: !job.statement.imports() && !job.always_writes_runs(),
                    merging: merge_resources(all_bytes, workers.slots, slot_bytes, through_storage),
                    stored_share: index.stored_share,
                };
                let forecast = unsorted.estimate_cost(&storage);
                sorted += forecast;
                ranges += forecast.ranges.max(1);
            }
        }
        if let Some(layout) = &estimate.layout {
            (sorted, ranges) = (SortCostEstimate::default(), layout.ranges.len() as u64);
        } else if job
            .statement
            .import()
            .is_some_and(ImportInto::resolves_duplicates)
        {
            // Resolving duplicate keys writes all the data to sorted runs a second time.
            sorted += sorted;
        }
        let cost = &mut estimate.cost;
        estimate.threads = workers.threads.min(subtasks.max(ranges) as u32).max(1);
        if through_storage {
            (cost.objects, cost.requests) = (sorted.objects, sorted.requests);
            // Each byte is uploaded once and downloaded once, and again in each merge pass.
            cost.object_bytes = 2 * sorted.stored_bytes * u64::from(1 + sorted.passes);
        }
        let strategy = BuildStrategy {
            reads: subtasks,
            parsed_bytes: parts.iter().map(|part| part.parsed_bytes).sum(),
            ranges,
            sorted,
            through_storage,
            is_shuffled: cost.is_shuffled,
            is_unique: indexes.iter().any(|index| index.unique),
            verify: job.reorg.verify,
        };
        cost.write_speed = job.reorg.max_write_speed;
        estimate.past_builds = strategy.predict_cost(cost, workers, &rates);
        // A subtask that sorts or merges reserves its slot's whole budget, however little of it is used.
        let threads = u64::from(workers.max_node_threads.min(estimate.threads));
        let reserved = match cost.is_shuffled {
            true => cost.bytes + cost.entries * 40 + threads * shuffle_reader_bytes(ranges as usize),
            false => threads * slot_bytes,
        };
        estimate.memory_bytes = reserved.min(self.backfill.config.memory.status().limit_bytes);
        // The inputs of a merge pass are deleted only after the pass.
        let copies = u64::from(!through_storage) * (1 + u64::from(sorted.passes > 0));
        estimate.disk_bytes = cost.bytes + copies * sorted.stored_bytes;
        Ok(())
    }

    /// Returns the job's service scope if the job has tasks and no live node has that scope.
    pub(crate) async fn missing_scope(&self, job: &Job) -> Result<Option<String>> {
        let scope = &job.reorg.target_scope;
        if scope.is_empty() || !job.is_reorg() {
            return Ok(None);
        }
        let nodes = self.catalog.live_nodes().await?;
        Ok(nodes
            .iter()
            .all(|node| node.service_scope != *scope)
            .then(|| scope.clone()))
    }

    async fn workers(&self, job: &Job) -> Result<AvailableWorkers> {
        let (scope, here) = (&job.reorg.target_scope, self.catalog.local_id());
        // As in `submit_backfill`, a local sort is pinned to this node, because other nodes cannot read its
        // sorted runs.
        let is_local_only = !job.reorg.use_cloud_storage && !here.is_empty();
        let mut workers = AvailableWorkers {
            nodes: 0,
            slots: 0,
            threads: 0,
            max_node_threads: 1,
            sorters: Vec::new(),
        };
        for node in self.catalog.live_nodes().await? {
            let takes_part = match is_local_only {
                true => node.local_id == here,
                false => scope.is_empty() || *scope == node.service_scope,
            };
            if takes_part {
                let threads = match job.reorg.concurrency {
                    0 => node.slots,
                    n => n.min(node.slots),
                };
                workers.nodes += 1;
                workers.slots += node.slots;
                workers.threads += threads;
                workers.max_node_threads = workers.max_node_threads.max(threads);
                if !node.shuffles {
                    continue;
                }
                // Another node's memory budget was published at its last lease renewal and may have been
                // lowered since, so it is capped at this node's current budget.
                let own_bytes = self.backfill.config.memory.status().limit_bytes;
                let budget_bytes = match node.health.build_budget_bytes {
                    reported @ 1.. if node.id != self.catalog.node_id() => reported.min(own_bytes),
                    _ => own_bytes,
                };
                let owner = RangeOwner {
                    node_id: node.id,
                    status_address: node.status_address,
                };
                workers.sorters.push(ShuffleNode {
                    owner,
                    threads,
                    budget_bytes,
                    // Assumes that other builds use about as much memory on each node as on this one.
                    held_bytes: self.backfill.inboxes.held_bytes(),
                });
            }
        }
        (workers.slots, workers.threads) = (workers.slots.max(1), workers.threads.max(1));
        Ok(workers)
    }
}

fn extend_region(region: &mut Region, next: Region) {
    region.range.end = next.range.end;
    region.approximate_bytes += next.approximate_bytes;
    region.approximate_keys += next.approximate_keys;
}

fn combined_region(adjacent: &[Region]) -> Region {
    let mut all = adjacent[0].clone();
    adjacent[1..]
        .iter()
        .for_each(|next| extend_region(&mut all, next.clone()));
    all
}
