//! Scans the key ranges of random bounds over encoded rows and index entries.

use std::collections::BTreeMap;

use ilmenite_catalog::{IndexColumn, IndexInfo, Name, SchemaState, TableInfo};
use ilmenite_codec::{HandleRef, IndexEncoder, RowColumn, RowEncoder, record_key};
use ilmenite_expr::EvalContext;
use ilmenite_plan::{AccessPath, ColumnBound, ScanDecoders};
use ilmenite_types::{Datum, FieldFlags};

use crate::model::{Domain, for_each_case, rank, satisfies, table};

const WHOLE_COLUMN: i32 = -1;

/// The keys of a table or index, each with its row.
struct KeySpace {
    decoders: ScanDecoders,
    rows: BTreeMap<Vec<u8>, [Datum; 2]>,
}

impl KeySpace {
    fn new(table: &TableInfo, path: &AccessPath) -> KeySpace {
        KeySpace {
            decoders: ScanDecoders::new(table, path, &None, &[], 0, &[]).unwrap(),
            rows: BTreeMap::new(),
        }
    }

    /// Encodes a table whose integer primary key is `a`.
    fn primary_key(a: &Domain) -> KeySpace {
        let (mut table, _) = table(a, a);
        table.pk_is_handle = true;
        table.columns[0].field_type.flags.set(FieldFlags::PRI_KEY, true);
        let mut space = KeySpace::new(
            &table,
            &AccessPath::Table {
                bounds: Vec::new(),
                point: false,
            },
        );
        for value in &a.values {
            let handle = match value {
                Datum::Int(n) => *n,
                Datum::UInt(n) => *n as i64,
                _ => continue,
            };
            let key = record_key(table.id, HandleRef::Int(handle));
            space.rows.insert(key, [value.clone(), Datum::Null]);
        }
        space
    }

    /// Encodes an index on `(a, b)`. `length` is the prefix length of `a`.
    fn index(a: &Domain, b: &Domain, length: i32, descending: [bool; 2]) -> KeySpace {
        let (mut table, rows) = table(a, b);
        let part = |offset: usize, length| IndexColumn {
            name: table.columns[offset].name.clone(),
            offset,
            length,
            descending: descending[offset],
            unknown: Default::default(),
        };
        let index = IndexInfo {
            id: 1,
            name: Name::new("k"),
            columns: vec![part(0, length), part(1, WHOLE_COLUMN)],
            state: SchemaState::Public,
            comment: String::new(),
            unique: false,
            primary: false,
            invisible: false,
            condition: String::new(),
            kind: Default::default(),
            using_btree: false,
            value_version: 1,
            readable_since: 0,
            building_job: None,
            implicit: false,
            local: false,
            global: Default::default(),
            unknown: Default::default(),
        };
        let mut entries = IndexEncoder::new(&ilmenite_table::index_layout(&table, &index).unwrap()).unwrap();
        let columns = [RowColumn::new(1, a.ty.clone()), RowColumn::new(2, b.ty.clone())];
        let mut records = RowEncoder::new(&columns).unwrap();
        let path = AccessPath::Index {
            index: index.id,
            bounds: Vec::new(),
            point: false,
            covering: false,
        };
        table.indexes.push(index);
        let mut space = KeySpace::new(&table, &path);
        for (handle, row) in (1..).zip(rows) {
            let (mut record, mut key) = (Vec::new(), Vec::new());
            records.encode(&row, None, &mut record).unwrap();
            entries
                .encode_row_key(&record, HandleRef::Int(handle), &mut key)
                .unwrap();
            space.rows.insert(key, row);
        }
        space
    }

    /// Returns the rows in the ranges of `bounds`, in the order in which a scan reads them.
    fn scan(&self, bounds: &[ColumnBound]) -> Vec<&[Datum; 2]> {
        let ranges = self
            .decoders
            .ranges(bounds, &[], &EvalContext::for_tables())
            .unwrap();
        let entries = ranges
            .into_iter()
            .flat_map(|range| self.rows.range(range.start..range.end));
        entries.map(|(_, row)| row).collect()
    }

    /// Returns the rows that satisfy `bounds`, in key order.
    fn filter(&self, bounds: &[ColumnBound]) -> Vec<&[Datum; 2]> {
        self.rows.values().filter(|row| satisfies(*row, bounds)).collect()
    }
}

#[test]
fn primary_key_ranges_hold_exactly_the_matching_rows_in_value_order() {
    for domain in [Domain::signed(), Domain::unsigned()] {
        let space = KeySpace::primary_key(&domain);
        let check = |bounds: &[ColumnBound]| {
            let mut expected = space.filter(bounds);
            expected.sort_by_key(|row| rank(&row[0]));
            assert_eq!(space.scan(bounds), expected, "{bounds:?}");
        };
        check(&[]);
        for_each_case(|rng| check(&[domain.bound(0, rng)]));
    }
}

#[test]
fn index_ranges_hold_exactly_the_matching_rows() {
    for domain in [
        Domain::signed(),
        Domain::unsigned(),
        Domain::text(),
        Domain::dates(),
    ] {
        for descending in [[false, false], [false, true], [true, false]] {
            let space = KeySpace::index(&domain, &domain, WHOLE_COLUMN, descending);
            let check = |bounds: &[ColumnBound]| {
                assert_eq!(
                    space.scan(bounds),
                    space.filter(bounds),
                    "{descending:?} {bounds:?}"
                );
            };
            for_each_case(|rng| {
                check(&[domain.bound(0, rng)]);
                check(&[domain.in_list(0, rng), domain.bound(1, rng)]);
            });
        }
    }
}

/// The ranges also hold other rows if the first column has an interval, or if only its prefix is indexed.
#[test]
fn inexact_ranges_hold_each_matching_row_once() {
    let (a, b) = (Domain::text(), Domain::signed());
    for (length, descending) in [(WHOLE_COLUMN, false), (2, false), (2, true)] {
        let space = KeySpace::index(&a, &b, length, [descending, false]);
        for_each_case(|rng| {
            let bounds = [a.bound(0, rng), b.bound(1, rng)];
            let mut scanned = space.scan(&bounds);
            scanned.retain(|row| satisfies(*row, &bounds));
            assert_eq!(scanned, space.filter(&bounds), "{length} {descending} {bounds:?}");
        });
    }
}

#[test]
fn branches_of_a_disjunction_narrow_the_ranges() {
    let domain = Domain::signed();
    let mut space = KeySpace::index(&domain, &domain, WHOLE_COLUMN, [false; 2]);
    for_each_case(|rng| {
        let branches = [(); 2].map(|()| vec![domain.in_list(0, rng), domain.bound(1, rng)]);
        space.decoders.branches = branches.to_vec();
        let bounds = [domain.bound(0, rng)];
        let mut expected = space.filter(&bounds);
        expected.retain(|row| branches.iter().any(|branch| satisfies(*row, branch)));
        assert_eq!(space.scan(&bounds), expected, "{bounds:?} {branches:?}");
    });
}
