//! Tests table scans, index scans, projections and checksums across pages and regions.

use ilmenite_codec::key::{decode_record_handle, index_range, record_prefix};
use ilmenite_codec::row::RowWriter;
use ilmenite_codec::{
    ColumnId, HandleLayout, HandleRef, IndexColumn, IndexEncoder, IndexLayout, PartitionIdLocation,
    RowColumn, RowView, record_key,
};
use ilmenite_coprocessor::{
    Aggregate, Checksum, ChecksumStream, Comparison, Dag, Expr, Output, ProjectedColumns, ProjectedScan,
    SortKey, Source,
};
use ilmenite_store::{KeyRange, KvBatch, Scan};
use ilmenite_types::{Datum, TypeCode};

use super::fixture::{
    Fixture, Pairs, Rows, Table, all_rows, assert_same, bigint, edge_values, pick, text, unsigned,
    write_pairs,
};

/// Returns a table of `all`'s rows whose clustered key is the given columns, without the rows that have NULL
/// there.
fn clustered(all: &Table, id: i64, key: &[usize]) -> Table {
    let types = all.columns.iter().map(|column| column.field_type.clone());
    let rows = all
        .rows
        .iter()
        .filter(|row| !pick(row, key).contains(&Datum::Null));
    Table::new(id, types.collect(), key, rows.cloned().collect())
}

