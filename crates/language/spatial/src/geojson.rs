//! Reads and writes GeoJSON. Its positions always have the longitude first, like stored geometries.

use std::collections::BTreeMap;
use std::fmt::Display;

use geo::{BoundingRect, Coord, CoordsIter, LineString, Point, Polygon};
use ilmenite_error::{Error, Result};
use ilmenite_types::{GeometryType, Json, JsonKind, JsonRef, JsonTree};

use crate::geometry::{Geometry, Shape, collect, kind_of, member_type, rings};
use crate::srs::{AxisOrder, WGS84};

/// The GeoJSON names of the geometry types, indexed by their numbers.
const TYPE_NAMES: [&str; 8] = [
    "",
    "Point",
    "LineString",
    "Polygon",
    "MultiPoint",
    "MultiLineString",
    "MultiPolygon",
    "GeometryCollection",
];
/// The size of one position in a JSON tree and in its encoding.
const POSITION_BYTES: u64 = 160;
const SHORT_CRS: &str = "EPSG:";
const LONG_CRS: &str = "urn:ogc:def:crs:EPSG::";

/// The options of `ST_GeomFromGeoJSON`.
#[derive(Debug, Clone, Copy, Default)]
pub struct GeoJsonInput {
    /// Whether coordinates beyond the second are discarded. Otherwise they are an error.
    pub strips_dimensions: bool,
    /// The SRID, which overrides the document's `crs` member and the default, 4326.
    pub srid: Option<u32>,
}

/// The options of `ST_AsGeoJSON`.
#[derive(Debug, Clone, Copy, Default)]
pub struct GeoJsonOutput {
    /// The number of fractional digits that coordinates are rounded to.
    pub max_digits: Option<i32>,
    /// MySQL's flags: 1 adds bounding boxes, 2 adds a short CRS name, and 4 adds a long one instead.
    pub flags: u8,
}

impl Geometry {
    /// Converts a GeoJSON geometry, feature or feature collection. Returns `None` if the document or the
    /// feature's geometry is null.
    pub fn from_geojson(
        document: &Json,
        options: GeoJsonInput,
        function: &dyn Display,
    ) -> Result<Option<Geometry>> {
        let mut reader = Reader {
            options,
            function,
            crs: None,
        };
        if matches!(document.root().kind(), JsonKind::Null) {
            return Ok(None);
        }
        let Some(shape) = reader.object(document.root())? else {
            return Ok(None);
        };
        let srid = options.srid.or(reader.crs).unwrap_or(WGS84);
        Geometry::import(Some(shape), srid, AxisOrder::LongLat, function).map(Some)
    }

    /// Returns the approximate memory that `to_geojson` needs.
    pub fn geojson_memory_bytes(&self) -> u64 {
        self.shape.coords_count() as u64 * POSITION_BYTES
    }

    pub fn to_geojson(&self, options: GeoJsonOutput) -> Result<Json> {
        let mut root = options.object(&self.shape);
        if options.flags & 6 != 0 && self.srid != 0 {
            let prefix = if options.flags & 4 != 0 {
                LONG_CRS
            } else {
                SHORT_CRS
            };
            let name = [(
                "name".to_owned(),
                JsonTree::String(format!("{prefix}{}", self.srid)),
            )];
            let crs = [
                ("type".to_owned(), JsonTree::String("name".to_owned())),
                ("properties".to_owned(), JsonTree::Object(name.into())),
            ];
            root.insert("crs".to_owned(), JsonTree::Object(crs.into()));
        }
        Ok(Json::from_tree(&JsonTree::Object(root))?)
    }
}

impl GeoJsonOutput {
    fn number(self, value: f64) -> JsonTree {
        let unit = self.max_digits.map(|digits| 10f64.powi(digits));
        JsonTree::Double(match unit {
            Some(unit) if (value * unit).is_finite() => (value * unit).round_ties_even() / unit,
            _ => value,
        })
    }

    fn position(self, coord: Coord) -> JsonTree {
        JsonTree::Array(vec![self.number(coord.x), self.number(coord.y)])
    }

    fn line(self, line: &LineString) -> JsonTree {
        array(&line.0, |coord| self.position(*coord))
    }

    fn polygon(self, polygon: &Polygon) -> JsonTree {
        array(rings(polygon), |ring| self.line(ring))
    }

    fn object(self, shape: &Shape) -> BTreeMap<String, JsonTree> {
        let content = match shape {
            Shape::Point(point) => self.position(point.0),
            Shape::LineString(line) => self.line(line),
            Shape::Polygon(polygon) => self.polygon(polygon),
            Shape::MultiPoint(all) => array(&all.0, |point| self.position(point.0)),
            Shape::MultiLineString(all) => array(&all.0, |line| self.line(line)),
            Shape::MultiPolygon(all) => array(&all.0, |polygon| self.polygon(polygon)),
            Shape::GeometryCollection(all) => array(&all.0, |member| JsonTree::Object(self.object(member))),
            Shape::Line(_) | Shape::Rect(_) | Shape::Triangle(_) => JsonTree::Array(Vec::new()),
        };
        let kind = kind_of(shape);
        let mut object = BTreeMap::from([
            (
                "type".to_owned(),
                JsonTree::String(TYPE_NAMES[kind as usize].to_owned()),
            ),
            (content_member(kind).to_owned(), content),
        ]);
        if self.flags & 1 != 0
            && let Some(bounds) = shape.bounding_rect()
        {
            let corners = [bounds.min().x, bounds.min().y, bounds.max().x, bounds.max().y];
            object.insert("bbox".to_owned(), array(corners, |value| self.number(value)));
        }
        object
    }
}

