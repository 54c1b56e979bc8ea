use bytes::Bytes;
use ilmenite_types::{
    Collation, DateFlags, Datum, Decimal, FieldFlags, FieldType, Json, TypeCode, format_double,
    format_double_within, format_float,
};
use proptest::prelude::*;

use crate::values::*;

fn shown(value: &Datum, field_type: &FieldType) -> String {
    String::from_utf8(value.to_text(field_type).unwrap()).unwrap()
}

fn read(text: &str, field_type: &FieldType) -> Result<Datum, ilmenite_types::Error> {
    Datum::parse_text(text.as_bytes(), field_type, DateFlags::STRICT)
}

#[test]
fn numbers_as_mysql_prints_them() {
    for (value, text) in [
        (0.0, "0"),
        (1.0, "1"),
        (0.1, "0.1"),
        (1e14, "100000000000000"),
        (1e15, "1e15"),
        (-1.5e20, "-1.5e20"),
        (0.00001, "0.00001"),
        (1e-15, "0.000000000000001"),
        (1e-16, "1e-16"),
        (123456.789, "123456.789"),
        (1.2345678901234e-10, "1.2345678901234e-10"),
    ] {
        assert_eq!(format_double(value), text);
    }
    assert_eq!(format_float(0.1), "0.1");
    assert_eq!(format_float(16777216.0), "16777200");
    assert_eq!(format_float(2.71825), "2.71825");
    assert_eq!(format_float(1e20), "1e20");
    // A double converted to a string in an expression is limited to 22 characters, but a result set shows all
    // digits.
    assert_eq!(format_double(1e-14 / 3.0), "3.3333333333333332e-15");
    assert_eq!(
        shown(&Datum::Double(1e-14 / 3.0), &of(TypeCode::Double)),
        "0.0000000000000033333333333333332"
    );
    assert_eq!(format_double_within(-2.5, 3), ("-2".to_owned(), true));
    assert_eq!(format_double_within(1.0 / 3.0, 4), ("0.33".to_owned(), true));
    assert!(!format_double_within(1e100, 3).1);
    // If two shortest representations are equally close, the one with an even last digit is chosen.
    assert_eq!(format_double(1_167_185_573_305_522.2), "1167185573305522.2");
    let mut fixed = of(TypeCode::Double);
    fixed.decimal = 2;
    assert_eq!(shown(&Datum::Double(1.005), &fixed), "1.00");
    let mut filled = unsigned(TypeCode::Long);
    filled.flags.set(FieldFlags::ZEROFILL, true);
    filled.flen = 5;
    assert_eq!(shown(&Datum::UInt(42), &filled), "00042");
    assert_eq!(shown(&Datum::UInt(123456), &filled), "123456");
    assert_eq!(shown(&Datum::Int(0), &of(TypeCode::Year)), "0000");
    assert_eq!(Datum::Null.to_text(&of(TypeCode::Long)), None);
}

#[test]
fn enum_set_and_bit_values_convert_to_and_from_text() {
    let colour = members(TypeCode::Enum);
    assert_eq!(shown(&Datum::Enum(2), &colour), "green");
    assert_eq!(shown(&Datum::Enum(0), &colour), "");
    assert_eq!(read("blue", &colour).unwrap(), Datum::Enum(3));
    assert_eq!(read("1", &colour).unwrap(), Datum::Enum(1));
    assert!(read("pink", &colour).is_err() && read("4", &colour).is_err() && read("0", &colour).is_err());
    let colours = members(TypeCode::Set);
    assert_eq!(shown(&Datum::Set(5), &colours), "red,blue");
    assert_eq!(read("blue,red", &colours).unwrap(), Datum::Set(5));
    assert_eq!(read("", &colours).unwrap(), Datum::Set(0));
    assert!(read("red,pink", &colours).is_err() && read("8", &colours).is_err());
    let mut bit = of(TypeCode::Bit);
    bit.flen = 12;
    assert_eq!(Datum::Bit(0x0abc).to_text(&bit).unwrap(), [0x0a, 0xbc]);
    assert_eq!(
        Datum::parse_text(&[0x0a, 0xbc], &bit, DateFlags::STRICT).unwrap(),
        Datum::Bit(0xabc)
    );
    assert!(Datum::parse_text(&[0x1a, 0xbc], &bit, DateFlags::STRICT).is_err());
}