/// Returns tables with an integer handle, and with each type except JSON in a clustered key.
fn tables_of_all_handles(first_id: i64) -> Vec<Table> {
    let all = Table::of_all_types(first_id, 30);
    let keys = (1..all.columns.len()).filter(|at| all.columns[*at].field_type.tp != TypeCode::Json);
    let mut tables: Vec<_> = keys
        .map(|at| clustered(&all, first_id + at as i64, &[at, 0]))
        .collect();
    // A small decimal alone makes a handle that is padded.
    tables.push(clustered(&all, first_id + 50, &[8]));
    let rows = [0, 1 << 63, u64::MAX].map(|id| vec![Datum::UInt(id), Datum::Int(1)]);
    tables.push(Table::new(
        first_id + 51,
        vec![unsigned(TypeCode::LongLong), bigint()],
        &[],
        rows.to_vec(),
    ));
    tables.push(all);
    tables
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_all_types_come_back_unchanged_with_every_kind_of_handle() {
    let f = Fixture::start().await;
    for table in tables_of_all_handles(200) {
        f.load(&table, 1).await;
        let dag = table.dag(Vec::new(), all_rows(0..table.columns.len()));
        assert_same(&f.query(&dag, vec![table.range()]).await, &table.rows, &table.id);
        // With only the key's columns, TiKV does not read the rows.
        let mut keys = vec![Vec::new()];
        if let HandleLayout::Common { columns } = &table.handle {
            keys.push(columns.iter().map(|column| column.id as usize - 1).collect());
        }
        for key in keys {
            let columns: Vec<_> = key.iter().map(|at: &usize| table.columns[*at].clone()).collect();
            let source = Source::table(&columns, &table.handle).unwrap();
            let is_null = (0..key.len()).map(|at| Expr::IsNull(Box::new(Expr::Column(at))));
            let filters = is_null.map(|is_null| Expr::Not(Box::new(is_null))).collect();
            let dag = Dag {
                source,
                ..table.dag(filters, all_rows(0..key.len()))
            };
            let expected = table.rows.iter().map(|row| pick(row, &key)).collect();
            assert_same(&f.query(&dag, vec![table.range()]).await, &expected, &table.id);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_that_rows_lack_has_its_default() {
    let (f, mut table) = (Fixture::start().await, Table::of_numbers(300, 3));
    f.load(&table, 1).await;
    for (id, (field_type, values)) in (3..).zip(edge_values()) {
        let missing = values.last().unwrap().clone();
        table.rows.iter_mut().for_each(|row| row.push(missing.clone()));
        table.columns.push(RowColumn {
            id,
            field_type,
            missing,
        });
    }
    let is_null = (0..table.columns.len()).map(|at| Box::new(Expr::IsNull(Box::new(Expr::Column(at)))));
    for filters in [Vec::new(), is_null.map(Expr::Not).collect()] {
        let dag = table.dag(filters, all_rows(0..table.columns.len()));
        assert_same(
            &f.query(&dag, vec![table.range()]).await,
            &table.rows,
            &"defaults",
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_regions_and_ranges_return_each_row_once_in_order() {
    let (f, table) = (Fixture::start().await, Table::of_numbers(301, 6000));
    f.load(&table, 3).await;
    let key = |id| record_key(table.id, HandleRef::Int(id));
    // Two ranges end at the successor of their start: a prefix of 256 keys, and a single key.
    let mut mixed = vec![KeyRange::prefix(&key(0)[..18]), KeyRange::new(key(300), key(301))];
    mixed.extend((400..3000).map(|id| KeyRange::point(key(id))));
    mixed.extend([
        KeyRange::new(key(3001), key(3001)),
        KeyRange::new(key(3500), key(5999)),
    ]);
    for ranges in [vec![table.range()], mixed] {
        let is_wanted = |key: &[u8]| ranges.iter().any(|range| range.contains(key));
        let rows = table
            .rows
            .iter()
            .zip(&table.pairs)
            .filter(|(_, pair)| is_wanted(&pair.0));
        let mut expected: Rows = rows.map(|(row, _)| row.clone()).collect();
        for reverse in [false, true] {
            for limit in [None, Some(0), Some(2500)] {
                let output = Output::Rows {
                    columns: vec![0, 1],
                    limit,
                };
                let found = f
                    .query(
                        &Dag {
                            reverse,
                            ..table.dag(Vec::new(), output)
                        },
                        ranges.clone(),
                    )
                    .await;
                assert!(
                    found == expected[..limit.map_or(expected.len(), |n| n as usize)],
                    "{reverse} {limit:?}"
                );
            }
            expected.reverse();
        }
    }
    let keys = vec![SortKey {
        column: 0,
        descending: true,
    }];
    let dag = table.dag(
        Vec::new(),
        Output::TopN {
            columns: vec![0],
            keys,
            limit: 1000,
        },
    );
    assert_eq!(
        f.query(&dag, vec![table.range()]).await.len(),
        3000,
        "one top-N per region"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_aggregates_count_each_row_once() {
    let (f, table) = (Fixture::start().await, Table::of_numbers(302, 11_000));
    f.load(&table, 2).await;
    // The first grouping has more groups than one page holds.
    for (keys, reverse) in [
        (vec![0], false),
        (vec![0, 1], true),
        (vec![1], false),
        (Vec::new(), false),
    ] {
        let aggregates = vec![Aggregate::CountRows, Aggregate::Sum(Expr::Column(0))];
        let dag = Dag {
            reverse,
            ..table.dag(Vec::new(), Output::Groups { aggregates, keys })
        };
        let add = |(count, sum): (i64, i64), row: &Vec<Datum>| match &row[..2] {
            [Datum::Int(rows), Datum::Decimal(ids)] => (count + rows, sum + ids.to_i64().unwrap()),
            other => panic!("{other:?}"),
        };
        let found = f.query(&dag, vec![table.range()]).await;
        assert_eq!(found.iter().fold((0, 0), add), (11_000, 11_000 * 10_999 / 2));
    }
    let distinct = table.dag(
        Vec::new(),
        Output::Groups {
            aggregates: Vec::new(),
            keys: vec![1],
        },
    );
    assert_eq!(f.query(&distinct, vec![table.range()]).await.len(), 14);
    let never = vec![Expr::Constant(Datum::Null)];
    let count = table.dag(
        never,
        Output::Groups {
            aggregates: vec![Aggregate::CountRows],
            keys: Vec::new(),
        },
    );
    assert_eq!(f.query(&count, vec![table.range()]).await, Rows::new());
}

fn index_of(table: &Table, at: usize, unique: bool) -> IndexLayout {
    IndexLayout {
        table_id: table.id,
        index_id: at as i64 * 2 + i64::from(unique),
        unique,
        columns: vec![IndexColumn {
            id: table.columns[at].id,
            field_type: table.columns[at].field_type.clone(),
            prefix_len: None,
            missing: Datum::Null,
            descending: false,
        }],
        handle: table.handle.clone(),
        version: 1,
        partition: PartitionIdLocation::Prefix,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn index_scans_return_the_indexed_values_and_handles() {
    let (f, all) = (Fixture::start().await, Table::of_all_types(400, 14));
    let mut scanned = 0;
    for table in [&clustered(&all, 401, &[0, 17]), &all] {
        let keys = (1..table.columns.len()).filter(|at| table.columns[*at].field_type.tp != TypeCode::Json);
        for (at, unique) in keys.flat_map(|at| [(at, false), (at, true)]) {
            let layout = index_of(table, at, unique);
            let columns = [table.columns[0].clone(), table.columns[at].clone()];
            let Some(source) = Source::index(&columns, &layout) else {
                assert_eq!(table.columns[at].field_type.tp, TypeCode::Varchar);
                continue;
            };
            let mut encoder = IndexEncoder::new(&layout).unwrap();
            let mut entries = std::collections::BTreeMap::new();
            for ((record, stored), row) in table.pairs.iter().zip(&table.rows) {
                let (mut key, mut value) = (Vec::new(), Vec::new());
                let handle = decode_record_handle(record).unwrap();
                encoder.encode_row(stored, handle, &mut key, &mut value).unwrap();
                entries.insert(key, (value, pick(row, &[0, at])));
            }
            let (pairs, expected): (Pairs, Rows) = entries
                .into_iter()
                .map(|(key, (value, row))| ((key, value), row))
                .unzip();
            write_pairs(&f.store, &pairs).await;
            let (start, end) = index_range(table.id, layout.index_id);
            let itself = Expr::Compare(
                Comparison::NullEq,
                Box::new(Expr::Column(1)),
                Box::new(Expr::Column(1)),
            );
            let filters = Vec::from_iter(source.supports_filter(&itself).then_some(itself));
            let dag = Dag {
                source,
                reverse: false,
                filters,
                output: all_rows([0, 1]),
            };
            assert_same(
                &f.query(&dag, vec![KeyRange::new(start, end)]).await,
                &expected,
                &layout,
            );
            scanned += 1;
        }
    }
    assert!(scanned > 80, "{scanned}");
}

/// Asserts that a projected scan returns each key with exactly the stored cells of the columns in `ids`.
async fn check_projection(f: &Fixture, table: &Table, ids: &[ColumnId]) {
    let (columns, ts) = (
        ProjectedColumns::new(ids, &table.handle).unwrap(),
        f.store.timestamp().await.unwrap(),
    );
    let mut scan = ProjectedScan::new(&f.store, columns, table.range(), ts, 4 << 10).unwrap();
    let (mut batch, mut stored) = (KvBatch::new(), table.pairs.iter());
    while scan.next_batch(&mut batch).await.unwrap() {
        for (key, row) in batch.iter() {
            let (stored_key, stored_row) = stored.next().unwrap();
            let cells = |row| RowView::new(row).unwrap().cells().map(Result::unwrap);
            let expected: Vec<_> = cells(stored_row).filter(|(id, _)| ids.contains(id)).collect();
            assert_eq!(
                (key, cells(row).collect::<Vec<_>>()),
                (&stored_key[..], expected),
                "{ids:?}"
            );
        }
    }
    assert_eq!(stored.next(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_projection_returns_the_stored_bytes_of_all_types_and_handles() {
    let f = Fixture::start().await;
    for table in tables_of_all_handles(500) {
        f.load(&table, 1).await;
        for first in [1, 2] {
            check_projection(&f, &table, &(first..40).step_by(2).collect::<Vec<_>>()).await;
        }
        check_projection(&f, &table, &[]).await;
    }
    // These rows have explicit NULLs, absent columns, large ids and large values.
    let mut table = Table::of_numbers(560, 3000);
    for (n, (_, row)) in table.pairs.iter_mut().enumerate() {
        let mut writer = RowWriter::new();
        for (id, len) in [
            (2, n % 3),
            (3, 9),
            (300, if n % 1000 == 7 { 70_000 } else { n % 200 }),
        ] {
            match (n + id as usize) % 5 {
                0 => writer.null(id),
                1 => {}
                _ => writer
                    .value(id, |data| {
                        data.resize(data.len() + len, n as u8);
                        Ok(())
                    })
                    .unwrap(),
            }
        }
        row.clear();
        writer.finish(row);
    }
    f.load(&table, 3).await;
    check_projection(&f, &table, &[2, 300]).await;
    assert!(ProjectedColumns::new(&[0], &table.handle).is_none());
    assert!(ProjectedColumns::new(&[2], &HandleLayout::Common { columns: Vec::new() }).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checksum_of_regions_equals_that_of_their_pairs() {
    let rows = (0..900).map(|n| vec![Datum::Int(n), Datum::text("x".repeat(n as usize))]);
    let table = Table::new(
        600,
        vec![bigint(), text(TypeCode::Blob, "binary")],
        &[],
        rows.collect(),
    );
    let f = Fixture::start().await;
    f.load(&table, 3).await;
    let (mut expected, mut found, mut steps) = (Checksum::default(), Checksum::default(), 0);
    table
        .pairs
        .iter()
        .for_each(|(key, value)| expected.add(key, value));
    let ranges = vec![KeyRange::prefix(&record_prefix(table.id))];
    let mut stream = ChecksumStream::new(&f.store, ranges, f.store.timestamp().await.unwrap());
    while stream.add_next(&mut found).await.unwrap() {
        steps += 1;
    }
    // A plain scan would take more steps than there are regions.
    assert_eq!((found, steps), (expected, 3));
}
