use ilmenite_catalog::{Name, PartitionDefinition, PartitionInfo, PartitionKind, TableInfo};
use ilmenite_types::{DateFlags, Datum, FieldType, TypeCode};
use jiff::tz::TimeZone;

use super::{Partitioner, check_partitions};
use crate::generated_columns::tests::table;

fn partitioned(kind: PartitionKind, of: &str, values: &[&[&str]]) -> TableInfo {
    let mut table = table(&["id", "a"]);
    table.pk_is_handle = false;
    let texts = |values: &[&str]| values.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
    let definitions = values.iter().zip(100..).map(|(values, id)| PartitionDefinition {
        id,
        is_pending: false,
        name: Name::new(format!("p{}", id - 100)),
        less_than: match kind {
            PartitionKind::Range => texts(values),
            _ => Vec::new(),
        },
        in_values: match kind {
            PartitionKind::List => values.iter().map(|value| texts(&[value])).collect(),
            _ => Vec::new(),
        },
        comment: String::new(),
        unknown: Default::default(),
    });
    table.partition = Some(Box::new(PartitionInfo {
        kind,
        expression: of.strip_prefix("columns ").map_or(of, |_| "").to_owned(),
        columns: of
            .strip_prefix("columns ")
            .iter()
            .flat_map(|names| names.split(' '))
            .map(Name::new)
            .collect(),
        enable: true,
        is_empty_columns: false,
        definitions: definitions.collect(),
        num: values.len() as u64,
        exchanged: false,
        placement: None,
        compiled: Default::default(),
        unknown: Default::default(),
    }));
    table
}

fn places(table: &TableInfo, values: &[Option<i64>]) -> Vec<Option<usize>> {
    let partitioner = Partitioner::for_table(table).unwrap().unwrap();
    let row = |n: &Option<i64>| [Datum::Null, n.map_or(Datum::Null, Datum::Int)];
    let place = |n| partitioner.locate(&row(n), None).unwrap();
    values.iter().map(place).collect()
}

#[test]
fn rows_map_to_range_list_and_hash_partitions() {
    let some = [None, Some(-1), Some(9), Some(10), Some(19), Some(20)];
    let range = partitioned(PartitionKind::Range, "`a`", &[&["10"], &["20"]]);
    assert_eq!(
        places(&range, &some),
        [Some(0), Some(0), Some(0), Some(1), Some(1), None]
    );
    let columns = partitioned(PartitionKind::Range, "columns a", &[&["10"], &["MAXVALUE"]]);
    assert_eq!(places(&columns, &some[2..]), [Some(0), Some(1), Some(1), Some(1)]);
    let number = partitioned(PartitionKind::Range, "(`a` * 2)", &[&["20"], &["MAXVALUE"]]);
    assert_eq!(
        places(&number, &some),
        [Some(0), Some(0), Some(0), Some(1), Some(1), Some(1)]
    );
    let list = partitioned(PartitionKind::List, "`a`", &[&["10", "NULL"], &["9"]]);
    assert_eq!(
        places(&list, &some),
        [Some(0), None, Some(1), Some(0), None, None]
    );
    let rest = partitioned(PartitionKind::List, "`a`", &[&["10"], &["DEFAULT"]]);
    assert_eq!(places(&rest, &some[..4]), [Some(1), Some(1), Some(1), Some(0)]);
    let hash = partitioned(PartitionKind::Hash, "`a`", &[&[], &[], &[]]);
    assert_eq!(places(&hash, &some[..4]), [Some(0), Some(1), Some(0), Some(1)]);
}

#[test]
fn key_ranges_map_to_range_columns_partitions() {
    let ends: [&[&str]; 3] = [&["1", "5"], &["1", "MAXVALUE"], &["MAXVALUE", "MAXVALUE"]];
    let partitioner = partitioned(PartitionKind::Range, "columns id a", &ends);
    let partitioner = Partitioner::for_table(&partitioner).unwrap().unwrap();
    let one = [3, 0x80, 0, 0, 0, 0, 0, 0, 1];
    let next = ilmenite_codec::prefix_next(&one);
    assert_eq!(partitioner.within(&one, &next, false), [0, 1]);
    assert_eq!(partitioner.within(&next, &[], false), [2]);
    assert_eq!(partitioner.within(&[], &one, false), [0]);
    let row = |id, a| [Datum::Int(id), Datum::Int(a)];
    let place = |id, a| partitioner.locate(&row(id, a), None).unwrap();
    assert_eq!(
        [place(1, 4), place(1, 5), place(1, i64::MAX), place(2, 0)],
        [Some(0), Some(1), Some(1), Some(2)]
    );
}

/// KEY partitioning must use the same hash as TiDB, so that TiDB looks for rows in the same partitions.
#[test]
fn key_partitioning_uses_the_crc32_of_the_values_as_text() {
    let key = partitioned(PartitionKind::Key, "columns a", &[&[] as &[&str]; 17]);
    let sum = |text: &[u8]| Some(crc32fast::hash(text) as usize % 17);
    assert_eq!(places(&key, &[None, Some(-12)]), [sum(&[0]), sum(b"-12")]);
}

#[test]
fn unix_timestamp_partitioning_converts_values_to_utc() {
    let mut table = partitioned(
        PartitionKind::Range,
        "unix_timestamp(`a`)",
        &[&["1577836800"], &["MAXVALUE"]],
    );
    table.columns[1].field_type = FieldType::new(TypeCode::Timestamp);
    check_partitions(&table).unwrap();
    let partitioner = Partitioner::for_table(&table).unwrap().unwrap();
    let ty = &table.columns[1].field_type;
    let time = |text: &str| Datum::parse_default(text, ty, DateFlags::ZEROS).unwrap();
    let row = [Datum::Null, time("2020-01-01 00:30:00")];
    let zone = TimeZone::get("Europe/Berlin").unwrap();
    assert_eq!(partitioner.locate(&row, Some(&zone)).unwrap(), Some(0));
    assert_eq!(partitioner.locate(&row, None).unwrap(), Some(1));
}

#[test]
fn partition_ids_are_the_physical_table_ids() {
    let table = partitioned(PartitionKind::Hash, "`a`", &[&[], &[]]);
    let ids: Vec<i64> = table.physical_ids().collect();
    assert_eq!(ids, [100, 101]);
    let partitioner = Partitioner::for_table(&table).unwrap().unwrap();
    assert_eq!(
        [101, 100, 1].map(|id| partitioner.position_of(id)),
        [Some(1), Some(0), None]
    );
    assert_eq!(table.ids_in_keys(), [1, 100, 101]);
    let whole = TableInfo {
        partition: None,
        ..table
    };
    assert_eq!(whole.ids_in_keys(), [1]);
}
