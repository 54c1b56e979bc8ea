//! Connects a client to the fake cluster without sockets, so that a test with a paused clock controls the latency.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ilmenite_tikv::{InProcessTransport, TikvOptions, TikvStore};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::ServiceExt;

use crate::{FakeClusterState, SharedClusterState, pd_routes, store_routes};

const PD: &str = "pd:1";

/// The delay before a request is executed.
#[derive(Default)]
pub enum Latency {
    #[default]
    None,
    Fixed(Duration),
    /// Each request waits until the test drops its entry.
    Held(Vec<oneshot::Sender<()>>),
}

pub(crate) async fn delay(world: &SharedClusterState) {
    let (release, released) = oneshot::channel();
    let time = match &mut world.lock().latency {
        Latency::None => return,
        Latency::Fixed(time) => Some(*time),
        Latency::Held(held) => {
            held.push(release);
            None
        }
    };
    match time {
        Some(time) => tokio::time::sleep(time).await,
        None => drop(released.await),
    }
}

struct Transport(SharedClusterState);

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the fake cluster")
    }
}

impl InProcessTransport for Transport {
    fn call(
        &self,
        address: &str,
        request: Request<Body>,
    ) -> Pin<Box<dyn Future<Output = Result<Response<Body>, Status>> + Send>> {
        let (world, store) = (
            self.0.clone(),
            address.strip_prefix("store:").map_or(0, |id| id.parse().unwrap()),
        );
        Box::pin(async move {
            delay(&world).await;
            if world.lock().unreachable == Some(store) {
                return Err(Status::unavailable("the store is down"));
            }
            let routes = match store {
                0 => pd_routes(world, 0),
                _ => store_routes(world, store),
            };
            let Ok(response) = routes.oneshot(request).await;
            Ok(response)
        })
    }
}

impl FakeClusterState {
    /// Returns a cluster for `connect_in_process`.
    pub fn in_process(stores: u64) -> SharedClusterState {
        let world = FakeClusterState::with_one_region();
        world.lock().pds.push(PD.into());
        world.lock().stores = (1..=stores).map(|id| format!("store:{id}")).collect();
        world
    }
}

pub async fn connect_in_process(world: &SharedClusterState, options: TikvOptions) -> Arc<TikvStore> {
    let options = TikvOptions {
        transport: Some(Arc::new(Transport(world.clone()))),
        batches_requests: false,
        ..options
    };
    Arc::new(
        TikvStore::connect(&format!("tikv://{PD}"), options)
            .await
            .unwrap(),
    )
}
