//! The fake PD.

use ilmenite_proto::metapb;
use ilmenite_proto::pdpb::pd_server::{Pd, PdServer};
use ilmenite_proto::pdpb::*;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use crate::services::{Answer, BoxStream, no, raw};
use crate::{CLUSTER, FakeClusterState, FakeFault, FakeRegion, SharedClusterState, peer};

/// The number of `GetOperator` calls after which a region has been scattered.
const SCATTER_POLLS: usize = 3;

/// Returns the service of the PD member with the index `id`.
pub fn pd_routes(world: SharedClusterState, id: usize) -> Routes {
    Routes::new(PdServer::new(FakePd { world, id })).prepare()
}

struct FakePd {
    world: SharedClusterState,
    id: usize,
}

impl FakePd {
    fn lead(&self, method: &'static str) -> Result<parking_lot::MutexGuard<'_, FakeClusterState>, Status> {
        let mut world = self.world.lock();
        if world.pd_leader != self.id {
            return Err(Status::unavailable("not leader"));
        }
        match world.trouble(method) {
            Some(FakeFault::Fail) => Err(Status::unavailable("planned: failed")),
            _ => Ok(world),
        }
    }
}

fn header() -> Option<ResponseHeader> {
    Some(ResponseHeader {
        cluster_id: CLUSTER,
        error: None,
    })
}

fn store_meta(world: &FakeClusterState, id: u64) -> metapb::Store {
    metapb::Store {
        id,
        address: world.stores[id as usize - 1].clone(),
        version: world.version.unwrap_or("8.5.8").into(),
        ..Default::default()
    }
}

fn region_response(world: &FakeClusterState, region: Option<&FakeRegion>) -> GetRegionResponse {
    GetRegionResponse {
        header: header(),
        region: region.map(|r| world.meta(r)),
        leader: region
            .filter(|_| !world.hides_leaders)
            .map(|r| peer(r.id, r.leader)),
        ..Default::default()
    }
}

#[tonic::async_trait]
impl Pd for FakePd {
    async fn get_cluster_info(&self, _: Request<GetClusterInfoRequest>) -> Answer<GetClusterInfoResponse> {
        no()
    }

    async fn get_members(&self, _: Request<GetMembersRequest>) -> Answer<GetMembersResponse> {
        let trouble = self.world.lock().trouble("GetMembers");
        if let Some(FakeFault::Hold(release)) = trouble {
            release.cancelled().await;
        }
        let world = self.world.lock();
        let member = |(id, url): (usize, &String)| Member {
            member_id: id as u64,
            client_urls: vec![format!("http://{url}")],
            ..Default::default()
        };
        let members: Vec<Member> = world.pds.iter().enumerate().map(member).collect();
        Ok(Response::new(GetMembersResponse {
            header: header(),
            leader: members.get(world.pd_leader).cloned(),
            members,
            ..Default::default()
        }))
    }

    async fn get_cluster_config(
        &self,
        _: Request<GetClusterConfigRequest>,
    ) -> Answer<GetClusterConfigResponse> {
        no()
    }

    type TsoStream = BoxStream<TsoResponse>;
    async fn tso(&self, r: Request<Streaming<TsoRequest>>) -> Answer<Self::TsoStream> {
        drop(self.lead("TsoStream")?);
        let mut requests = r.into_inner();
        let (tx, rx) = tokio::sync::mpsc::channel(4);
        let (world, id) = (self.world.clone(), self.id);
        tokio::spawn(async move {
            while let Some(Ok(request)) = requests.next().await {
                crate::in_process::delay(&world).await;
                let answer = {
                    let mut world = world.lock();
                    if world.pd_leader != id {
                        Err(Status::unavailable("no longer the leader"))
                    } else {
                        let _ = world.trouble("Tso");
                        assert_eq!(request.header.unwrap().cluster_id, CLUSTER);
                        let mut last = 0;
                        for _ in 0..request.count {
                            last = world.timestamp();
                        }
                        // Like PD, keep all timestamps of a batch within one physical millisecond.
                        if last & ((1 << 18) - 1) < u64::from(request.count) {
                            last += u64::from(request.count);
                            world.last_ts = last;
                        }
                        Ok(TsoResponse {
                            header: header(),
                            count: request.count,
                            timestamp: Some(Timestamp {
                                physical: (last >> 18) as i64,
                                logical: (last & ((1 << 18) - 1)) as i64,
                                ..Default::default()
                            }),
                        })
                    }
                };
                if tx.send(answer).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(rx))))
    }

    async fn alloc_id(&self, _: Request<AllocIdRequest>) -> Answer<AllocIdResponse> {
        no()
    }

    async fn get_store(&self, r: Request<GetStoreRequest>) -> Answer<GetStoreResponse> {
        let world = self.lead("GetStore")?;
        Ok(Response::new(GetStoreResponse {
            header: header(),
            store: Some(store_meta(&world, r.into_inner().store_id)),
            ..Default::default()
        }))
    }

    async fn get_all_stores(&self, _: Request<GetAllStoresRequest>) -> Answer<GetAllStoresResponse> {
        let world = self.lead("GetAllStores")?;
        Ok(Response::new(GetAllStoresResponse {
            header: header(),
            stores: (1..=world.stores.len() as u64)
                .map(|id| store_meta(&world, id))
                .collect(),
        }))
    }

    async fn get_region(&self, r: Request<GetRegionRequest>) -> Answer<GetRegionResponse> {
        let world = self.lead("GetRegion")?;
        let key = raw(&r.into_inner().region_key);
        Ok(Response::new(region_response(
            &world,
            Some(world.region_of(&key)),
        )))
    }