#[test]
fn parsing_rejects_invalid_and_out_of_range_values() {
    let tiny = of(TypeCode::Tiny);
    assert_eq!(read("127", &tiny).unwrap(), Datum::Int(127));
    assert_eq!(read(" -128 ", &tiny).unwrap(), Datum::Int(-128));
    assert_eq!(read("1.5", &tiny).unwrap(), Datum::Int(2));
    assert!(read("128", &tiny).is_err() && read("1x", &tiny).is_err() && read("", &tiny).is_err());
    assert_eq!(
        read("18446744073709551615", &unsigned(TypeCode::LongLong)).unwrap(),
        Datum::UInt(u64::MAX)
    );
    assert!(read("-1", &unsigned(TypeCode::LongLong)).is_err());
    assert_eq!(
        read("1.005", &decimal(5, 2)).unwrap(),
        Datum::Decimal(Decimal::parse("1.01").unwrap())
    );
    assert!(read("1000", &decimal(5, 2)).is_err());
    assert_eq!(read("1e3", &of(TypeCode::Double)).unwrap(), Datum::Double(1000.0));
    for bad in ["inf", "nan", "1e999", "x", ""] {
        assert!(read(bad, &of(TypeCode::Double)).is_err(), "{bad}");
    }
    assert!(read("1e39", &of(TypeCode::Float)).is_err());
    assert_eq!(read("70", &of(TypeCode::Year)).unwrap(), Datum::Int(1970));
    assert_eq!(read("69", &of(TypeCode::Year)).unwrap(), Datum::Int(2069));
    assert!(read("1900", &of(TypeCode::Year)).is_err());
    assert!(read("2024-02-30", &of(TypeCode::Date)).is_err());
    assert!(read("2024-01-02x", &of(TypeCode::Date)).is_err());
    assert_eq!(
        shown(
            &read("2024-01-02 03:04:05", &of(TypeCode::Date)).unwrap(),
            &of(TypeCode::Date)
        ),
        "2024-01-02"
    );
    assert!(read("839:00:00", &of(TypeCode::Duration)).is_err());
    assert!(read("{", &of(TypeCode::Json)).is_err());
    assert_eq!(
        read("[1]", &of(TypeCode::Json)).unwrap(),
        Datum::Json(Json::parse(b"[1]").unwrap())
    );
}

#[test]
fn parsing_enforces_string_lengths_and_padding() {
    let mut varchar = string(TypeCode::Varchar, "utf8mb4_bin");
    varchar.flen = 3;
    assert_eq!(read("é€x", &varchar).unwrap(), Datum::text("é€x"));
    assert_eq!(read("abc  ", &varchar).unwrap(), Datum::text("abc"));
    assert_eq!(read("ab   ", &varchar).unwrap(), Datum::text("ab "));
    assert!(read("abcd", &varchar).is_err());
    assert!(Datum::parse_text(b"\xff", &varchar, DateFlags::STRICT).is_err());
    let mut char_type = varchar.clone();
    char_type.tp = TypeCode::String;
    assert_eq!(read("a  ", &char_type).unwrap(), Datum::text("a"));
    let mut binary = string(TypeCode::String, "binary");
    binary.flen = 4;
    assert_eq!(
        read("ab", &binary).unwrap(),
        Datum::Bytes(Bytes::from_static(b"ab\0\0"))
    );
    assert!(read("abcd ", &binary).is_err());
}

#[test]
fn numbers_of_different_types_compare_by_value() {
    let rising = [
        Datum::Null,
        Datum::Int(-1),
        Datum::Double(0.5),
        Datum::UInt(1),
        Datum::Decimal(Decimal::parse("1.5").unwrap()),
        Datum::Int(i64::MAX),
        Datum::UInt(u64::MAX),
    ];
    for (i, a) in rising.iter().enumerate() {
        for (k, b) in rising.iter().enumerate() {
            assert_eq!(
                a.compare_same_type(b, Collation::BINARY),
                i.cmp(&k),
                "{a:?} {b:?}"
            );
        }
    }
}

proptest! {
    #[test]
    fn values_round_trip_through_text(
        (field_type, value) in proptest::sample::select(indexable())
            .prop_flat_map(|ft| (Just(ft.clone()), value_of(&ft)))
    ) {
        // FLOAT does not round-trip, because it prints only six digits. Sets with an empty member name and
        // maximum-length strings are tested separately.
        prop_assume!(field_type.tp != TypeCode::Float);
        let text = value.to_text(&field_type).unwrap();
        prop_assert_eq!(Datum::parse_text(&text, &field_type, DateFlags::ZEROS).unwrap(), value);
    }

    #[test]
    fn parsing_arbitrary_text_never_panics(
        field_type in proptest::sample::select(indexable()),
        text in proptest::collection::vec(any::<u8>(), 0..30),
    ) {
        let _ = Datum::parse_text(&text, &field_type, DateFlags::ZEROS);
    }
}
