//! Defines column types, using the codes and names of the MySQL protocol and of TiDB's schema JSON.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::FixedBinaryType;
use crate::{BlobSubtype, Charset, Collation};

/// A column's type code. It is the MySQL protocol's number for the type, which TiDB's schema JSON also
/// stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum TypeCode {
    Tiny = 1,
    Short = 2,
    Long = 3,
    Float = 4,
    Double = 5,
    Null = 6,
    Timestamp = 7,
    LongLong = 8,
    Int24 = 9,
    Date = 10,
    /// The TIME type, which TiDB calls a duration.
    Duration = 11,
    DateTime = 12,
    Year = 13,
    Varchar = 15,
    Bit = 16,
    Json = 245,
    NewDecimal = 246,
    Enum = 247,
    Set = 248,
    TinyBlob = 249,
    MediumBlob = 250,
    LongBlob = 251,
    Blob = 252,
    VarString = 253,
    /// The CHAR and BINARY types.
    String = 254,
}

impl TryFrom<u8> for TypeCode {
    type Error = String;

    fn try_from(code: u8) -> Result<Self, String> {
        use TypeCode::*;
        const ALL: [TypeCode; 25] = [
            Tiny, Short, Long, Float, Double, Null, Timestamp, LongLong, Int24, Date, Duration, DateTime,
            Year, Varchar, Bit, Json, NewDecimal, Enum, Set, TinyBlob, MediumBlob, LongBlob, Blob, VarString,
            String,
        ];
        ALL.into_iter()
            .find(|t| *t as u8 == code)
            .ok_or_else(|| format!("unknown column type {code}"))
    }
}

impl From<TypeCode> for u8 {
    fn from(code: TypeCode) -> u8 {
        code as u8
    }
}

/// The column flags, with the same bit values as in MySQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FieldFlags(pub u32);

impl FieldFlags {
    pub const NOT_NULL: u32 = 1;
    pub const PRI_KEY: u32 = 1 << 1;
    pub const UNIQUE_KEY: u32 = 1 << 2;
    pub const MULTIPLE_KEY: u32 = 1 << 3;
    pub const BLOB: u32 = 1 << 4;
    pub const UNSIGNED: u32 = 1 << 5;
    pub const ZEROFILL: u32 = 1 << 6;
    pub const BINARY: u32 = 1 << 7;
    pub const ENUM: u32 = 1 << 8;
    pub const AUTO_INCREMENT: u32 = 1 << 9;
    pub const TIMESTAMP: u32 = 1 << 10;
    pub const SET: u32 = 1 << 11;
    pub const NO_DEFAULT_VALUE: u32 = 1 << 12;
    pub const ON_UPDATE_NOW: u32 = 1 << 13;
    /// Marks a table column whose values are all results of [`crate::rounding::round_fraction`].
    pub const ROUNDS_FRACTION: u32 = 1 << 30;
    /// Marks a table column whose values are all results of [`crate::rounding::round_scaled`], because an
    /// earlier release created it.
    pub const ROUNDS_SCALED: u32 = 1 << 31;
    /// Both rounding flags. They are not MySQL's, and are not stored with the other flags.
    pub const ROUNDING: u32 = Self::ROUNDS_FRACTION | Self::ROUNDS_SCALED;

    pub fn has(self, flag: u32) -> bool {
        self.0 & flag != 0
    }

    pub fn set(&mut self, flag: u32, on: bool) {
        if on { self.0 |= flag } else { self.0 &= !flag }
    }
}

/// The full type of a column or of an expression's result. Cloning it does not allocate.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "StoredFieldType", into = "StoredFieldType")]
pub struct FieldType {
    pub tp: TypeCode,
    pub flags: FieldFlags,
    /// The display length: characters for strings, digits for numbers, and bits for BIT. It is -1 if
    /// unspecified.
    pub flen: i32,
    /// The number of fractional digits of a decimal or time type, or -1 if unspecified.
    pub decimal: i32,
    /// The collation, which also determines the character set. It is `binary` for non-string types.
    pub collation: Collation,
    /// The members of an ENUM or SET, in definition order.
    pub elems: Option<Arc<[String]>>,
    /// Whether this is an array of the described type. Only multi-valued indexes use arrays, and rows never
    /// store them.
    pub array: bool,
    /// Marks a binary LONGBLOB as a geometry or VECTOR type.
    pub subtype: Option<BlobSubtype>,
    /// The SRID attribute of a geometry column: the spatial reference system that all its values must have.
    pub srid: Option<u32>,
}

