//! Tests the engine against an in-process `ilmenite store` server over a socket. Runs the `Store` conformance
//! tests, and further tests with region changes and injected faults.

mod support;

mod change_feed;
mod coprocessor;
mod fault_injection;
mod index_builds;
mod large_transactions;
mod restarts;
mod shared_locks;

mod rules {
    use ilmenite_store::StoreRef;

    use crate::served::support::RestartableStoreServer;

    mod whole {
        use crate::served::support::for_rules;

        ilmenite_storage_testing::conformance_tests!(for_rules());
        ilmenite_storage_testing::change_feed_tests!(for_rules());
    }

    mod parts {
        use super::*;

        async fn fixture() -> (RestartableStoreServer, StoreRef) {
            let served = RestartableStoreServer::start().await;
            for (at, store) in [
                ("a0003", 2),
                ("b", 3),
                ("m", 1),
                ("pA1", 2),
                ("pA2", 3),
                ("pB1", 1),
                ("z", 2),
            ] {
                let region = served.split(at).await;
                served.lead(region, store).await;
            }
            let store = served.connect().await;
            (served, store)
        }

        ilmenite_storage_testing::conformance_tests!(fixture());
        ilmenite_storage_testing::change_feed_tests!(fixture());
    }
}
