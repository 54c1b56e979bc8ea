//! Tests the engine against in-process fakes of PD and TiKV.

mod commit_outcomes;
mod coprocessor;
mod error_context;
mod failover;
mod gc;
mod ingest;
mod late_requests;
mod leftover_locks;
mod locks;
mod long_commits;
mod pd;
mod primary_key;
mod region_errors;
mod repeated_ingest;
mod unknown_outcomes;

mod rules {
    use ilmenite_fake_tikv::FakeCluster;
    use ilmenite_store::StoreRef;

    /// The `Store` conformance tests with one region on one store.
    mod whole {
        use super::*;

        async fn fixture() -> (FakeCluster, StoreRef) {
            let fake = FakeCluster::start(1).await;
            let store = fake.connect().await;
            (fake, store)
        }

        ilmenite_storage_testing::conformance_tests!(fixture());
    }

    /// The `Store` conformance tests with the test keys split across regions whose leaders are on several
    /// stores.
    mod parts {
        use super::*;

        async fn fixture() -> (FakeCluster, StoreRef) {
            let fake = FakeCluster::start(3).await;
            {
                let mut world = fake.world.lock();
                for (at, store) in [
                    ("a0003", 2),
                    ("b", 3),
                    ("m", 1),
                    ("pA1", 2),
                    ("pA2", 3),
                    ("pB1", 1),
                    ("z", 2),
                ] {
                    world.split(at.as_bytes());
                    world.lead(at.as_bytes(), store);
                }
            }
            let store = fake.connect().await;
            (fake, store)
        }

        ilmenite_storage_testing::conformance_tests!(fixture());
    }
}