/// The serialized form of a column type in schema JSON, with TiDB's field names.
#[derive(Serialize, Deserialize)]
struct StoredFieldType {
    #[serde(rename = "Tp")]
    tp: TypeCode,
    #[serde(rename = "Flag", default)]
    flags: FieldFlags,
    /// The display length. Types without a smaller limit store the maximum, 4294967295.
    #[serde(rename = "Flen")]
    flen: i64,
    #[serde(rename = "Decimal")]
    decimal: i32,
    #[serde(rename = "Charset", default)]
    charset: String,
    #[serde(rename = "Collate", default)]
    collate: String,
    #[serde(rename = "Elems", default)]
    elems: Option<Vec<String>>,
    /// TiDB's flags for ENUM or SET members that were given as binary literals, which it encodes differently.
    /// Such members are not supported.
    #[serde(rename = "ElemsIsBinaryLit", default, skip_serializing)]
    binary_elems: Option<Vec<bool>>,
    #[serde(rename = "Array", default, skip_serializing_if = "std::ops::Not::not")]
    array: bool,
    /// An Ilmenite extension: whether the column's index keys use the legacy collation weights of data format 1.
    #[serde(
        rename = "IlmeniteFirstWeights",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    first_weights: bool,
    /// An Ilmenite extension: whether a `latin1_bin` column sorts by byte, as in MySQL, and not by code point.
    #[serde(
        rename = "IlmeniteByteOrder",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    byte_order: bool,
    /// An Ilmenite extension: whether a `FLOAT(M,D)` or `DOUBLE(M,D)` column rounds as MySQL does.
    #[serde(
        rename = "IlmeniteRoundsFraction",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    rounds_fraction: bool,
    #[serde(rename = "IlmeniteSubtype", default, skip_serializing_if = "Option::is_none")]
    subtype: Option<BlobSubtype>,
    #[serde(rename = "IlmeniteSrid", default, skip_serializing_if = "Option::is_none")]
    srid: Option<u32>,
}

impl TryFrom<StoredFieldType> for FieldType {
    type Error = &'static str;

    fn try_from(stored: StoredFieldType) -> Result<Self, Self::Error> {
        if stored.binary_elems.is_some_and(|all| all.contains(&true)) {
            return Err("ENUM or SET members given as binary literals are not supported");
        }
        let mut ty = FieldType {
            tp: stored.tp,
            flags: stored.flags,
            flen: i32::try_from(stored.flen).unwrap_or(i32::MAX),
            decimal: stored.decimal,
            collation: match (stored.charset.as_str(), stored.collate.as_str()) {
                ("", "") => Collation::BINARY,
                (charset, collate) if stored.first_weights => {
                    Collation::stored(charset, collate).with_first_weights()
                }
                (charset, collate) => Collation::stored(charset, collate),
            },
            elems: stored.elems.map(Arc::from),
            array: stored.array,
            subtype: stored.subtype,
            srid: stored.srid,
        };
        if ty.collation == Collation::LATIN1_BIN && !stored.byte_order {
            ty.collation = Collation::LEGACY_LATIN1_BIN;
        }
        if ty.is_rounded_float() {
            ty.flags.set(FieldFlags::ROUNDS_FRACTION, stored.rounds_fraction);
            ty.flags.set(FieldFlags::ROUNDS_SCALED, !stored.rounds_fraction);
        }
        Ok(ty)
    }
}

impl From<FieldType> for StoredFieldType {
    fn from(ty: FieldType) -> Self {
        StoredFieldType {
            tp: ty.tp,
            flags: FieldFlags(ty.flags.0 & !FieldFlags::ROUNDING),
            rounds_fraction: ty.is_rounded_float() && !ty.flags.has(FieldFlags::ROUNDS_SCALED),
            flen: match ty.flen {
                i32::MAX => i64::from(u32::MAX),
                flen => i64::from(flen),
            },
            decimal: ty.decimal,
            charset: stored_name(ty.collation.charset().name),
            collate: stored_name(ty.collation.name()),
            elems: ty.elems.map(|elems| elems.to_vec()),
            binary_elems: None,
            array: ty.array,
            first_weights: ty.collation.has_first_weights(),
            byte_order: ty.collation == Collation::LATIN1_BIN,
            subtype: ty.subtype,
            srid: ty.srid,
        }
    }
}

