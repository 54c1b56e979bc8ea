//! Defines the geometry and VECTOR types.
//!
//! Both are subtypes of LONGBLOB, as they are inside MySQL: their type code is `LongBlob`, their collation is
//! `binary`, and their values are `Datum::Bytes` in MySQL's format. Storage, the coprocessor and statistics
//! therefore need not know them, and TiKV only ever sees a BLOB.

use serde::{Deserialize, Serialize};

use crate::{Collation, FieldFlags, FieldType, TypeCode};

/// The kind of value that a LONGBLOB type is restricted to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BlobSubtype {
    /// A 4-byte little-endian SRID, followed by little-endian WKB.
    Geometry(GeometryType),
    /// Little-endian 32-bit floats. `FieldType::flen` is the maximum length in bytes.
    Vector,
}

/// A geometry type. The numbers are those of WKB and of the binary log's table map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GeometryType {
    /// The column type that accepts every geometry. No value has this type.
    Geometry = 0,
    Point = 1,
    LineString = 2,
    Polygon = 3,
    MultiPoint = 4,
    MultiLineString = 5,
    MultiPolygon = 6,
    GeomCollection = 7,
}

impl GeometryType {
    /// All types, indexed by their numbers.
    pub const ALL: [GeometryType; 8] = [
        GeometryType::Geometry,
        GeometryType::Point,
        GeometryType::LineString,
        GeometryType::Polygon,
        GeometryType::MultiPoint,
        GeometryType::MultiLineString,
        GeometryType::MultiPolygon,
        GeometryType::GeomCollection,
    ];

    /// Returns the name that SHOW CREATE TABLE uses.
    pub fn name(self) -> &'static str {
        match self {
            GeometryType::Geometry => "geometry",
            GeometryType::Point => "point",
            GeometryType::LineString => "linestring",
            GeometryType::Polygon => "polygon",
            GeometryType::MultiPoint => "multipoint",
            GeometryType::MultiLineString => "multilinestring",
            GeometryType::MultiPolygon => "multipolygon",
            GeometryType::GeomCollection => "geomcollection",
        }
    }

    /// Returns whether a column of this type accepts every geometry of type `other`.
    pub fn accepts(self, other: GeometryType) -> bool {
        use GeometryType::*;
        match self {
            Geometry => true,
            GeomCollection => matches!(
                other,
                MultiPoint | MultiLineString | MultiPolygon | GeomCollection
            ),
            _ => self == other,
        }
    }
}

impl FieldType {
    /// The dimension of a VECTOR column that does not specify one.
    pub const DEFAULT_VECTOR_DIMENSION: u32 = 2048;
    pub const MAX_VECTOR_DIMENSION: u32 = 16_383;

    /// Creates a geometry type. If `srid` is given, every value must have that SRID.
    pub fn geometry(kind: GeometryType, srid: Option<u32>) -> FieldType {
        FieldType {
            srid,
            ..FieldType::blob_of(BlobSubtype::Geometry(kind), i32::MAX)
        }
    }

    /// Creates the type `VECTOR(dimension)`, which also accepts shorter vectors.
    pub fn vector(dimension: u32) -> FieldType {
        let bytes = dimension.min(FieldType::MAX_VECTOR_DIMENSION) * 4;
        FieldType::blob_of(BlobSubtype::Vector, bytes as i32)
    }

    fn blob_of(subtype: BlobSubtype, flen: i32) -> FieldType {
        FieldType {
            flags: FieldFlags(FieldFlags::BINARY),
            flen,
            decimal: 0,
            collation: Collation::BINARY,
            subtype: Some(subtype),
            ..FieldType::new(TypeCode::LongBlob)
        }
    }

    pub fn geometry_type(&self) -> Option<GeometryType> {
        match self.subtype {
            Some(BlobSubtype::Geometry(kind)) => Some(kind),
            _ => None,
        }
    }

    pub fn is_geometry(&self) -> bool {
        self.geometry_type().is_some()
    }

    pub fn is_vector(&self) -> bool {
        self.subtype == Some(BlobSubtype::Vector)
    }

    /// Returns whether the type has a zero value that can replace NULL or a missing value. The empty string is
    /// neither a geometry nor a vector.
    pub fn has_implicit_default(&self) -> bool {
        self.subtype.is_none()
    }

    /// Returns the maximum dimension of a VECTOR type, and `None` for other types.
    pub fn vector_dimension(&self) -> Option<u32> {
        self.is_vector().then(|| self.flen.unsigned_abs() / 4)
    }

    /// Returns whether every value of `other` meets the restrictions of this type's subtype, if it has one.
    pub(crate) fn subtype_holds_all_of(&self, other: &FieldType) -> bool {
        match (self.subtype, other.subtype) {
            (None, _) => true,
            (Some(BlobSubtype::Geometry(own)), Some(BlobSubtype::Geometry(others))) => {
                own.accepts(others) && (self.srid.is_none() || self.srid == other.srid)
            }
            (Some(BlobSubtype::Vector), Some(BlobSubtype::Vector)) => self.flen >= other.flen,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subtypes_are_stored_as_extensions_of_longblob() {
        let point = FieldType::geometry(GeometryType::Point, Some(4326));
        let text = r#"{"Tp":251,"Flag":128,"Flen":4294967295,"Decimal":0,"Charset":"binary","Collate":"binary","Elems":null,"IlmeniteSubtype":{"geometry":"point"},"IlmeniteSrid":4326}"#;
        assert_eq!(serde_json::to_string(&point).unwrap(), text);
        assert_eq!(serde_json::from_str::<FieldType>(text).unwrap(), point);
        let text = r#"{"Tp":251,"Flag":128,"Flen":12,"Decimal":0,"Charset":"binary","Collate":"binary","Elems":null,"IlmeniteSubtype":"vector"}"#;
        assert_eq!(serde_json::to_string(&FieldType::vector(3)).unwrap(), text);
        assert_eq!(
            serde_json::from_str::<FieldType>(text).unwrap(),
            FieldType::vector(3)
        );
    }

    #[test]
    fn a_narrower_subtype_does_not_hold_a_wider_one() {
        let blob = FieldType {
            subtype: None,
            ..FieldType::geometry(GeometryType::Geometry, None)
        };
        let widening = [
            FieldType::geometry(GeometryType::MultiPoint, Some(0)),
            FieldType::geometry(GeometryType::MultiPoint, None),
            FieldType::geometry(GeometryType::GeomCollection, None),
            FieldType::geometry(GeometryType::Geometry, None),
            blob.clone(),
        ];
        for types in [&widening[..], &[FieldType::vector(2), FieldType::vector(3), blob]] {
            for pair in types.windows(2) {
                assert!(pair[1].holds_all_of(&pair[0]), "{pair:?}");
                assert!(!pair[0].holds_all_of(&pair[1]), "{pair:?}");
            }
        }
    }
}
