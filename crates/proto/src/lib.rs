//! TiKV's and PD's protocol, as much of it as Ilmenite speaks, for both ends: messages, client stubs, server traits.
//!
//! All but [`pairs`] is generated (into `generated/`, see `tests/generated.rs`) from the files in `proto/`, which are written
//! by hand and hold the packages, names and
//! field numbers of the protocol, so that a real TiKV (8.5 or later) and other clients of it understand us. A field or
//! message we do not declare is skipped on decoding and lost when encoded again.
//!
//! `bytes` fields are [`bytes::Bytes`]: decoding shares the received buffer, so a small value that is kept long should
//! be copied out of it. Region errors and key errors are boxed. Limits on the size of messages are set by whoever makes
//! the client or server; tonic's default lets none over 4 MiB in.

pub mod pairs;

/// One module to a protobuf package; packages refer to one another as neighbours.
macro_rules! packages {
    ($($(#[$doc:meta])* $name:ident $(+ $by_hand:ident)?)+) => {
        $(
            $(#[$doc])*
            pub mod $name {
                $(pub use crate::pairs::$by_hand;)?
                include!(concat!("../generated/", stringify!($name), ".rs"));
            }
        )+
    };
}

packages! {
    /// Who waits for whom.
    deadlock
    /// TiKV's debugging service: sizes of regions.
    debugpb
    /// Region errors.
    errorpb
    /// What an `ilmenite store` offers beyond TiKV.
    ilmenitepb
    /// TiKV's import service.
    import_sstpb + WriteBatch
    /// Messages of TiKV's transactional commands.
    kvrpcpb + ScanResponse
    /// Stores, regions, peers.
    metapb
    /// PD's service.
    pdpb
    /// TiKV's service.
    tikvpb
}

/// A client that opens a connection with this `SETTINGS_INITIAL_WINDOW_SIZE` of HTTP/2 says that it is for background work, before
/// any request: an `ilmenite store` then serves all of it on background threads. To others it is a window like any other.
pub const BACKGROUND_WINDOW_BYTES: u32 = (4 << 20) + 1;