/// Returns TiDB's name for a character set or collation. TiDB writes `utf8` where MySQL writes `utf8mb3`.
fn stored_name(name: &str) -> String {
    match name.strip_prefix("utf8mb3") {
        Some(rest) => format!("utf8{rest}"),
        None => name.into(),
    }
}

impl FieldType {
    pub fn new(tp: TypeCode) -> Self {
        let collation = match tp {
            TypeCode::Varchar
            | TypeCode::VarString
            | TypeCode::String
            | TypeCode::Enum
            | TypeCode::Set
            | TypeCode::TinyBlob
            | TypeCode::MediumBlob
            | TypeCode::LongBlob
            | TypeCode::Blob => Collation::UTF8MB4_BIN,
            _ => Collation::BINARY,
        };
        FieldType {
            tp,
            flags: FieldFlags::default(),
            flen: -1,
            decimal: -1,
            collation,
            elems: None,
            array: false,
            subtype: None,
            srid: None,
        }
    }

    /// Returns the character set, which is `binary` for non-string types.
    pub fn charset(&self) -> &'static Charset {
        self.collation.charset()
    }

    pub fn is_unsigned(&self) -> bool {
        self.flags.has(FieldFlags::UNSIGNED)
    }

    pub fn is_not_null(&self) -> bool {
        self.flags.has(FieldFlags::NOT_NULL)
    }

    /// Returns the 1-based number of the ENUM or SET member with this name.
    pub fn member_number(&self, name: &[u8]) -> Option<u64> {
        // Ignore trailing spaces, because they are stripped from member names when the table is created.
        let name = Collation::UTF8MB4_BIN.trimmed(name);
        let same = |member: &String| self.collation.compare(member.as_bytes(), name).is_eq();
        let at = self.elems.as_deref()?.iter().position(same)?;
        Some(at as u64 + 1)
    }

    /// Returns whether this is a signed integer type, whose values are `Datum::Int`.
    pub fn is_signed_integer(&self) -> bool {
        self.is_integer() && !self.is_unsigned()
    }

    pub fn is_integer(&self) -> bool {
        matches!(
            self.tp,
            TypeCode::Tiny | TypeCode::Short | TypeCode::Int24 | TypeCode::Long | TypeCode::LongLong
        )
    }

    /// Returns whether this is CHAR, VARCHAR, TEXT or a binary counterpart, that is, a type whose values are
    /// `Datum::Bytes`.
    pub fn is_string(&self) -> bool {
        matches!(
            self.tp,
            TypeCode::Varchar
                | TypeCode::VarString
                | TypeCode::String
                | TypeCode::TinyBlob
                | TypeCode::MediumBlob
                | TypeCode::LongBlob
                | TypeCode::Blob
        )
    }

    /// Returns whether this is a BLOB or TEXT type, which includes the geometry and VECTOR subtypes.
    pub fn is_blob(&self) -> bool {
        matches!(
            self.tp,
            TypeCode::TinyBlob | TypeCode::MediumBlob | TypeCode::LongBlob | TypeCode::Blob
        )
    }

    /// Returns whether this is a byte string type: BINARY, VARBINARY or BLOB.
    pub fn is_binary_string(&self) -> bool {
        self.is_string() && self.collation.is_binary()
    }

    pub fn fixed_binary(&self) -> Option<FixedBinaryType> {
        self.collation.fixed_binary()
    }

    /// Returns the minimum and maximum of an integer type. For other types, returns the range of BIGINT.
    pub fn integer_range(&self) -> (i64, u64) {
        let bits = match self.tp {
            TypeCode::Tiny => 8,
            TypeCode::Short => 16,
            TypeCode::Int24 => 24,
            TypeCode::Long => 32,
            _ => 64,
        };
        if self.is_unsigned() {
            (0, u64::MAX >> (64 - bits))
        } else {
            (i64::MIN >> (64 - bits), u64::MAX >> (65 - bits))
        }
    }

    /// Returns whether this type can store every value of `other` unchanged. Nullability is not considered.
    pub fn holds_all_of(&self, other: &FieldType) -> bool {
        if self.is_integer() && other.is_integer() {
            let ((least, greatest), (others_least, others_greatest)) =
                (self.integer_range(), other.integer_range());
            return least <= others_least && greatest >= others_greatest;
        }
        if self.is_string() && other.is_string() {
            return self.charset().holds_all_of(other.charset())
                && self.has_room_of(other)
                && self.fixed_binary() == other.fixed_binary()
                && self.subtype_holds_all_of(other);
        }
        if self.tp != other.tp || (self.is_unsigned() && !other.is_unsigned()) {
            return false;
        }
        match (&self.elems, &other.elems) {
            (Some(own), Some(others)) => own.starts_with(others),
            _ if self.tp == TypeCode::NewDecimal => {
                let ((precision, scale), (others_precision, others_scale)) =
                    (self.decimal_shape(), other.decimal_shape());
                scale == others_scale && precision >= others_precision
            }
            _ => self.flen == other.flen && self.decimal == other.decimal,
        }
    }

    /// Returns whether this string type can store the longest value of the string type `other` unchanged.
    fn has_room_of(&self, other: &FieldType) -> bool {
        // The capacity of TEXT and BLOB types is in bytes, and that of other string types is in characters.
        let bytes = |ty: &FieldType| match ty.tp {
            TypeCode::TinyBlob => 255,
            TypeCode::Blob => 65_535,
            TypeCode::MediumBlob => 16_777_215,
            TypeCode::LongBlob => u64::from(u32::MAX),
            _ => u64::try_from(ty.flen).unwrap_or(1) * u64::from(ty.charset().max_len),
        };
        match (self.is_blob(), other.is_blob()) {
            // A character from a single-byte character set may take several bytes in this one.
            (true, _) if other.charset().max_len == 1 => {
                bytes(self) >= bytes(other) * u64::from(self.charset().max_len)
            }
            // A character can also be longer in one multi-byte character set than in another, as 0xb1 of
            // `sjis` is in UTF-8. The UTF-8 character sets agree with each other.
            (true, true) if self.charset() != other.charset() && !other.charset().is_kept() => {
                bytes(self) >= bytes(other) * u64::from(self.charset().max_len)
            }
            (true, false) if !other.charset().is_kept() => {
                let characters = u64::try_from(other.flen).unwrap_or(1);
                bytes(self) >= characters * u64::from(self.charset().max_len)
            }
            (true, _) => bytes(self) >= bytes(other),
            (false, true) => false,
            // BINARY(n) pads values to its length and CHAR(n) strips trailing spaces. Values therefore stay
            // unchanged only if the source type is also fixed-length and, for BINARY, has the same length.
            (false, false) if self.tp == TypeCode::String => {
                other.tp == self.tp
                    && (self.flen == other.flen || !self.is_binary_string() && self.flen > other.flen)
            }
            (false, false) => self.flen >= other.flen,
        }
    }

    /// Returns the precision and scale of a DECIMAL type.
    pub fn decimal_shape(&self) -> (u8, u8) {
        let precision = if self.flen < 1 {
            10
        } else {
            self.flen.min(255) as u8
        };
        let scale = self.decimal.clamp(0, 255) as u8;
        (precision, scale)
    }

    /// Returns the column length that is reported to clients: the maximum number of characters in a value's
    /// text form. For BLOB and TEXT, it is in bytes.
    pub fn display_len(&self) -> u32 {
        let unsigned = self.is_unsigned();
        let default = match self.tp {
            TypeCode::Tiny => 4 - u32::from(unsigned),
            TypeCode::Short => 6 - u32::from(unsigned),
            TypeCode::Int24 => 9 - u32::from(unsigned),
            TypeCode::Long => 11 - u32::from(unsigned),
            TypeCode::LongLong => 20,
            TypeCode::Float => 12,
            TypeCode::Double => 22,
            TypeCode::Year => 4,
            TypeCode::Bit => 1,
            TypeCode::Date | TypeCode::Duration => 10,
            TypeCode::DateTime | TypeCode::Timestamp => 19,
            TypeCode::NewDecimal => {
                // The stored length counts only digits, so add the decimal point and the sign.
                let (precision, scale) = self.decimal_shape();
                return u32::from(precision) + u32::from(scale > 0) + u32::from(!unsigned);
            }
            TypeCode::TinyBlob => return 255,
            TypeCode::Blob => return 65_535,
            TypeCode::MediumBlob => return 16_777_215,
            TypeCode::LongBlob if self.is_vector() => return self.flen.unsigned_abs(),
            TypeCode::LongBlob | TypeCode::Json => return u32::MAX,
            TypeCode::Null => 0,
            _ => 255,
        };
        u32::try_from(self.flen).unwrap_or(default)
    }

    pub fn is_time(&self) -> bool {
        matches!(self.tp, TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp)
    }
}

