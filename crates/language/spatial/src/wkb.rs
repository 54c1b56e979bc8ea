//! Reads and writes well-known binary (WKB). A stored geometry is a 4-byte SRID followed by little-endian WKB.

use std::fmt::Display;

use geo::{Coord, LineString, Point, Polygon};
use ilmenite_error::{Error, Result};
use ilmenite_types::GeometryType;

use crate::geometry::{
    Geometry, MAX_DEPTH, Shape, collect, kind_of, line_string, member_type, polygon, rings,
};
use crate::srs::AxisOrder;

const POINT_BYTES: usize = 16;

/// Checks the structure of a stored geometry without decoding it, and returns its SRID and type.
///
/// This is the check that MySQL applies when it stores a value. It accepts any SRID and any coordinates, and
/// rings that are not closed, so every value of a MySQL table passes it.
pub fn inspect(stored: &[u8]) -> Option<(u32, GeometryType)> {
    let (srid, wkb) = stored.split_first_chunk()?;
    let mut reader = Reader::new(wkb);
    let kind = reader.skip_shape(0)?;
    reader
        .rest
        .is_empty()
        .then_some((u32::from_le_bytes(*srid), kind))
}

/// Decodes WKB in either byte order. Returns `None` if it is malformed.
fn read(wkb: &[u8]) -> Option<Shape> {
    let mut reader = Reader::new(wkb);
    let shape = reader.shape(0)?;
    reader.rest.is_empty().then_some(shape)
}

struct Reader<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
}

impl<'a> Reader<'a> {
    fn new(rest: &'a [u8]) -> Self {
        Reader {
            rest,
            is_big_endian: false,
        }
    }

    /// Reads the bytes of a number, and returns them in little-endian order.
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.rest.split_first_chunk::<N>()?;
        self.rest = rest;
        let mut bytes = *bytes;
        if self.is_big_endian {
            bytes.reverse();
        }
        Some(bytes)
    }

    fn count(&mut self) -> Option<usize> {
        Some(u32::from_le_bytes(self.take()?) as usize)
    }

    fn header(&mut self, depth: usize) -> Option<GeometryType> {
        self.is_big_endian = match self.take::<1>()? {
            [0] => true,
            [1] => false,
            _ => return None,
        };
        let kind = *GeometryType::ALL.get(self.count()?)?;
        (kind != GeometryType::Geometry && depth <= MAX_DEPTH).then_some(kind)
    }

    fn skip_points(&mut self, min_count: usize) -> Option<()> {
        let count = self.count().filter(|count| *count >= min_count)?;
        self.rest = self.rest.get(count.checked_mul(POINT_BYTES)?..)?;
        Some(())
    }

    fn skip_shape(&mut self, depth: usize) -> Option<GeometryType> {
        let kind = self.header(depth).filter(|_| !self.is_big_endian)?;
        match kind {
            GeometryType::Point => self.rest = self.rest.get(POINT_BYTES..)?,
            GeometryType::LineString => self.skip_points(2)?,
            GeometryType::Polygon => {
                for _ in 0..self.count().filter(|count| *count > 0)? {
                    self.skip_points(4)?;
                }
            }
            _ => {
                let may_be_empty = kind == GeometryType::GeomCollection;
                for _ in 0..self.count().filter(|members| *members > 0 || may_be_empty)? {
                    if !member_type(kind).accepts(self.skip_shape(depth + 1)?) {
                        return None;
                    }
                }
            }
        }
        Some(kind)
    }

    fn coord(&mut self) -> Option<Coord> {
        let x = f64::from_le_bytes(self.take()?);
        let y = f64::from_le_bytes(self.take()?);
        (x.is_finite() && y.is_finite()).then_some(Coord { x, y })
    }

    /// Reads a count and that many items. The count is untrusted, so no memory is reserved in advance.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        for _ in 0..self.count()? {
            items.push(item(self)?);
        }
        Some(items)
    }

    fn line(&mut self) -> Option<LineString> {
        line_string(self.list(Self::coord)?)
    }

    fn shape(&mut self, depth: usize) -> Option<Shape> {
        match self.header(depth)? {
            GeometryType::Point => Some(Shape::Point(Point(self.coord()?))),
            GeometryType::LineString => self.line().map(Shape::LineString),
            GeometryType::Polygon => polygon(self.list(Self::line)?).map(Shape::Polygon),
            kind => collect(kind, self.list(|reader| reader.shape(depth + 1))?),
        }
    }
}

/// Appends a shape as little-endian WKB.
fn write(shape: &Shape, out: &mut Vec<u8>) {
    write_header(kind_of(shape), out);
    match shape {
        Shape::Point(point) => write_point(point, out),
        Shape::LineString(line) => write_line(line, out),
        Shape::Polygon(polygon) => write_polygon(polygon, out),
        Shape::MultiPoint(all) => write_members(GeometryType::Point, &all.0, write_point, out),
        Shape::MultiLineString(all) => write_members(GeometryType::LineString, &all.0, write_line, out),
        Shape::MultiPolygon(all) => write_members(GeometryType::Polygon, &all.0, write_polygon, out),
        Shape::GeometryCollection(all) => {
            write_count(all.0.len(), out);
            for member in &all.0 {
                write(member, out);
            }
        }
        Shape::Line(_) | Shape::Rect(_) | Shape::Triangle(_) => write_count(0, out),
    }
}

fn write_count(count: usize, out: &mut Vec<u8>) {
    out.extend_from_slice(&(count as u32).to_le_bytes());
}

fn write_header(kind: GeometryType, out: &mut Vec<u8>) {
    out.push(1);
    write_count(kind as usize, out);
}

fn write_point(point: &Point, out: &mut Vec<u8>) {
    out.extend_from_slice(&point.x().to_le_bytes());
    out.extend_from_slice(&point.y().to_le_bytes());
}

fn write_line(line: &LineString, out: &mut Vec<u8>) {
    write_count(line.0.len(), out);
    for point in line.points() {
        write_point(&point, out);
    }
}

fn write_polygon(polygon: &Polygon, out: &mut Vec<u8>) {
    write_count(1 + polygon.interiors().len(), out);
    for ring in rings(polygon) {
        write_line(ring, out);
    }
}

fn write_members<T>(kind: GeometryType, members: &[T], body: fn(&T, &mut Vec<u8>), out: &mut Vec<u8>) {
    write_count(members.len(), out);
    for member in members {
        write_header(kind, out);
        body(member, out);
    }
}

impl Geometry {
    /// Decodes a stored geometry. Fails with 3037 if it is malformed. The SRID and the range of the
    /// coordinates are not checked.
    pub fn decode(stored: &[u8], function: &dyn Display) -> Result<Geometry> {
        let decoded = inspect(stored).and_then(|(srid, _)| {
            Some(Geometry {
                srid,
                shape: read(&stored[4..])?,
            })
        });
        decoded.ok_or_else(|| Error::invalid_gis_data(function))
    }

    /// Returns the stored form.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(9 + POINT_BYTES);
        out.extend_from_slice(&self.srid.to_le_bytes());
        write(&self.shape, &mut out);
        out
    }

    pub fn from_wkb(wkb: &[u8], srid: u32, order: AxisOrder, function: &dyn Display) -> Result<Geometry> {
        Geometry::import(read(wkb), srid, order, function)
    }

    pub fn into_wkb(self, order: AxisOrder, function: &dyn Display) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        write(&self.export(order, function)?, &mut out);
        Ok(out)
    }
}
