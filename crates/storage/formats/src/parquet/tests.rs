//! Tests reading Parquet files from other writers, with types that EXPORT never produces.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use ilmenite_types::Datum;
use jiff::tz::{TimeZone, offset};
use parquet::data_type::{ByteArray, ByteArrayType, DataType, Int32Type, Int64Type, Int96, Int96Type};
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

use super::{ParquetFile, ParquetRows, ReadAt};

struct File {
    bytes: Bytes,
    read_bytes: AtomicU64,
}

impl ReadAt for File {
    fn bytes(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn read_at(&self, range: Range<u64>) -> io::Result<Bytes> {
        self.read_bytes
            .fetch_add(range.end - range.start, Ordering::Relaxed);
        Ok(self.bytes.slice(range.start as usize..range.end as usize))
    }
}

/// Builds a file with one column and one row group. The column is dictionary-encoded while the dictionary is
/// small.
fn file<T: DataType>(column: &str, values: &[T::T], footer: Option<(&str, &str)>) -> Arc<File> {
    let schema = parse_message_type(&format!("message m {{ REQUIRED {column}; }}")).unwrap();
    let footer = footer.map(|(key, value)| vec![KeyValue::new(key.to_owned(), value.to_owned())]);
    let properties = WriterProperties::builder().set_key_value_metadata(footer).build();
    let mut writer = SerializedFileWriter::new(Vec::new(), schema.into(), properties.into()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<T>().write_batch(values, None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    Arc::new(File {
        bytes: writer.into_inner().unwrap().into(),
        read_bytes: AtomicU64::new(0),
    })
}

/// Opens the file for a session in the time zone UTC+2.
fn rows(file: Arc<File>) -> ParquetRows {
    ParquetFile::open(file)
        .unwrap()
        .rows(0..u64::MAX, TimeZone::fixed(offset(2)))
}

/// Writes one value and reads it back. Also returns whether nanoseconds were truncated.
fn value<T: DataType>(column: &str, value: T::T) -> (Datum, bool) {
    let mut rows = rows(file::<T>(column, &[value], None));
    (
        rows.next_batch().unwrap().remove(0).remove(0),
        rows.lost_nanoseconds(),
    )
}

/// Dates before 1582-10-15 in a file written with Spark's legacy hybrid calendar are rejected, because they
/// would be imported as different days.
#[test]
fn ambiguous_legacy_calendar_dates_are_rejected() {
    let day = |days, footer| rows(file::<Int32Type>("INT32 c (DATE)", &[days], Some(footer))).next_batch();
    for old in [
        ("org.apache.spark.legacyDateTime", ""),
        ("org.apache.spark.version", "2.4.8"),
    ] {
        let refused = day(-141_428, old).unwrap_err().to_string();
        assert!(
            refused.contains("column 'c'") && refused.contains("old calendar"),
            "{refused}"
        );
        assert_eq!(day(-141_427, old).unwrap(), [[Datum::text("1582-10-15")]]);
    }
    let new = ("org.apache.spark.version", "3.5.0");
    assert_eq!(day(-719_162, new).unwrap(), [[Datum::text("0001-01-01")]]);
}

/// Time values follow the unit and UTC adjustment of their logical type. Truncated nanoseconds are reported,
/// and an unsupported logical type is rejected.
#[test]
fn time_values_follow_their_logical_types() {
    for (logical, number, text, is_cut) in [
        ("TIMESTAMP(MILLIS,false)", 1, "1970-01-01 00:00:00.001000", false),
        ("TIMESTAMP(MILLIS,true)", 1, "1970-01-01 02:00:00.001000", false),
        ("TIMESTAMP_MICROS", 1, "1970-01-01 02:00:00.000001", false),
        (
            "TIMESTAMP(NANOS,false)",
            1000,
            "1970-01-01 00:00:00.000001",
            false,
        ),
        ("TIMESTAMP(NANOS,false)", -1, "1969-12-31 23:59:59.999999", true),
        ("TIME(NANOS,false)", 3_723_000_004_005, "01:02:03.000004", true),
    ] {
        let read = value::<Int64Type>(&format!("INT64 c ({logical})"), number);
        assert_eq!(read, (Datum::text(text), is_cut), "{logical}");
    }
    let (noon_nanos, julian_day) = (12 * 3_600_000_000_000u64, 2_451_545);
    let words = Int96::from(vec![noon_nanos as u32, (noon_nanos >> 32) as u32, julian_day]);
    assert_eq!(
        value::<Int96Type>("INT96 c", words).0,
        Datum::text("2000-01-01 14:00:00.000000")
    );
    let unknown = file::<ByteArrayType>("BYTE_ARRAY c (BSON)", &["x".into()], None);
    let refused = ParquetFile::open(unknown).err().unwrap().to_string();
    assert!(refused.contains("column 'c'"), "{refused}");
}

/// Unsigned integers with the high bit set must not be read as negative numbers.
#[test]
fn unsigned_integers_are_not_read_as_negative() {
    for column in ["INT32 c (UINT_32)", "INT32 c (INTEGER(32,false))"] {
        assert_eq!(value::<Int32Type>(column, i32::MIN).0, Datum::UInt(1 << 31));
    }
    assert_eq!(
        value::<Int64Type>("INT64 c (UINT_64)", -1).0,
        Datum::UInt(u64::MAX)
    );
    assert_eq!(value::<Int32Type>("INT32 c", -1).0, Datum::Int(-1));
}

/// A large row group is fetched incrementally and is never loaded into memory as a whole.
#[test]
fn large_row_group_is_read_incrementally() {
    const ROW_BYTES: usize = 1000;
    let text = |n: usize| format!("{n:08}").repeat(ROW_BYTES / 8);
    let values: Vec<ByteArray> = (0..50_000).map(|n| text(n).into_bytes().into()).collect();
    let file = file::<ByteArrayType>("BYTE_ARRAY c", &values, None);
    let (mut rows, mut given) = (rows(file.clone()), 0);
    while given < values.len() {
        let batch = rows.next_batch().unwrap();
        assert_eq!(batch[0], [Datum::text(text(given))]);
        let read_bytes = file.read_bytes.swap(0, Ordering::Relaxed);
        assert!(read_bytes < 16 << 20, "{read_bytes} after {given} rows");
        given += batch.len();
    }
    assert!(rows.next_batch().unwrap().is_empty());
}

#[test]
fn decimals_are_read_as_exact_numbers() {
    let decimal = |text| Datum::Decimal(ilmenite_types::Decimal::parse(text).unwrap());
    assert_eq!(
        value::<Int32Type>("INT32 c (DECIMAL(5,2))", -150).0,
        decimal("-1.50")
    );
    let wide = ByteArray::from([&[1][..], &[0; 16]].concat());
    assert_eq!(
        value::<ByteArrayType>("BYTE_ARRAY c (DECIMAL(40,1))", wide.clone()).0,
        decimal("34028236692093846346337460743176821145.6")
    );
    let too_fine = value::<ByteArrayType>("BYTE_ARRAY c (DECIMAL(40,38))", wide).0;
    assert_eq!(too_fine, Datum::text("3.40282366920938463463374607431768211456"));
}

#[test]
fn brotli_file_with_lists_maps_and_structs_is_read_as_json() {
    let schema = "message m {
        OPTIONAL GROUP tags (LIST) { REPEATED GROUP list { OPTIONAL GROUP element {
            OPTIONAL INT32 n; REPEATED INT32 more; } } }
        REQUIRED INT32 id;
        REQUIRED GROUP counts (MAP) { REPEATED GROUP key_value { REQUIRED INT32 key; OPTIONAL INT32 value (DATE); } }
    }";
    // The values, definition levels and repetition levels of each leaf, for three rows.
    let leaves: [(&[i32], &[i16], &[i16]); 5] = [
        (&[1], &[4, 2, 3, 0, 1], &[0, 1, 1, 0, 0]),
        (&[2, 3], &[4, 4, 2, 3, 0, 1], &[0, 2, 1, 1, 0, 0]),
        (&[7, 8, 9], &[], &[]),
        (&[1, 2, 3], &[1, 1, 0, 1], &[0, 1, 0, 0]),
        (&[0, 1], &[2, 1, 0, 2], &[0, 1, 0, 0]),
    ];
    let brotli = parquet::basic::Compression::BROTLI(Default::default());
    let properties = WriterProperties::builder().set_compression(brotli).build();
    let schema = parse_message_type(schema).unwrap();
    let mut writer = SerializedFileWriter::new(Vec::new(), schema.into(), properties.into()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    for (values, definitions, repetitions) in leaves {
        let levels = |levels: &'static [i16]| Some(levels).filter(|levels| !levels.is_empty());
        let mut column = group.next_column().unwrap().unwrap();
        column
            .typed::<Int32Type>()
            .write_batch(values, levels(definitions), levels(repetitions))
            .unwrap();
        column.close().unwrap();
    }
    group.close().unwrap();
    let file = Arc::new(File {
        bytes: writer.into_inner().unwrap().into(),
        read_bytes: AtomicU64::new(0),
    });
    let opened = ParquetFile::open(file.clone()).unwrap();
    assert_eq!(opened.columns(), ["tags", "id", "counts"]);
    assert_eq!(opened.sql_types(), ["JSON", "INT", "JSON"]);
    let tags = r#"[{"n":1,"more":[2,3]},null,{"n":null,"more":[]}]"#;
    let expected = [
        [
            Datum::text(tags),
            Datum::Int(7),
            Datum::text(r#"{"1":"1970-01-01","2":null}"#),
        ],
        [Datum::Null, Datum::Int(8), Datum::text("{}")],
        [
            Datum::text("[]"),
            Datum::Int(9),
            Datum::text(r#"{"3":"1970-01-02"}"#),
        ],
    ];
    assert_eq!(rows(file).next_batch().unwrap(), expected);
}