impl FixedBinaryType {
    pub fn field_type(self) -> FieldType {
        FieldType {
            flen: match self {
                Self::Uuid => 36,
                Self::Inet4 => 15,
                Self::Inet6 => 39,
            },
            collation: Collation::of_fixed_binary(self),
            ..FieldType::new(TypeCode::String)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_latin1_bin_columns_keep_their_sort_keys() {
        for (mark, expected) in [("", "€".as_bytes()), (r#","IlmeniteByteOrder":true"#, b"\x80")] {
            let text = format!(
                r#"{{"Tp":15,"Flag":0,"Flen":1,"Decimal":0,"Charset":"latin1","Collate":"latin1_bin","Elems":null{mark}}}"#
            );
            let ty: FieldType = serde_json::from_str(&text).unwrap();
            let mut key = Vec::new();
            ty.collation.sort_key("€".as_bytes(), &mut key);
            assert_eq!(key, expected);
            assert_eq!(serde_json::to_string(&ty).unwrap(), text);
        }
    }

    #[test]
    fn field_types_round_trip_through_tidb_json() {
        let text = r#"{"Tp":15,"Flag":1,"Flen":20,"Decimal":0,"Charset":"utf8mb4","Collate":"utf8mb4_general_ci","Elems":null}"#;
        let ty: FieldType = serde_json::from_str(text).unwrap();
        assert_eq!(ty.collation, Collation::UTF8MB4_GENERAL_CI);
        assert_eq!(serde_json::to_string(&ty).unwrap(), text);
        let text = r#"{"Tp":15,"Flag":1,"Flen":20,"Decimal":0,"Charset":"utf8mb4","Collate":"utf8mb4_general_ci","Elems":null,"IlmeniteFirstWeights":true}"#;
        let old: FieldType = serde_json::from_str(text).unwrap();
        assert_eq!(old.collation, Collation::UTF8MB4_GENERAL_CI.with_first_weights());
        assert_ne!(old.collation, ty.collation);
        assert_eq!(serde_json::to_string(&old).unwrap(), text);
        // An unsupported collation and ENUM members also round-trip.
        let text = r#"{"Tp":247,"Flag":0,"Flen":1,"Decimal":0,"Charset":"gb18030","Collate":"gb18030_chinese_ci","Elems":["a","b"]}"#;
        let ty: FieldType = serde_json::from_str(text).unwrap();
        assert!(!ty.collation.is_known());
        assert_eq!(serde_json::to_string(&ty).unwrap(), text);
        let text = r#"{"Tp":8,"Flag":32,"Flen":20,"Decimal":0,"Charset":"binary","Collate":"binary","Elems":null,"Array":true}"#;
        let ty: FieldType = serde_json::from_str(text).unwrap();
        assert!(ty.array && ty.is_unsigned());
        assert_eq!(serde_json::to_string(&ty).unwrap(), text);
        let text = r#"{"Tp":15,"Flag":0,"Flen":1,"Decimal":0,"Charset":"utf8","Collate":"utf8_general_ci","Elems":null}"#;
        let ty: FieldType = serde_json::from_str(text).unwrap();
        assert_eq!(ty.collation.name(), "utf8mb3_general_ci");
        assert_eq!(serde_json::to_string(&ty).unwrap(), text);
        let bare: FieldType = serde_json::from_str(r#"{"Tp":8,"Flen":20,"Decimal":0}"#).unwrap();
        assert_eq!(bare.collation, Collation::BINARY);
    }
}