    async fn get_prev_region(&self, r: Request<GetRegionRequest>) -> Answer<GetRegionResponse> {
        let world = self.lead("GetPrevRegion")?;
        let key = raw(&r.into_inner().region_key);
        let at = world.regions.iter().position(|r| r.contains(&key)).unwrap();
        let before = at.checked_sub(1).map(|i| &world.regions[i]);
        Ok(Response::new(region_response(&world, before)))
    }

    async fn get_region_by_id(&self, _: Request<GetRegionByIdRequest>) -> Answer<GetRegionResponse> {
        no()
    }

    async fn scan_regions(&self, r: Request<ScanRegionsRequest>) -> Answer<ScanRegionsResponse> {
        let mut world = self.lead("ScanRegions")?;
        let r = r.into_inner();
        let (start, end) = (raw(&r.start_key), raw(&r.end_key));
        let within = |region: &&FakeRegion| {
            (region.end.is_empty() || region.end > start) && (end.is_empty() || region.start < end)
        };
        let found = world.regions.iter().filter(within).take(r.limit as usize);
        let mut regions: Vec<Region> = found
            .map(|r| Region {
                region: Some(world.meta(r)),
                leader: Some(peer(r.id, r.leader)),
                ..Default::default()
            })
            .collect();
        if world.holes > 0 && regions.len() > 1 {
            world.holes -= 1;
            regions.remove(1);
        }
        Ok(Response::new(ScanRegionsResponse {
            header: header(),
            regions,
            ..Default::default()
        }))
    }

    async fn batch_scan_regions(
        &self,
        _: Request<BatchScanRegionsRequest>,
    ) -> Answer<BatchScanRegionsResponse> {
        no()
    }

    async fn split_regions(&self, _: Request<SplitRegionsRequest>) -> Answer<SplitRegionsResponse> {
        no()
    }

    async fn split_and_scatter_regions(
        &self,
        _: Request<SplitAndScatterRegionsRequest>,
    ) -> Answer<SplitAndScatterRegionsResponse> {
        no()
    }

    async fn scatter_region(&self, r: Request<ScatterRegionRequest>) -> Answer<ScatterRegionResponse> {
        let mut world = self.lead("ScatterRegion")?;
        if let Some(scatters) = &mut world.scatters {
            scatters.extend(r.into_inner().regions_id.iter().map(|id| (*id, SCATTER_POLLS)));
        }
        Ok(Response::new(ScatterRegionResponse {
            header: header(),
            finished_percentage: 100,
            ..Default::default()
        }))
    }

    async fn get_operator(&self, r: Request<GetOperatorRequest>) -> Answer<GetOperatorResponse> {
        let (world, region_id) = (&mut *self.lead("GetOperator")?, r.into_inner().region_id);
        let mut scatters = world.scatters.iter_mut().flatten().enumerate();
        let Some((number, (_, polls))) = scatters.find(|(_, (id, polls))| *id == region_id && *polls > 0)
        else {
            let error = Error {
                r#type: ErrorType::RegionNotFound.into(),
                message: "Not Found".into(),
            };
            let header = header().map(|header| ResponseHeader {
                error: Some(error),
                ..header
            });
            return Ok(Response::new(GetOperatorResponse {
                header,
                ..Default::default()
            }));
        };
        *polls -= 1;
        let mut status = OperatorStatus::Running;
        if *polls == 0
            && let Some(region) = world.regions.iter_mut().find(|region| region.id == region_id)
        {
            (region.leader, status) = (1 + (number % world.stores.len()) as u64, OperatorStatus::Success);
        }
        Ok(Response::new(GetOperatorResponse {
            header: header(),
            region_id,
            desc: "scatter-region".into(),
            status: status.into(),
            ..Default::default()
        }))
    }

    async fn get_gc_safe_point(&self, _: Request<GetGcSafePointRequest>) -> Answer<GetGcSafePointResponse> {
        let world = self.lead("GetGCSafePoint")?;
        Ok(Response::new(GetGcSafePointResponse {
            header: header(),
            safe_point: world.safe_point,
        }))
    }

    async fn update_gc_safe_point(
        &self,
        r: Request<UpdateGcSafePointRequest>,
    ) -> Answer<UpdateGcSafePointResponse> {
        let mut world = self.lead("UpdateGCSafePoint")?;
        world.safe_point = world.safe_point.max(r.into_inner().safe_point);
        Ok(Response::new(UpdateGcSafePointResponse {
            header: header(),
            new_safe_point: world.safe_point,
        }))
    }

    async fn update_service_gc_safe_point(
        &self,
        r: Request<UpdateServiceGcSafePointRequest>,
    ) -> Answer<UpdateServiceGcSafePointResponse> {
        let mut world = self.lead("UpdateServiceGCSafePoint")?;
        let r = r.into_inner();
        let id = String::from_utf8_lossy(&r.service_id).into_owned();
        world.services.entry("gc_worker".into()).or_insert((0, i64::MAX));
        let least = |world: &FakeClusterState| {
            world
                .services
                .iter()
                .map(|(id, (ts, _))| (*ts, id.clone()))
                .min()
                .unwrap()
        };
        if r.ttl <= 0 {
            world.services.remove(&id);
        } else if r.safe_point >= least(&world).0 {
            world.services.insert(id, (r.safe_point, r.ttl));
        }
        let (min_safe_point, service_id) = least(&world);
        Ok(Response::new(UpdateServiceGcSafePointResponse {
            header: header(),
            service_id: service_id.into_bytes().into(),
            ttl: i64::MAX,
            min_safe_point,
        }))
    }
}
