//! The subset of the TiKV and PD gRPC protocol that Ilmenite uses: messages, client stubs and server traits.
//!
//! There is one module per protobuf package. Everything except [`pairs`] is generated from the hand-written
//! files in `proto/` and checked in under `generated/` (see `tests/generated.rs`). Those files use the
//! upstream package names, message names and field numbers, so they are wire-compatible with TiKV 8.5 or
//! later and with other TiKV clients. An undeclared field or message is skipped during decoding and is lost
//! if the message is encoded again.
//!
//! `bytes` fields are [`bytes::Bytes`] and share the receive buffer after decoding, so copy a small value
//! before retaining it for long. Region errors and key errors are boxed. The code that creates a client or
//! server sets the message size limit; by default, tonic rejects incoming messages over 4 MiB.

pub mod pairs;

/// Declares one module per protobuf package. Generated code refers to other packages as sibling modules.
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
    /// TiKV's change data capture service.
    cdcpb
    /// The envelope of coprocessor requests.
    coprocessor
    /// Wait-for graph entries for deadlocks and lock waits.
    deadlock
    /// TiKV's debug service, used to get region sizes.
    debugpb
    /// Region errors.
    errorpb
    /// The extensions that `ilmenite store` adds to the TiKV protocol.
    ilmenitepb
    /// TiKV's SST import service.
    import_sstpb + WriteBatch
    /// Request and response messages of TiKV's transactional commands.
    kvrpcpb + ScanResponse
    /// Metadata of stores, regions and peers.
    metapb
    /// The gRPC service of the Placement Driver (PD).
    pdpb
    /// The gRPC service of a TiKV store.
    tikvpb
}

/// The HTTP/2 `SETTINGS_INITIAL_WINDOW_SIZE` value that marks a connection as carrying background work.
/// `ilmenite store` sees the value before the first request and serves the whole connection on background
/// threads. Other servers treat it as an ordinary window size.
pub const BACKGROUND_WINDOW_BYTES: u32 = (4 << 20) + 1;