fn array<T>(items: impl IntoIterator<Item = T>, convert: impl Fn(T) -> JsonTree) -> JsonTree {
    JsonTree::Array(items.into_iter().map(convert).collect())
}

fn content_member(kind: GeometryType) -> &'static str {
    match kind {
        GeometryType::GeomCollection => "geometries",
        _ => "coordinates",
    }
}

/// Looks up a member. As in MySQL, member names are not case-sensitive.
fn find<'a>(object: JsonRef<'a>, name: &str) -> Option<JsonRef<'a>> {
    let mut members = object.members().into_iter();
    members
        .find(|(key, _)| key.eq_ignore_ascii_case(name))
        .map(|(_, value)| value)
}

/// A recursive GeoJSON reader. The recursion is bounded by the maximum depth of a JSON document.
struct Reader<'a> {
    options: GeoJsonInput,
    function: &'a dyn Display,
    /// The SRID that the `crs` members read so far specify.
    crs: Option<u32>,
}

impl Reader<'_> {
    fn invalid(&self) -> Error {
        Error::invalid_geojson(self.function)
    }

    /// Returns a required member, which must have the type `expected`. An object may also be null.
    fn member<'j>(&self, object: JsonRef<'j>, name: &str, expected: &str) -> Result<JsonRef<'j>> {
        let member = find(object, name).ok_or_else(|| Error::geojson_missing_member(self.function, name))?;
        match (member.kind(), expected) {
            (JsonKind::String(_), "string")
            | (JsonKind::Array, "array")
            | (JsonKind::Object | JsonKind::Null, "object") => Ok(member),
            _ => Err(Error::geojson_wrong_type(self.function, name, expected)),
        }
    }

    fn text<'j>(&self, object: JsonRef<'j>, name: &str) -> Result<&'j str> {
        match self.member(object, name, "string")?.kind() {
            JsonKind::String(text) => Ok(text),
            _ => Err(self.invalid()),
        }
    }

    fn read_crs(&mut self, object: JsonRef<'_>) -> Result<()> {
        if find(object, "crs").is_none_or(|crs| matches!(crs.kind(), JsonKind::Null)) {
            return Ok(());
        }
        let crs = self.member(object, "crs", "object")?;
        if !self.text(crs, "type")?.eq_ignore_ascii_case("name") {
            return Err(self.invalid());
        }
        let name = self.text(self.member(crs, "properties", "object")?, "name")?;
        let srid = match name.strip_prefix(SHORT_CRS).or(name.strip_prefix(LONG_CRS)) {
            Some(code) => code.parse().ok().filter(|srid: &u32| *srid > 0),
            None => (name == "urn:ogc:def:crs:OGC:1.3:CRS84").then_some(WGS84),
        };
        if srid.is_none() || self.crs.is_some_and(|earlier| Some(earlier) != srid) {
            return Err(self.invalid());
        }
        self.crs = srid;
        Ok(())
    }

    fn object(&mut self, object: JsonRef<'_>) -> Result<Option<Shape>> {
        if !matches!(object.kind(), JsonKind::Object) {
            return Err(self.invalid());
        }
        if self.options.srid.is_none() {
            self.read_crs(object)?;
        }
        let (kind, content) = match self.text(object, "type")? {
            "Feature" => {
                let geometry = self.member(object, "geometry", "object")?;
                self.member(object, "properties", "object")?;
                return match geometry.kind() {
                    JsonKind::Null => Ok(None),
                    _ => self.object(geometry),
                };
            }
            "FeatureCollection" => (GeometryType::GeomCollection, "features"),
            name => {
                let mut kinds = GeometryType::ALL.into_iter().skip(1);
                let kind = kinds.find(|kind| TYPE_NAMES[*kind as usize] == name);
                let kind = kind.ok_or_else(|| self.invalid())?;
                (kind, content_member(kind))
            }
        };
        let content = self.member(object, content, "array")?;
        if kind != GeometryType::GeomCollection {
            return self.coordinates(kind, content).map(Some);
        }
        let mut members = Vec::new();
        for member in content.elements() {
            members.extend(self.object(member)?);
        }
        Ok(collect(kind, members))
    }

    fn coordinates(&self, kind: GeometryType, content: JsonRef<'_>) -> Result<Shape> {
        if !matches!(content.kind(), JsonKind::Array) {
            return Err(self.invalid());
        }
        if kind != GeometryType::Point {
            let members = content
                .elements()
                .map(|member| self.coordinates(member_type(kind), member));
            return collect(kind, members.collect::<Result<_>>()?).ok_or_else(|| self.invalid());
        }
        let (Some(x), Some(y)) = (content.element(0), content.element(1)) else {
            return Err(self.invalid());
        };
        if content.len() > 2 && !self.options.strips_dimensions {
            return Err(Error::geojson_dimensions(self.function, content.len()));
        }
        Ok(Shape::Point(Point::new(self.number(x)?, self.number(y)?)))
    }

    fn number(&self, value: JsonRef<'_>) -> Result<f64> {
        match value.kind() {
            JsonKind::Int(number) => Ok(number as f64),
            JsonKind::UInt(number) => Ok(number as f64),
            JsonKind::Double(number) => Ok(number),
            JsonKind::Decimal(number) => Ok(number.to_f64()),
            _ => Err(Error::geojson_wrong_type(
                self.function,
                "array coordinate",
                "number",
            )),
        }
    }
}
