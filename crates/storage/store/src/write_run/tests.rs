use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;

type Model = BTreeMap<Bytes, Option<Bytes>>;

#[derive(Debug, Clone)]
enum Step {
    Write(u8, BTreeMap<u16, Option<u8>>),
    /// Writes this number of keys after all others.
    Append(u8, u16),
    Savepoint,
    RollBack,
    ForgetSavepoints,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0..2u8, btree_map(0..300u16, any::<Option<u8>>(), 1..40)).prop_map(|(at, writes)| Step::Write(at, writes)),
        4 => (0..3u8, 1..400u16).prop_map(|(at, count)| Step::Append(at, count)),
        1 => Just(Step::Savepoint),
        1 => Just(Step::RollBack),
        1 => Just(Step::ForgetSavepoints),
    ]
}

/// Keys differ both within and after the eight bytes that the sort looks at first.
fn key(partition: u8, number: u16) -> Bytes {
    let [high, low] = number.to_be_bytes();
    [&[b't', partition, high, low / 8][..], &[0; 9], &[low]]
        .concat()
        .into()
}

fn block(writes: &[(Bytes, Option<Bytes>)]) -> Option<Arc<WriteBlock>> {
    let writes = writes.iter().map(|(key, value)| match value {
        Some(value) => (&key[..], WriteKind::Update, &value[..]),
        None => (&key[..], WriteKind::Delete, &[][..]),
    });
    WriteBlock::sorted(2, &Vec::from_iter(writes)).map(Arc::new)
}

fn assert_reads(buffer: &RunBuffer, model: &Model, range: &KeyRange) {
    for reverse in [false, true] {
        let mut merge = buffer.scan(range, reverse);
        let mut found = Vec::from_iter(std::iter::from_fn(|| merge.as_mut()?.next_change()));
        if reverse {
            found.reverse();
        }
        let within = model.iter().filter(|(key, _)| range.contains(key));
        assert_eq!(
            found,
            Vec::from_iter(within.map(|(key, value)| (key.clone(), value.clone())))
        );
        let firsts = buffer.runs().filter_map(|run| run.first_in(range, reverse));
        let (first, expected) = match reverse {
            true => (firsts.max(), found.last()),
            false => (firsts.min(), found.first()),
        };
        assert_eq!(first.as_ref(), expected.map(|(key, _)| key));
    }
    for key in (0..300).map(|number| key(range.start[1], number)) {
        assert_eq!(buffer.get(&key).as_ref(), model.get(&key));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn buffer_reads_like_a_map_through_merges_and_rollbacks(
        steps in vec(step(), 1..160),
        (start, end) in ((0..3u8, 0..400u16), (0..3u8, 0..400u16)),
    ) {
        let (mut buffer, mut model, mut savepoints) = (RunBuffer::default(), Model::new(), Vec::new());
        let (mut epoch, mut appended) = (0, 300);
        for step in steps {
            let writes: Vec<_> = match step {
                Step::Write(at, writes) => {
                    let value = |byte: u8| Bytes::from(vec![byte; byte.into()]);
                    writes.into_iter().rev().map(|(number, byte)| (key(at, number), byte.map(value))).collect()
                }
                Step::Append(at, count) => {
                    appended += count;
                    (appended - count..appended).map(|number| (key(at, number), Some(vec![1; 60].into()))).collect()
                }
                Step::Savepoint => {
                    epoch += 1;
                    savepoints.push((epoch, model.clone()));
                    continue;
                }
                Step::RollBack => {
                    if let Some((epoch, earlier)) = savepoints.pop() {
                        buffer.roll_back(epoch);
                        model = earlier;
                    }
                    continue;
                }
                Step::ForgetSavepoints => {
                    savepoints.clear();
                    continue;
                }
            };
            if writes.len() % 4 == 0 {
                buffer.prepare_lookups(&writes[0].0[..2]);
            }
            buffer.add(block(&writes).unwrap(), epoch, savepoints.first().map_or(u64::MAX, |(epoch, _)| *epoch));
            model.extend(writes);
        }
        assert_reads(&buffer, &model, &KeyRange::new(key(start.0, start.1), key(end.0, end.1)));
        assert_reads(&buffer, &model, &KeyRange::new(key(0, 0), Bytes::new()));
        prop_assert_eq!(buffer.bytes(), buffer.runs().map(WriteRun::memory_bytes).sum::<usize>());
    }
}

#[test]
fn block_with_a_repeated_key_is_refused() {
    let writes = |numbers: [u16; 3]| numbers.map(|number| (key(0, number), None));
    assert!(block(&writes([1, 2, 2])).is_none());
    assert!(block(&writes([9, 2, 9])).is_none());
    assert!(block(&writes([9, 2, 8])).is_some());
}

#[test]
fn runs_stay_few_and_frozen_runs_do_not_change() {
    let mut buffer = RunBuffer::default();
    let add = |buffer: &mut RunBuffer, number: u16| {
        let writes = [(key(0, 0), None), (key(0, number), None)];
        buffer.add(block(&writes).unwrap(), 0, u64::MAX);
    };
    (1..=1000).for_each(|number| add(&mut buffer, number));
    assert!(buffer.runs().count() < 24, "{}", buffer.runs().count());
    let frozen = buffer.freeze(RunSelection::ALL).len();
    (1001..=1100).for_each(|number| add(&mut buffer, number));
    assert_eq!(buffer.remove_frozen().len(), frozen);
    assert_eq!(
        (buffer.get(&key(0, 1000)), buffer.get(&key(0, 1001))),
        (None, Some(None))
    );
}
