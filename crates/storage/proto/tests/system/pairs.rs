//! Compares the hand-written message codecs with equivalent prost-derived messages.

use bytes::{Buf, Bytes};
use ilmenite_proto::errorpb;
use ilmenite_proto::import_sstpb::{Pair, WriteBatch};
use ilmenite_proto::kvrpcpb::{KeyError, KvPair, ScanResponse};
use ilmenite_proto::pairs::Pairs;
use prost::Message;

#[derive(PartialEq, Message)]
struct DerivedScan {
    #[prost(message, optional, boxed, tag = "1")]
    region_error: Option<Box<errorpb::Error>>,
    #[prost(message, repeated, tag = "2")]
    pairs: Vec<KvPair>,
    #[prost(message, optional, boxed, tag = "3")]
    error: Option<Box<KeyError>>,
}

#[derive(PartialEq, Message)]
struct DerivedWrite {
    #[prost(uint64, tag = "1")]
    commit_ts: u64,
    #[prost(message, repeated, tag = "2")]
    pairs: Vec<Pair>,
}

/// Builds derived messages whose values have the given lengths. The pair at index `odd` has an extra field
/// set, so it is not plain.
fn derived(lengths: &[usize], odd: usize) -> (DerivedScan, DerivedWrite) {
    let (mut scan, mut write) = (DerivedScan::default(), DerivedWrite::default());
    for (at, length) in lengths.iter().enumerate() {
        let (key, value) = (Bytes::from(vec![0x12; at % 3]), Bytes::from(vec![0x1a; *length]));
        write.pairs.push(Pair {
            key: key.clone(),
            value: value.clone(),
            op: (at == odd).into(),
        });
        scan.pairs.push(KvPair {
            error: (at == odd).then(Box::default),
            key,
            value,
        });
    }
    (scan.region_error, scan.error, write.commit_ts) = (Some(Box::default()), Some(Box::default()), 300);
    (scan, write)
}

/// Asserts that the hand-written and derived messages decode identically from a buffer made of two chunks.
fn assert_read_alike(first: &[u8], second: &[u8]) {
    let scan = ScanResponse::decode(first.chain(second)).ok().map(|scan| {
        assert_eq!(scan.pairs.last_plain(), scan.pairs.plain().last());
        assert_eq!(scan.pairs.len(), scan.pairs.to_vec().len());
        DerivedScan {
            pairs: scan.pairs.to_vec(),
            region_error: scan.region_error,
            error: scan.error,
        }
    });
    assert_eq!(scan, DerivedScan::decode(first.chain(second)).ok());
    let write = WriteBatch::decode(first.chain(second)).ok();
    let write = write.map(|write| DerivedWrite {
        commit_ts: write.commit_ts,
        pairs: write.pairs.to_vec(),
    });
    assert_eq!(write, DerivedWrite::decode(first.chain(second)).ok());
}

#[test]
fn hand_written_and_derived_messages_encode_identically() {
    let lengths: Vec<usize> = (0..135).chain(16_370..16_390).chain([3 << 20]).collect();
    for odd in [0, 7, usize::MAX] {
        let (scan, write) = derived(&lengths, odd);
        let expected = [
            scan.encode_length_delimited_to_vec(),
            write.encode_length_delimited_to_vec(),
        ];
        let scan = ScanResponse {
            region_error: scan.region_error,
            pairs: scan.pairs.into(),
            error: scan.error,
        };
        let write = WriteBatch {
            commit_ts: write.commit_ts,
            pairs: write.pairs.into(),
        };
        assert_eq!(scan.pairs.plain().count(), odd.min(lengths.len()));
        assert!(
            [
                scan.encode_length_delimited_to_vec(),
                write.encode_length_delimited_to_vec()
            ] == expected
        );
        assert_read_alike(&scan.encode_to_vec(), &[]);
        assert_read_alike(&write.encode_to_vec(), &[]);
    }
}

#[test]
fn split_truncated_or_corrupt_input_decodes_like_derived_messages() {
    let (mut scan, write) = derived(&[0, 1, 130, 2, 0, 3, 4], 5);
    let refused = scan.encode_to_vec();
    scan.region_error = None;
    for whole in [refused, scan.encode_to_vec(), write.encode_to_vec()] {
        for at in 0..whole.len() {
            assert_read_alike(&whole[..at], &whole[at..]);
            assert_read_alike(&whole[..at], &[]);
            let mut changed = whole.clone();
            for byte in 0..=u8::MAX {
                changed[at] = byte;
                assert_read_alike(&changed, &[]);
            }
        }
    }
}

#[test]
fn received_and_resent_pairs_are_not_copied() {
    let (mut scan, write) = derived(&[1, 200, 20_000], usize::MAX);
    scan.region_error = None;
    let received = Bytes::from(scan.encode_to_vec());
    let pairs = ScanResponse::decode(received.clone()).unwrap().pairs;
    assert!(
        received
            .as_ptr_range()
            .contains(&pairs.last_plain().unwrap().1.as_ptr())
    );

    let pairs = Pairs::from(write.pairs).into_shared();
    let again = pairs.part(0..pairs.plain_bytes());
    assert!(std::ptr::eq(
        again.last_plain().unwrap().1,
        pairs.last_plain().unwrap().1
    ));
}

#[test]
fn any_slice_equals_the_same_pairs_pushed_individually() {
    let all = derived(&[0, 1, 130, 2, 20_000], usize::MAX).1.pairs;
    let of = |some: &[Pair]| Pairs::from(some.to_vec());
    for to in 0..=all.len() {
        for from in 0..=to {
            let places = of(&all[..from]).plain_bytes()..of(&all[..to]).plain_bytes();
            assert_eq!(of(&all).into_shared().part(places), of(&all[from..to]));
        }
    }
}
