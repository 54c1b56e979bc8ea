//! TiKV's SST import service. `Write` streams its pairs directly into an ingest of the embedded engine,
//! bypassing the journal and memtable. The pairs are then on disk but invisible until `MultiIngest` publishes
//! them. The data is therefore written only once, and a region's pairs form a single ingest.

use std::pin::Pin;
use std::sync::Arc;

use futures::Stream;
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_proto::errorpb;
use ilmenite_proto::import_sstpb::import_sst_server::ImportSst;
use ilmenite_proto::import_sstpb::*;
use ilmenite_proto::metapb::RegionEpoch;
use ilmenite_store::{Ingest, KeyRange, KvBatch, Store, Timestamp};
use tonic::{Request, Response, Status, Streaming};

use crate::cluster::Cluster;
use crate::convert::RegionResult;
use crate::import_files::PendingFile;
use crate::pd::status;
use crate::region_request::{target, with_faults};
use crate::regions::RegionInfo;

/// The approximate size of the batches passed to the engine.
const BATCH_BYTES: usize = 256 << 10;

pub(crate) struct ImportService(pub Arc<Cluster>);

type ImportRpcResult<T> = Result<Response<T>, Status>;

impl ImportService {
    /// Consumes the batches of a write stream that follow its initial `meta` message.
    async fn write_all(
        &self,
        meta: SstMeta,
        store: Option<u64>,
        mut requests: Streaming<WriteRequest>,
    ) -> Result<Vec<SstMeta>, Status> {
        let region = self.0.regions.get(meta.region_id);
        let version = |epoch: Option<RegionEpoch>| epoch.map_or(0, |epoch| epoch.version);
        let name = match &region {
            Some(r) if version(r.meta.region_epoch) < version(meta.region_epoch) => "RequestTooNew",
            _ => "RequestTooOld",
        };
        let fits = region
            .as_ref()
            .is_some_and(|r| r.meta.region_epoch == meta.region_epoch);
        let (Some(region), true) = (region, fits) else {
            return Err(Status::unknown(format!(
                "{name}: region {} does not exist or has a different epoch",
                meta.region_id
            )));
        };
        let mut writer = Writer::new(&self.0, region.range.clone());
        while let Some(request) = requests.message().await? {
            match request.chunk {
                Some(write_request::Chunk::Batch(batch)) => writer.take(batch).await?,
                _ => {
                    return Err(Status::invalid_argument(
                        "every message after the first in a write stream must contain a batch",
                    ));
                }
            }
        }
        let (ingests, pairs, bytes) = writer.end().await?;
        if ingests.is_empty() {
            return Err(Status::invalid_argument(
                "cannot write an import file without pairs",
            ));
        }
        self.0.files.put(&meta.uuid, PendingFile::new(ingests, store))?;
        Ok(vec![SstMeta {
            cf_name: "write".into(),
            length: bytes,
            total_bytes: bytes,
            total_kvs: pairs,
            ..meta
        }])
    }

    async fn ingest_all(&self, region: &RegionInfo, ssts: Vec<SstMeta>) -> RegionResult<()> {
        for sst in ssts {
            let Some(file) = self.0.files.take(&sst.uuid) else {
                // The file may have been ingested already or lost in a restart.
                return Err(Box::new(errorpb::Error {
                    message: "the import file was not found; it was already ingested, expired, or lost in a \
                         restart"
                        .into(),
                    stale_command: Some(errorpb::StaleCommand {}),
                    ..Default::default()
                }));
            };
            let is_everywhere = region
                .meta
                .peers
                .iter()
                .all(|peer| file.stores.contains(&peer.store_id));
            self.0.tikv_asserts(
                is_everywhere || file.stores.is_empty(),
                "the ingest of a file that one of the replicas has not received",
            )?;
            for ingest in file.ingests {
                ingest.finish().await.map_err(|e| {
                    Box::new(errorpb::Error {
                        message: e.to_string(),
                        ..Default::default()
                    })
                })?;
            }
        }
        Ok(())
    }

    async fn ingest_checked(
        &self,
        method: &'static str,
        context: Option<ilmenite_proto::kvrpcpb::Context>,
        ssts: Vec<SstMeta>,
    ) -> ImportRpcResult<IngestResponse> {
        let answer = |error| IngestResponse { error };
        let work = async {
            // A request without files only probes whether the server supports the call.
            if ssts.is_empty() {
                return answer(None);
            }
            let done = match self.0.regions.check(context.as_ref(), true) {
                Ok(region) => self.ingest_all(&region, ssts).await,
                Err(e) => Err(e),
            };
            answer(done.err())
        };
        let refuse = |e| answer(Some(e));
        let done = with_faults(&self.0, target(method, context.as_ref()), refuse, work).await?;
        Ok(Response::new(done))
    }
}

/// Splits a stream of pairs into ingests of the embedded engine, one for each storage partition (the rows of
/// one table, or one index).
struct Writer<'c> {
    cluster: &'c Cluster,
    range: KeyRange,
    commit_ts: u64,
    ingests: Vec<Box<dyn Ingest>>,
    prefix: Option<Vec<u8>>,
    batch: KvBatch,
    pairs: u64,
    bytes: u64,
}

