//! Test tables with every column type, and raw access to the cluster.

use bytes::Bytes;
use ilmenite_codec::memcomparable::encode_bytes;
use ilmenite_codec::{
    Handle, HandleColumn, HandleEncoder, HandleLayout, RowColumn, RowEncoder, record_key, record_range,
};
use ilmenite_coprocessor::{Dag, Expr, Output, RunOptions, Source};
use ilmenite_proto::kvrpcpb::{Context, SplitRegionRequest};
use ilmenite_proto::pdpb::pd_client::PdClient;
use ilmenite_proto::pdpb::{GetMembersRequest, GetRegionRequest, GetStoreRequest, RequestHeader};
use ilmenite_proto::tikvpb::tikv_client::TikvClient;
use ilmenite_store::{Check, CommitRequest, KeyRange, Mutation, StoreRef, Timestamp};
use ilmenite_types::{Collation, DateFlags, Datum, FieldFlags, FieldType, TypeCode};
use tonic::transport::Channel;

use crate::served::support::{RestartableStoreServer, for_rules};

pub(super) type Rows = Vec<Vec<Datum>>;
pub(super) type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

pub(super) fn ty(tp: TypeCode, flen: i32, decimal: i32) -> FieldType {
    FieldType {
        flen,
        decimal,
        ..FieldType::new(tp)
    }
}

pub(super) fn bigint() -> FieldType {
    FieldType::new(TypeCode::LongLong)
}

pub(super) fn unsigned(tp: TypeCode) -> FieldType {
    FieldType {
        flags: FieldFlags(FieldFlags::UNSIGNED),
        ..FieldType::new(tp)
    }
}

pub(super) fn text(tp: TypeCode, collation: &str) -> FieldType {
    FieldType {
        collation: Collation::by_name(collation).unwrap(),
        ..ty(tp, 200, -1)
    }
}

