//! Tests the checksums of key ranges.

use ilmenite_coprocessor::{Checksum, ChecksumStream};
use ilmenite_store::{KeyRange, Timestamp};

use crate::store::stores;
use crate::table::{generate, key, rng};

#[test]
fn the_crc_matches_the_standard_check_value() {
    let mut sum = Checksum::default();
    sum.add(b"1234", b"56789");
    assert_eq!(sum.checksum_crc64_xor, 0x995D_C9BB_DF19_39FA);
    assert_eq!((sum.total_kvs, sum.total_bytes), (1, 9));
}

#[tokio::test]
async fn checksum_covers_each_pair_in_the_ranges_once_in_any_order() {
    let (_, pairs) = generate(&mut rng());
    let mut expected = Checksum::default();
    for key in (-25..-2).chain(3..24).rev().map(key) {
        expected.add(&key, &pairs[&key]);
    }
    for (pushdown, store) in stores(&pairs) {
        let ranges = [(-25, -2), (3, 24), (50, 60)].map(|(start, end)| KeyRange::new(key(start), key(end)));
        let mut stream = ChecksumStream::new(&store, ranges.into(), Timestamp::MAX);
        let mut sum = Checksum::default();
        while stream.add_next(&mut sum).await.unwrap() {}
        assert_eq!(sum, expected, "{pushdown:?}");
    }
}
