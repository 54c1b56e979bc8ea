//! Traits that give uniform access to the headers of PD requests and responses.

use ilmenite_proto::pdpb::{self, RequestHeader, ResponseHeader};

pub(crate) trait PdRequest: Clone + Send {
    fn set_header(&mut self, header: RequestHeader);
}

pub(crate) trait PdResponse {
    fn header(&self) -> Option<&ResponseHeader>;
}

macro_rules! requests {
    ($($name:ident)+) => { $(
        impl PdRequest for pdpb::$name {
            fn set_header(&mut self, header: RequestHeader) {
                self.header = Some(header);
            }
        }
    )+ };
}

macro_rules! responses {
    ($($name:ident)+) => { $(
        impl PdResponse for pdpb::$name {
            fn header(&self) -> Option<&ResponseHeader> {
                self.header.as_ref()
            }
        }
    )+ };
}

requests! {
    GetRegionRequest ScanRegionsRequest GetStoreRequest GetAllStoresRequest ScatterRegionRequest
    GetOperatorRequest GetGcSafePointRequest UpdateGcSafePointRequest UpdateServiceGcSafePointRequest
}
responses! {
    GetRegionResponse ScanRegionsResponse GetStoreResponse GetAllStoresResponse ScatterRegionResponse
    GetOperatorResponse GetGcSafePointResponse UpdateGcSafePointResponse UpdateServiceGcSafePointResponse
}
