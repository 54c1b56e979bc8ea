//! Checks that the parser reads random values back as the writer was given them.

use ilmenite_binlog::{
    EventBody, EventWriter, Gtid, Query, QueryStatus, RowEncoder, RowsKind, ServerUuid, TableColumn,
    sql_mode_bits,
};
use ilmenite_types::{
    DateFlags, Datum, Decimal, Duration, FieldType, Json, JsonTree, Time, TimeKind, TypeCode,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::support::{decode, field_type, parse_all};

pub(crate) fn config() -> ProptestConfig {
    ProptestConfig {
        cases: ilmenite_testkit::by_tier(200, 5000),
        rng_seed: RngSeed::Fixed(ilmenite_testkit::seed()),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

fn documents() -> impl Strategy<Value = Json> {
    let scalar = prop_oneof![
        Just(JsonTree::Null),
        any::<bool>().prop_map(JsonTree::Bool),
        (any::<i64>(), 0..64).prop_map(|(n, shift)| JsonTree::Int(n >> shift)),
        (any::<u64>(), 0..64).prop_map(|(n, shift)| JsonTree::UInt(n >> shift)),
        (-1e300..1e300).prop_map(JsonTree::Double),
        "[a-c😀]{0,5}".prop_map(JsonTree::String),
        // Two of these need the large format.
        Just(JsonTree::String("x".repeat(40_000))),
        (any::<i64>(), 0..25u8)
            .prop_map(|(n, scale)| JsonTree::Typed(Json::decimal(&Decimal::of_unscaled(n.into(), scale)))),
        any::<[u8; 3]>().prop_map(|bytes| JsonTree::Typed(Json::opaque(TypeCode::Blob, &bytes))),
    ];
    let tree = scalar.prop_recursive(3, 20, 5, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(JsonTree::Array),
            prop::collection::btree_map("[a-c]{0,3}", inner, 0..6).prop_map(JsonTree::Object),
        ]
    });
    tree.prop_map(|tree| Json::from_tree(&tree).unwrap())
}

/// Generates a column's definition with a value.
fn cells() -> impl Strategy<Value = (String, Datum)> {
    let integers = || {
        prop::sample::select(vec![
            ("tinyint", 56),
            ("smallint", 48),
            ("mediumint", 40),
            ("int", 32),
            ("bigint", 0),
        ])
    };
    let truncated = |micros: i64, fsp: u8| micros - micros % 10i64.pow(6 - u32::from(fsp));
    let times = |name: &'static str, kind, years: std::ops::Range<u16>| {
        let fields = (years, 1..=12u16, 1..=28u16, 0..24u16, 0..60u16, 0..60u16);
        (fields, 0..1_000_000i64, 0..=6u8).prop_map(move |(fields, micros, fsp)| {
            let fsp = if kind == TimeKind::Date { 0 } else { fsp };
            let time = Time::from_fields(
                kind,
                fields.into(),
                truncated(micros, fsp) as u32,
                fsp,
                DateFlags::STRICT,
            );
            (format!("{name}({fsp})"), Datum::Time(time.unwrap()))
        })
    };
    let strings = prop::sample::select(vec![
        "char(70)",
        "char(255)",
        "varchar(63)",
        "varchar(64)",
        "tinytext",
        "longtext",
        "varchar(9) COLLATE latin1_bin",
        "char(9) COLLATE utf16_bin",
        "text COLLATE utf32_bin",
    ]);
    prop_oneof![
        (integers(), any::<i64>()).prop_map(|((name, shift), n)| (name.into(), Datum::Int(n >> shift))),
        (integers(), any::<u64>())
            .prop_map(|((name, shift), n)| (format!("{name} unsigned"), Datum::UInt(n >> shift))),
        (-1e30..1e30f32).prop_map(|n| ("float".into(), Datum::Float(n))),
        (-1e300..1e300).prop_map(|n| ("double".into(), Datum::Double(n))),
        (any::<i128>(), 1..=65u8, 0..=30u8).prop_map(|(n, precision, scale)| {
            let (scale, n) = (scale.min(precision), n % 10i128.pow(precision.min(38).into()));
            (
                format!("decimal({precision},{scale})"),
                Datum::Decimal(Decimal::of_unscaled(n, scale)),
            )
        }),
        (1..=64, any::<u64>()).prop_map(|(bits, n)| (format!("bit({bits})"), Datum::Bit(n >> (64 - bits)))),
        (1..=64usize, any::<u64>()).prop_map(|(len, n)| (
            format!("set({})", vec!["m"; len].join(",")),
            Datum::Set(n >> (64 - len))
        )),
        (250..260usize).prop_map(|len| (
            format!("enum({})", vec!["m"; len].join(",")),
            Datum::Enum(len as u64)
        )),
        (1901..=2155i64).prop_map(|year| ("year".into(), Datum::Int(year))),
        (-Duration::MAX_MICROS..Duration::MAX_MICROS, 0..40, 0..=6u8).prop_map(
            move |(micros, shift, fsp)| {
                let time = Duration::from_micros(truncated(micros >> shift, fsp), fsp).unwrap();
                (format!("time({fsp})"), Datum::Duration(time))
            }
        ),
        times("date", TimeKind::Date, 0..10_000),
        times("datetime", TimeKind::DateTime, 0..10_000),
        times("timestamp", TimeKind::Timestamp, 1971..2038),
        (strings, "[ aé€]{0,8}[bß]").prop_map(|(name, text)| (name.into(), Datum::text(text))),
        prop::collection::vec(0..2u8, 0..6)
            .prop_map(|bytes| (format!("binary({})", bytes.len()), Datum::Bytes(bytes.into()))),
        documents().prop_map(|document| ("json".into(), Datum::Json(document))),
        Just(("int".into(), Datum::Null)),
    ]
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn rows_of_any_types_round_trip(cells in prop::collection::vec(cells(), 1..20)) {
        let fields: Vec<FieldType> = cells.iter().map(|(text, _)| field_type(text).unwrap()).collect();
        let values: Vec<Datum> = cells.into_iter().map(|(_, value)| value).collect();
        let column = |field_type| TableColumn { name: "c", field_type, visible: true };
        let columns: Vec<TableColumn<'_>> = fields.iter().map(column).collect();
        let encoder = RowEncoder::new(1 << 40, "d", "t", &columns, &[]).unwrap();
        let (nulls, mut images, mut out) = (vec![Datum::Null; values.len()], Vec::new(), Vec::new());
        for image in [&values, &nulls, &nulls, &values] {
            encoder.encode_row(image, &mut images).unwrap();
        }
        let mut writer = EventWriter::new(&mut out, 1, 0, 4);
        writer.table_map(&encoder);
        writer.rows(&encoder, RowsKind::Update, 0, &images);
        let events = parse_all(out);
        let (EventBody::TableMap(map), EventBody::Rows(event)) = (&events[0].body, &events[1].body) else {
            panic!("unexpected events");
        };
        prop_assert!(event.is_full() && event.table_id == 1 << 40);
        let rows = decode(map, &fields.iter().map(Some).collect::<Vec<_>>(), event).unwrap();
        let images: Vec<_> = rows.iter().flat_map(|row| [&row.before, &row.after]).collect();
        prop_assert_eq!(images, [&values, &nulls, &nulls, &values]);
    }
}

