//! The transport of gRPC calls, which is a network connection or, in a simulation, a function call.

use std::fmt::Debug;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::TryFutureExt;
use futures::future::{BoxFuture, Either, MapErr};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::Error;
use tonic::transport::channel::ResponseFuture;
use tower::Service;

/// Delivers the client's calls without a network, so that a simulator controls their timing and failures.
pub trait InProcessTransport: Debug + Send + Sync {
    /// Calls the PD member or store at `address`, which is HOST:PORT.
    fn call(
        &self,
        address: &str,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, Status>>;
}

#[derive(Debug, Clone)]
pub(crate) enum Channel {
    Network(tonic::transport::Channel),
    InProcess(Arc<dyn InProcessTransport>, Arc<str>),
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Either<
        MapErr<ResponseFuture, fn(Error) -> Status>,
        BoxFuture<'static, Result<Response<Body>, Status>>,
    >;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        match self {
            Channel::Network(channel) => channel.poll_ready(context).map_err(to_status),
            Channel::InProcess(..) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self {
            Channel::Network(channel) => Either::Left(channel.call(request).map_err(to_status)),
            Channel::InProcess(transport, address) => Either::Right(transport.call(address, request)),
        }
    }
}

fn to_status(error: Error) -> Status {
    Status::from_error(Box::new(error))
}
