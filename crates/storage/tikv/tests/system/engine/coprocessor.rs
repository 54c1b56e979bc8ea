//! Tests the fallback for a store without a coprocessor, such as the fake.

use ilmenite_coprocessor::{Checksum, ChecksumStream};
use ilmenite_fake_tikv::FakeCluster;
use ilmenite_storage_testing::conformance::write;
use ilmenite_store::{KeyRange, StoreRef};

#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_a_coprocessor_is_scanned() {
    let fake = FakeCluster::start(1).await;
    let store: StoreRef = fake.connect().await;
    let ts = write(&*store, &[("a", Some("1")), ("b", Some("2")), ("c", Some("3"))]).await;
    let (mut expected, mut found) = (Checksum::default(), Checksum::default());
    expected.add(b"a", b"1");
    expected.add(b"b", b"2");
    let mut stream = ChecksumStream::new(&store, vec![KeyRange::new("a", "c")], ts);
    while stream.add_next(&mut found).await.unwrap() {}
    assert_eq!(found, expected);
    assert!(store.coprocessor().is_none());
}
