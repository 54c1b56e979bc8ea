//! Reads and writes well-known text (WKT) in MySQL's dialect.

use std::fmt::Display;

use geo::{Coord, LineString, Point, Polygon};
use ilmenite_error::Result;
use ilmenite_types::{GeometryType, format_double_within};

use crate::geometry::{
    Geometry, MAX_DEPTH, Shape, collect, kind_of, line_string, member_type, polygon, rings,
};
use crate::srs::AxisOrder;

/// The width in which MySQL formats a coordinate. It decides between fixed and scientific notation.
const COORDINATE_CHARS: usize = 25;

impl Geometry {
    pub fn from_wkt(text: &[u8], srid: u32, order: AxisOrder, function: &dyn Display) -> Result<Geometry> {
        let mut reader = Reader { rest: text };
        let shape = reader.shape(0).filter(|_| reader.rest.trim_ascii().is_empty());
        Geometry::import(shape, srid, order, function)
    }

    pub fn into_wkt(self, order: AxisOrder, function: &dyn Display) -> Result<String> {
        let mut out = String::new();
        write(&self.export(order, function)?, &mut out);
        Ok(out)
    }
}

/// Returns the keyword of a type, in lower case.
fn keyword(kind: GeometryType) -> &'static str {
    match kind {
        GeometryType::GeomCollection => "geometrycollection",
        _ => kind.name(),
    }
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Consumes `symbol` if it is the next token.
    fn symbol(&mut self, symbol: u8) -> Option<()> {
        self.rest = self.rest.trim_ascii_start().strip_prefix(&[symbol])?;
        Some(())
    }

    fn word(&mut self) -> &'a [u8] {
        let text = self.rest.trim_ascii_start();
        let (word, rest) = text.split_at(text.iter().take_while(|byte| byte.is_ascii_alphabetic()).count());
        self.rest = rest;
        word
    }

    fn number(&mut self) -> Option<f64> {
        let text = self.rest.trim_ascii_start();
        // A sign ends the number unless it starts the number or its exponent, so `1-2` is two numbers.
        let is_part = |at: &usize| match text[*at] {
            b'+' | b'-' => *at == 0 || text[*at - 1].eq_ignore_ascii_case(&b'e'),
            byte => byte.is_ascii_digit() || matches!(byte, b'.' | b'e' | b'E'),
        };
        let (digits, rest) = text.split_at((0..text.len()).take_while(is_part).count());
        self.rest = rest;
        let number: f64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
        number.is_finite().then_some(number)
    }

    fn coord(&mut self) -> Option<Coord> {
        Some(Coord {
            x: self.number()?,
            y: self.number()?,
        })
    }

    /// Reads `(item, item, …)`.
    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        self.symbol(b'(')?;
        let mut items = vec![item(self)?];
        while self.symbol(b',').is_some() {
            items.push(item(self)?);
        }
        self.symbol(b')')?;
        Some(items)
    }

    fn line(&mut self) -> Option<LineString> {
        line_string(self.list(Self::coord)?)
    }

    /// Returns whether the next two tokens are `(` and `second`, without consuming them.
    fn opens_with(&self, second: u8) -> bool {
        let mut ahead = Reader { rest: self.rest };
        ahead.symbol(b'(').is_some() && ahead.symbol(second).is_some()
    }

    fn shape(&mut self, depth: usize) -> Option<Shape> {
        let word = self.word();
        let mut kinds = GeometryType::ALL.into_iter().skip(1);
        let kind = kinds.find(|kind| word.eq_ignore_ascii_case(keyword(*kind).as_bytes()))?;
        self.body(kind, depth)
    }

    /// Reads the text that follows the keyword of `kind`.
    fn body(&mut self, kind: GeometryType, depth: usize) -> Option<Shape> {
        if depth > MAX_DEPTH {
            return None;
        }
        let members = match kind {
            GeometryType::Point => {
                self.symbol(b'(')?;
                let coord = self.coord()?;
                return self.symbol(b')').map(|()| Shape::Point(Point(coord)));
            }
            GeometryType::LineString => return self.line().map(Shape::LineString),
            GeometryType::Polygon => return polygon(self.list(Self::line)?).map(Shape::Polygon),
            // Either all points of a MULTIPOINT have their own parentheses, or none has.
            GeometryType::MultiPoint if depth < MAX_DEPTH && !self.opens_with(b'(') => {
                self.list(|reader| Some(Shape::Point(Point(reader.coord()?))))?
            }
            GeometryType::GeomCollection if self.opens_with(b')') => {
                self.symbol(b'(')?;
                self.symbol(b')')?;
                Vec::new()
            }
            GeometryType::GeomCollection => match self.word() {
                [] => self.list(|reader| reader.shape(depth + 1))?,
                word => word.eq_ignore_ascii_case(b"empty").then(Vec::new)?,
            },
            _ => self.list(|reader| reader.body(member_type(kind), depth + 1))?,
        };
        collect(kind, members)
    }
}

fn write(shape: &Shape, out: &mut String) {
    out.extend(
        keyword(kind_of(shape))
            .chars()
            .map(|letter| letter.to_ascii_uppercase()),
    );
    match shape {
        Shape::Point(point) => write_point(point, out),
        Shape::LineString(line) => write_line(line, out),
        Shape::Polygon(polygon) => write_polygon(polygon, out),
        Shape::MultiPoint(all) => write_list(&all.0, write_point, out),
        Shape::MultiLineString(all) => write_list(&all.0, write_line, out),
        Shape::MultiPolygon(all) => write_list(&all.0, write_polygon, out),
        Shape::GeometryCollection(all) if !all.0.is_empty() => write_list(&all.0, write, out),
        _ => out.push_str(" EMPTY"),
    }
}

fn write_list<'a, T>(items: impl IntoIterator<Item = &'a T>, item: fn(&'a T, &mut String), out: &mut String) {
    for (at, next) in items.into_iter().enumerate() {
        out.push(if at == 0 { '(' } else { ',' });
        item(next, out);
    }
    out.push(')');
}

fn write_coord(coord: &Coord, out: &mut String) {
    out.push_str(&format_double_within(coord.x, COORDINATE_CHARS).0);
    out.push(' ');
    out.push_str(&format_double_within(coord.y, COORDINATE_CHARS).0);
}

fn write_point(point: &Point, out: &mut String) {
    write_list([&point.0], write_coord, out);
}

fn write_line(line: &LineString, out: &mut String) {
    write_list(&line.0, write_coord, out);
}

fn write_polygon(polygon: &Polygon, out: &mut String) {
    write_list(rings(polygon), write_line, out);
}