#[test]
fn a_transaction_length_counts_its_own_encoding() {
    for rest_len in (160..190).chain(65_440..65_470).chain(16_777_120..16_777_150) {
        let mut out = Vec::new();
        EventWriter::new(&mut out, 1, 0, 4).gtid(Gtid::new(ServerUuid([1; 16]), 1), 0, 1, 5, Some(rest_len));
        let expected = rest_len + out.len() as u64;
        let EventBody::Gtid(event) = parse_all(out).remove(0).body else {
            panic!("no GTID")
        };
        assert_eq!(event.transaction_length, Some(expected));
    }
}

#[test]
fn statements_and_incidents_round_trip() {
    let status = QueryStatus {
        auto_increment: Some((2, 3)),
        invoker: Some(("user".into(), "host".into())),
        microseconds: Some(999_999),
        ddl_xid: Some(8),
        updated_databases: vec!["a".into(), "b".into()],
        ..QueryStatus::utf8mb4(sql_mode_bits(
            "ansi_quotes,NO_AUTO_CREATE_USER,TIME_TRUNCATE_FRACTIONAL",
        ))
    };
    assert_eq!(status.sql_mode, Some(4 | 1 << 32));
    let query = Query {
        database: "d".into(),
        status,
        text: "DROP TABLE t".into(),
        ..Query::default()
    };
    let mut out = Vec::new();
    let mut writer = EventWriter::new(&mut out, 1, 0, 0);
    writer.format_description("8.0.36-Ilmenite");
    writer.gtid(Gtid::new(ServerUuid([1; 16]), 1), 0, 1, 5, None);
    writer.query(&query);
    writer.incident("lost");
    let events = parse_all(out);
    assert_eq!(events[2].body, EventBody::Query(query));
    assert_eq!(
        events[3].body,
        EventBody::Incident {
            code: 1,
            message: "lost".into()
        }
    );
}