impl<'c> Writer<'c> {
    fn new(cluster: &'c Cluster, range: KeyRange) -> Self {
        Writer {
            cluster,
            range,
            commit_ts: 0,
            ingests: Vec::new(),
            prefix: None,
            batch: KvBatch::new(),
            pairs: 0,
            bytes: 0,
        }
    }

    async fn take(&mut self, mut batch: WriteBatch) -> Result<(), Status> {
        if batch.commit_ts == 0 {
            return Err(Status::invalid_argument("commit_ts is 0"));
        }
        if self.commit_ts == 0 {
            self.commit_ts = batch.commit_ts;
        } else if self.commit_ts != batch.commit_ts {
            return Err(Status::invalid_argument(
                "all batches of an import file must have the same commit_ts",
            ));
        }
        if !batch.pairs.take_rest().is_empty() {
            return Err(Status::unimplemented("only puts can be imported"));
        }
        for (key, value) in batch.pairs.plain() {
            let prefix = &key[..partition_prefix_len(key).unwrap_or(0)];
            if self.prefix.as_deref() != Some(prefix) {
                self.flush().await?;
                let opened = self
                    .cluster
                    .store
                    .ingest(self.range.clone(), Timestamp(self.commit_ts))
                    .await;
                self.ingests.push(opened.map_err(status)?);
                self.prefix = Some(prefix.to_vec());
            }
            self.pairs += 1;
            self.batch.push(key, value);
            if self.batch.bytes() >= BATCH_BYTES {
                self.flush().await?;
            }
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Status> {
        if let Some(ingest) = self.ingests.last_mut() {
            self.bytes += self.batch.bytes() as u64;
            ingest.write(&self.batch).await.map_err(status)?;
        }
        self.batch.clear();
        Ok(())
    }

    async fn end(mut self) -> Result<(Vec<Box<dyn Ingest>>, u64, u64), Status> {
        self.flush().await?;
        Ok((self.ingests, self.pairs, self.bytes))
    }
}

#[tonic::async_trait]
impl ImportSst for ImportService {
    /// Does nothing, because this server has no separate import mode.
    async fn switch_mode(&self, _: Request<SwitchModeRequest>) -> ImportRpcResult<SwitchModeResponse> {
        Ok(Response::new(SwitchModeResponse {}))
    }

    async fn write(&self, request: Request<Streaming<WriteRequest>>) -> ImportRpcResult<WriteResponse> {
        let mut requests = request.into_inner();
        let first = requests.message().await?;
        let Some(WriteRequest {
            chunk: Some(write_request::Chunk::Meta(meta)),
            context,
        }) = first
        else {
            return Err(Status::invalid_argument(
                "the first message of a write stream must contain the SST metadata",
            ));
        };
        let mut target = target("Write", context.as_ref());
        target.region_id = meta.region_id;
        let refuse = |e: Box<errorpb::Error>| {
            Ok(WriteResponse {
                error: Some(Error {
                    message: e.message.clone(),
                    store_error: Some(e),
                }),
                metas: Vec::new(),
            })
        };
        let work = async {
            let store = context.and_then(|c| c.peer).map(|peer| peer.store_id);
            let metas = self.write_all(meta, store, requests).await?;
            Ok(WriteResponse { error: None, metas })
        };
        with_faults(&self.0, target, refuse, work)
            .await?
            .map(Response::new)
    }

    async fn ingest(&self, request: Request<IngestRequest>) -> ImportRpcResult<IngestResponse> {
        let request = request.into_inner();
        let ssts = request.sst.into_iter().collect();
        self.ingest_checked("Ingest", request.context, ssts).await
    }

    async fn multi_ingest(&self, request: Request<MultiIngestRequest>) -> ImportRpcResult<IngestResponse> {
        let request = request.into_inner();
        self.ingest_checked("MultiIngest", request.context, request.ssts)
            .await
    }

    type DuplicateDetectStream = Pin<Box<dyn Stream<Item = Result<DuplicateDetectResponse, Status>> + Send>>;

    async fn duplicate_detect(
        &self,
        _: Request<DuplicateDetectRequest>,
    ) -> ImportRpcResult<Self::DuplicateDetectStream> {
        Err(Status::unimplemented(
            "this server does not support duplicate detection",
        ))
    }

    /// Does nothing, because this server does not implement TiKV's temporary partitioning of a key range
    /// during an import. Clients split regions explicitly.
    async fn add_force_partition_range(
        &self,
        _: Request<AddPartitionRangeRequest>,
    ) -> ImportRpcResult<AddPartitionRangeResponse> {
        Ok(Response::new(AddPartitionRangeResponse {}))
    }

    async fn remove_force_partition_range(
        &self,
        _: Request<RemovePartitionRangeRequest>,
    ) -> ImportRpcResult<RemovePartitionRangeResponse> {
        Ok(Response::new(RemovePartitionRangeResponse {}))
    }
}
