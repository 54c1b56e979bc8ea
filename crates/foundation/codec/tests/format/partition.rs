use ilmenite_codec::index::renumber_partition;
use ilmenite_codec::{
    HandleColumn, HandleLayout, HandleRef, IndexColumn, IndexDecoder, IndexEncoder, IndexLayout,
    PartitionIdLocation,
};
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::index::{INDEX, TABLE, index_column, layout, row};

pub(crate) const PLACES: [PartitionIdLocation; 3] = [
    PartitionIdLocation::Prefix,
    PartitionIdLocation::Value,
    PartitionIdLocation::KeyAndValue,
];

/// Global index entries record the partition id of their row, in the same format as TiDB.
#[test]
fn global_index_entries_record_their_partition_id() {
    let int = FieldType::new(TypeCode::LongLong);
    let stored = row(&[(3, int.clone(), Datum::Int(5))]);
    let of_partition =
        |unique: bool, partition: PartitionIdLocation, handle: HandleLayout, id: HandleRef<'_>| {
            let l = IndexLayout {
                partition,
                ..layout(unique, vec![index_column(3, int.clone())], handle)
            };
            let mut encoder = IndexEncoder::new(&l).unwrap();
            encoder.set_table(7);
            let (mut key, mut value) = (Vec::new(), Vec::new());
            encoder.encode_row(&stored, id, &mut key, &mut value).unwrap();
            let decoder = IndexDecoder::for_index_columns(&l).unwrap();
            assert_eq!(decoder.decode_table(&key, &value).unwrap(), 7);
            let row_key = decoder.row_key(&key, &value, id).unwrap();
            assert_eq!(row_key, ilmenite_codec::key::record_key(7, id));
            assert!(key.starts_with(&ilmenite_codec::index_prefix(TABLE, INDEX)));
            (hex::encode(&key[19..]), hex::encode(&value))
        };
    let (five, one) = ("038000000000000005", HandleRef::Int(1));
    let hidden = || HandleLayout::HIDDEN;
    assert_eq!(
        of_partition(true, PartitionIdLocation::Value, hidden(), one),
        (five.into(), "087e80000000000000070000000000000001".into())
    );
    assert_eq!(
        of_partition(false, PartitionIdLocation::Value, hidden(), one),
        (format!("{five}038000000000000001"), "007e8000000000000007".into())
    );
    assert_eq!(
        of_partition(false, PartitionIdLocation::KeyAndValue, hidden(), one),
        (
            format!("{five}7e8000000000000007038000000000000001"),
            "007e8000000000000007".into()
        )
    );
    let key = HandleLayout::Common {
        columns: vec![HandleColumn {
            id: 1,
            field_type: int.clone(),
            prefix_len: None,
        }],
    };
    let handle = HandleRef::Common(&[3, 0x80, 0, 0, 0, 0, 0, 0, 9]);
    assert_eq!(
        of_partition(true, PartitionIdLocation::Value, key, handle),
        (
            five.into(),
            "007d017f00090380000000000000097e8000000000000007".into()
        )
    );
}

/// Rewriting an entry's partition id gives the same bytes as encoding the entry for the new partition.
#[test]
fn partition_ids_in_global_index_entries_can_be_rewritten() {
    let int = FieldType::new(TypeCode::LongLong);
    let clustered = || HandleLayout::Common {
        columns: vec![HandleColumn {
            id: 1,
            field_type: int.clone(),
            prefix_len: None,
        }],
    };
    let common = HandleRef::Common(&[3, 0x80, 0, 0, 0, 0, 0, 0, 9]);
    for number in [Datum::Null, Datum::Int(5)] {
        for (unique, descending, place) in [
            (true, false, PartitionIdLocation::Value),
            (false, true, PartitionIdLocation::Value),
            (true, true, PartitionIdLocation::KeyAndValue),
            (false, false, PartitionIdLocation::KeyAndValue),
        ] {
            for (handle, id) in [(HandleLayout::HIDDEN, HandleRef::Int(1)), (clustered(), common)] {
                let stored = row(&[(3, int.clone(), number.clone())]);
                let column = IndexColumn {
                    descending,
                    ..index_column(3, int.clone())
                };
                let l = IndexLayout {
                    partition: place,
                    ..layout(unique, vec![column], handle)
                };
                let mut encoder = IndexEncoder::new(&l).unwrap();
                let mut entry_of = |partition| {
                    encoder.set_table(partition);
                    let (mut key, mut value) = (Vec::new(), Vec::new());
                    encoder.encode_row(&stored, id, &mut key, &mut value).unwrap();
                    (key, value)
                };
                let (mut key, mut value) = entry_of(7);
                let new_id = |old| (old == 7).then_some(300);
                renumber_partition(&[descending], &mut key, &mut value, new_id).unwrap();
                assert_eq!((key, value), entry_of(300), "{number:?} {unique} {place:?}");
                let (mut key, mut value) = entry_of(8);
                assert!(!renumber_partition(&[descending], &mut key, &mut value, new_id).unwrap());
            }
        }
    }
}
