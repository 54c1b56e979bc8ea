//! The SST import service of a fake store.

use bytes::Bytes;
use ilmenite_proto::errorpb;
use ilmenite_proto::import_sstpb::import_sst_server::ImportSst;
use ilmenite_proto::import_sstpb::{self as sst, write_request::Chunk};
use ilmenite_proto::kvrpcpb::Op;
use tokio_stream::StreamExt;
use tonic::{Request, Response, Status, Streaming};

use crate::FakeFault;
use crate::mvcc::Write;
use crate::services::{Answer, BoxStream, PanicRecorder, Store, no};

fn import_error(e: Box<errorpb::Error>) -> sst::WriteResponse {
    sst::WriteResponse {
        error: Some(sst::Error {
            message: e.message.clone(),
            store_error: Some(e),
        }),
        metas: Vec::new(),
    }
}

#[tonic::async_trait]
impl ImportSst for Store {
    async fn switch_mode(&self, _: Request<sst::SwitchModeRequest>) -> Answer<sst::SwitchModeResponse> {
        no()
    }

    async fn write(&self, r: Request<Streaming<sst::WriteRequest>>) -> Answer<sst::WriteResponse> {
        let _recorder = PanicRecorder(self, "Write");
        let mut stream = r.into_inner();
        let mut meta = sst::SstMeta::default();
        let mut pairs = Vec::new();
        while let Some(message) = stream.next().await {
            let message = message?;
            if let Some(context) = &message.context {
                self.world.lock().note_source("Write", context);
                assert_eq!(context.peer.map(|peer| peer.store_id), Some(self.id));
            }
            match message.chunk {
                Some(Chunk::Meta(m)) => meta = m,
                Some(Chunk::Batch(batch)) => {
                    assert!(batch.commit_ts > 0);
                    pairs.extend(
                        batch
                            .pairs
                            .to_vec()
                            .into_iter()
                            .map(|p| (p.key, p.value, batch.commit_ts)),
                    );
                }
                None => {}
            }
        }
        let mut world = self.world.lock();
        match world.trouble("Write") {
            Some(FakeFault::Refuse(e)) => return Ok(Response::new(import_error(e))),
            Some(FakeFault::Status(message)) => return Err(Status::unknown(message)),
            Some(FakeFault::Fail) => return Err(Status::unavailable("planned: failed")),
            _ => {}
        }
        let region = world.regions.iter().find(|r| r.id == meta.region_id).cloned();
        let Some(region) = region.filter(|r| Some(r.epoch) == meta.region_epoch) else {
            return Err(Status::unknown("RequestTooOld"));
        };
        let range = meta.range.clone().unwrap();
        // A stream that the client cancels looks like one that has ended.
        if pairs
            .last()
            .is_none_or(|last| crate::encode(&last.0) != range.end)
        {
            return Err(Status::cancelled(
                "the file does not end with the last key of its range",
            ));
        }
        assert!(pairs.is_sorted_by(|a, b| a.0 < b.0));
        assert_eq!(range.start, crate::encode(&pairs[0].0));
        assert!(
            pairs.iter().all(|p| region.contains(&p.0)),
            "a key of another region"
        );
        let name = [&meta.uuid[..], &self.id.to_be_bytes()].concat();
        world.files.insert(name.into(), pairs);
        Ok(Response::new(sst::WriteResponse {
            error: None,
            metas: vec![meta],
        }))
    }

    async fn ingest(&self, _: Request<sst::IngestRequest>) -> Answer<sst::IngestResponse> {
        no()
    }

    async fn multi_ingest(&self, r: Request<sst::MultiIngestRequest>) -> Answer<sst::IngestResponse> {
        let r = r.into_inner();
        let refused = |e| sst::IngestResponse { error: Some(e) };
        self.on("MultiIngest", r.context, refused, |w, region, _| {
            w.ingest_leaders.push(self.id);
            for meta in &r.ssts {
                let name = |store: u64| Bytes::from([&meta.uuid[..], &store.to_be_bytes()].concat());
                let Some(pairs) = w.files.remove(&name(self.id)) else {
                    let mut e = Box::<errorpb::Error>::default();
                    e.stale_command = Some(Default::default());
                    return refused(e);
                };
                for follower in (1..=w.stores.len() as u64).filter(|store| *store != self.id) {
                    assert!(
                        w.files.remove(&name(follower)).is_some(),
                        "store {follower} must ingest a file that it has not received"
                    );
                }
                assert!(meta.region_epoch == Some(region.epoch));
                for (key, value, ts) in pairs {
                    let state = w.mvcc.keys.entry(key).or_default();
                    state.add(Write {
                        op: Op::Put,
                        start_ts: ts,
                        commit_ts: ts,
                        value,
                    });
                }
            }
            sst::IngestResponse::default()
        })
        .await
    }

    type DuplicateDetectStream = BoxStream<sst::DuplicateDetectResponse>;
    async fn duplicate_detect(
        &self,
        _: Request<sst::DuplicateDetectRequest>,
    ) -> Answer<Self::DuplicateDetectStream> {
        no()
    }

    async fn add_force_partition_range(
        &self,
        _: Request<sst::AddPartitionRangeRequest>,
    ) -> Answer<sst::AddPartitionRangeResponse> {
        no()
    }

    async fn remove_force_partition_range(
        &self,
        _: Request<sst::RemovePartitionRangeRequest>,
    ) -> Answer<sst::RemovePartitionRangeResponse> {
        no()
    }
}