/// Returns column types, each with its edge values.
pub(super) fn edge_values() -> Vec<(FieldType, Vec<Datum>)> {
    let parsed = |ty: FieldType, values: &str| {
        let parse = |text: &str| Datum::parse_text(text.as_bytes(), &ty, DateFlags::ZEROS).unwrap();
        let values: Vec<Datum> = values.split('|').map(parse).collect();
        (ty, values)
    };
    let (nines, tiny) = ("9".repeat(35), format!("0.{}1", "0".repeat(29)));
    let strings = "|a|A|a |a\t|ab|ä|ß|ss|😀|😁|%_\\";
    let mut all = vec![
        parsed(FieldType::new(TypeCode::Tiny), "-128|-1|0|1|127"),
        parsed(unsigned(TypeCode::Long), "0|128|65536|4294967295"),
        parsed(bigint(), "-9223372036854775808|-1|0|32768|9223372036854775807"),
        parsed(
            unsigned(TypeCode::LongLong),
            "0|255|9223372036854775808|18446744073709551615",
        ),
        parsed(FieldType::new(TypeCode::Year), "0000|1901|2155"),
        parsed(FieldType::new(TypeCode::Float), "-3.4e38|0|0.1|1e-40"),
        parsed(
            FieldType::new(TypeCode::Double),
            "-1.7e308|0|5e-324|0.1|9007199254740993",
        ),
        parsed(
            ty(TypeCode::NewDecimal, 10, 2),
            "-99999999.99|-0.01|0|0.1|1|99999999.99",
        ),
        parsed(ty(TypeCode::NewDecimal, 9, 9), "-0.999999999|0|0.000000001"),
        parsed(
            ty(TypeCode::NewDecimal, 20, 0),
            "-1|0|1000000000|99999999999999999999",
        ),
        parsed(
            ty(TypeCode::NewDecimal, 65, 30),
            &format!("-{nines}|0|{tiny}|{nines}.5"),
        ),
        parsed(
            FieldType::new(TypeCode::Date),
            "0000-00-00|2024-00-00|2024-02-29|9999-12-31",
        ),
        parsed(
            ty(TypeCode::DateTime, -1, 6),
            "0000-00-00 00:00:00|2024-02-29 00:00:00|2024-02-29 00:00:00.000001|9999-12-31 23:59:59.999999",
        ),
        parsed(
            ty(TypeCode::Timestamp, -1, 3),
            "0000-00-00 00:00:00|1970-01-01 00:00:01|2038-01-19 03:14:07.999",
        ),
        parsed(
            ty(TypeCode::Duration, -1, 6),
            "-838:59:59|-00:00:00.000001|00:00:00|838:59:59",
        ),
        parsed(FieldType::new(TypeCode::Json), r#"null|{"a": [1, 2.5]}|"""#),
        parsed(text(TypeCode::String, "utf8mb4_bin"), "|a|A|abcdefgh|ä"),
        parsed(text(TypeCode::Varchar, "latin1_swedish_ci"), "|a|A|å"),
        parsed(text(TypeCode::Varchar, "latin1_bin"), "|a|a |å|€"),
        (
            FieldType::new(TypeCode::Enum),
            vec![Datum::Enum(0), Datum::Enum(1), Datum::Enum(300)],
        ),
        (
            FieldType::new(TypeCode::Set),
            vec![Datum::Set(0), Datum::Set(5), Datum::Set(u64::MAX)],
        ),
        (
            ty(TypeCode::Bit, 64, 0),
            vec![Datum::Bit(0), Datum::Bit(256), Datum::Bit(u64::MAX)],
        ),
    ];
    for name in ["bin", "0900_bin", "general_ci", "unicode_ci", "0900_ai_ci"] {
        all.push(parsed(
            text(TypeCode::Varchar, &format!("utf8mb4_{name}")),
            strings,
        ));
    }
    let bytes: [&'static [u8]; 6] = [b"", b"\0", b"a", b"a ", b"\xc3\xa4", b"\xff\xfe"];
    let bytes = bytes.map(|bytes| Datum::Bytes(Bytes::from_static(bytes)));
    all.push((text(TypeCode::Varchar, "binary"), bytes.to_vec()));
    all
}

pub(super) struct Table {
    pub id: i64,
    pub columns: Vec<RowColumn>,
    pub handle: HandleLayout,
    /// The rows in key order, and their stored pairs.
    pub rows: Rows,
    pub pairs: Pairs,
}

impl Table {
    /// Creates a table whose column ids start at 1. With `key` empty, the first column is an integer handle.
    /// Otherwise `key` has the positions of a clustered key's columns.
    pub(super) fn new(id: i64, types: Vec<FieldType>, key: &[usize], rows: Rows) -> Table {
        let columns: Vec<_> = types
            .into_iter()
            .zip(1..)
            .map(|(ty, id)| RowColumn::new(id, ty))
            .collect();
        let part = |at: &usize| HandleColumn {
            id: columns[*at].id,
            field_type: columns[*at].field_type.clone(),
            prefix_len: None,
        };
        let parts: Vec<_> = key.iter().map(part).collect();
        let is_stored = |at: &usize| match key.iter().position(|part| part == at) {
            Some(part) => !RowEncoder::is_given_by_handle(&parts[part]).unwrap(),
            None => *at > 0 || !key.is_empty(),
        };
        let stored: Vec<usize> = (0..columns.len()).filter(is_stored).collect();
        let stored_columns: Vec<_> = stored.iter().map(|at| columns[*at].clone()).collect();
        let mut encoder = RowEncoder::new(&stored_columns).unwrap();
        let handles = HandleEncoder::new(&parts).unwrap();
        let encode = |row: Vec<Datum>| {
            let handle = match row[0] {
                Datum::Int(id) if key.is_empty() => Handle::Int(id),
                Datum::UInt(id) if key.is_empty() => Handle::Int(id as i64),
                _ => handles.encode(&pick(&row, key), None).unwrap(),
            };
            let mut value = Vec::new();
            encoder.encode(&pick(&row, &stored), None, &mut value).unwrap();
            ((record_key(id, handle.as_ref()), value), row)
        };
        let mut all: Vec<_> = rows.into_iter().map(encode).collect();
        all.sort_by(|a, b| a.0.cmp(&b.0));
        all.dedup_by(|a, b| a.0.0 == b.0.0);
        let (pairs, rows) = all.into_iter().unzip();
        let handle = match key.is_empty() {
            true => HandleLayout::Int {
                column: Some(1),
                unsigned: columns[0].field_type.is_unsigned(),
            },
            false => HandleLayout::Common { columns: parts },
        };
        Table {
            id,
            columns,
            handle,
            rows,
            pairs,
        }
    }

    /// Creates a table of an id and a column of each type. The rows cycle through NULL and the edge values.
    pub(super) fn of_all_types(id: i64, rows: usize) -> Table {
        let all = edge_values();
        let row = |n: usize| {
            let value = |(_, values): &(_, Vec<Datum>)| values.get(n % (values.len() + 1)).cloned();
            let values = all.iter().map(|column| value(column).unwrap_or(Datum::Null));
            std::iter::once(Datum::Int(n as i64 - 5)).chain(values).collect()
        };
        let types = std::iter::once(bigint()).chain(all.iter().map(|(ty, _)| ty.clone()));
        Table::new(id, types.collect(), &[], (0..rows).map(row).collect())
    }

    /// Creates a table of the numbers below `rows`, and their remainders after division by 7.
    pub(super) fn of_numbers(id: i64, rows: i64) -> Table {
        let rows = (0..rows).map(|n| vec![Datum::Int(n), Datum::Int(n % 7)]);
        Table::new(id, vec![bigint(), bigint()], &[], rows.collect())
    }

    pub(super) fn range(&self) -> KeyRange {
        let (start, end) = record_range(self.id);
        KeyRange::new(start, end)
    }

    pub(super) fn dag(&self, filters: Vec<Expr>, output: Output) -> Dag {
        Dag {
            source: Source::table(&self.columns, &self.handle).unwrap(),
            reverse: false,
            filters,
            output,
        }
    }
}

pub(super) fn pick(row: &[Datum], columns: &[usize]) -> Vec<Datum> {
    columns.iter().map(|at| row[*at].clone()).collect()
}

pub(super) fn all_rows(columns: impl IntoIterator<Item = usize>) -> Output {
    let columns = columns.into_iter().collect();
    Output::Rows { columns, limit: None }
}

/// Asserts that two results are equal, including the scales of decimals, which `==` ignores.
#[track_caller]
pub(super) fn assert_same(found: &Rows, expected: &Rows, what: &dyn std::fmt::Debug) {
    assert_eq!(found.len(), expected.len(), "{what:?}");
    for (found, expected) in found.iter().zip(expected) {
        assert_eq!(format!("{found:?}"), format!("{expected:?}"), "{what:?}");
    }
}

/// Runs a fragment. Returns its rows and the number of pages that were evaluated on this side.
pub(super) async fn run(store: &StoreRef, dag: &Dag, ranges: Vec<KeyRange>, ts: Timestamp) -> (Rows, usize) {
    let program = dag
        .compile()
        .unwrap_or_else(|| panic!("{:?} {:?}", dag.filters, dag.output));
    let mut stream = program.run(store, ranges, ts, RunOptions::default());
    let (mut rows, mut values, mut local_pages) = (Vec::new(), Vec::new(), 0);
    while let Some(page) = stream.next(&mut values).await.unwrap() {
        local_pages += usize::from(!page.is_pushed_down);
        let width = values.len() / page.rows.max(1);
        rows.extend((0..page.rows).map(|row| values[row * width..][..width].to_vec()));
    }
    (rows, local_pages)
}

pub(super) struct Fixture {
    _server: Option<RestartableStoreServer>,
    pub store: StoreRef,
    pd: PdClient<Channel>,
    header: RequestHeader,
}

impl Fixture {
    pub(super) async fn start() -> Fixture {
        let (server, store) = for_rules().await;
        let address = match &server {
            Some(server) => server.address().to_owned(),
            None => std::env::var("ILMENITE_TEST_STORE")
                .unwrap()
                .replace("tikv://", ""),
        };
        let mut pd = PdClient::connect(format!("http://{address}")).await.unwrap();
        let members = pd.get_members(GetMembersRequest::default()).await.unwrap();
        let header = RequestHeader {
            cluster_id: members.into_inner().header.unwrap().cluster_id,
            ..Default::default()
        };
        assert!(store.coprocessor().is_some());
        Fixture {
            _server: server,
            store,
            pd,
            header,
        }
    }

    /// Writes a table, and splits it into the given number of regions.
    pub(super) async fn load(&self, table: &Table, regions: usize) {
        write_pairs(&self.store, &table.pairs).await;
        for region in 1..regions {
            self.split(&table.pairs[table.pairs.len() * region / regions].0)
                .await;
        }
    }

    /// Returns a connection to the leader of the key's region, and the context for requests to it.
    pub(super) async fn region_of(&self, key: &[u8]) -> (TikvClient<Channel>, Option<Context>) {
        let (mut pd, header) = (self.pd.clone(), Some(self.header.clone()));
        let mut encoded = Vec::new();
        encode_bytes(key, &mut encoded);
        let request = GetRegionRequest {
            header: header.clone(),
            region_key: encoded.into(),
        };
        // After a split, PD learns of the new regions and their leaders with a delay.
        for _ in 0..600 {
            let found = pd.get_region(request.clone()).await.unwrap().into_inner();
            if let (Some(region), Some(peer)) = (found.region, found.leader.filter(|peer| peer.id != 0)) {
                let store_id = peer.store_id;
                let store = pd.get_store(GetStoreRequest { header, store_id }).await.unwrap();
                let address = format!("http://{}", store.into_inner().store.unwrap().address);
                let context = Context {
                    region_id: region.id,
                    region_epoch: region.region_epoch,
                    peer: Some(peer),
                    ..Default::default()
                };
                return (TikvClient::connect(address).await.unwrap(), Some(context));
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        panic!("no region has the key {key:?}");
    }

    /// Makes a region start at `key`, and waits until PD knows it.
    pub(super) async fn split(&self, key: &[u8]) {
        let rest = KeyRange::new(key[..key.len() - 1].to_vec(), KeyRange::point(key).end);
        for _ in 0..600 {
            let regions = self.store.regions(&rest).await.unwrap();
            if regions.len() > 1 && regions.iter().any(|region| region.range.start == key) {
                return;
            }
            let (mut client, context) = self.region_of(key).await;
            let request = SplitRegionRequest {
                context,
                split_keys: vec![Bytes::copy_from_slice(key)],
                is_raw_kv: false,
            };
            client.split_region(request).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        panic!("the region was not split at {key:?}");
    }

    /// Runs a fragment on the current data, and asserts that the store evaluated all of it.
    pub(super) async fn query(&self, dag: &Dag, ranges: Vec<KeyRange>) -> Rows {
        let (rows, local_pages) = run(&self.store, dag, ranges, self.store.timestamp().await.unwrap()).await;
        assert_eq!(local_pages, 0, "{:?} {:?}", dag.filters, dag.output);
        rows
    }
}

pub(super) async fn write_pairs(store: &StoreRef, pairs: &[(Vec<u8>, Vec<u8>)]) {
    for part in pairs.chunks(2000) {
        let mutation = |(key, value): &(Vec<u8>, Vec<u8>)| Mutation {
            key: key.clone().into(),
            value: Some(value.clone().into()),
            check: Check::Unchanged,
        };
        let request = CommitRequest {
            start_ts: store.begin_timestamp().await.unwrap(),
            mutations: part.iter().map(mutation).collect(),
            ..CommitRequest::default()
        };
        store.commit(request).await.unwrap();
    }
}
