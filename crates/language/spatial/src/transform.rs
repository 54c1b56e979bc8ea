//! Changes the coordinates of a geometry, or their reference system.

use std::f64::consts::{FRAC_PI_2, FRAC_PI_4};
use std::fmt::Display;

use geo::Coord;
use ilmenite_error::{Error, Result};

use crate::geodesic::SEMI_MAJOR_AXIS;
use crate::geometry::{Geometry, for_each_coord};
use crate::srs::{RADIANS_PER_DEGREE, WGS84, is_known_srid};

const WEB_MERCATOR: u32 = 3857;

fn project(place: Coord) -> Coord {
    let Coord { x, y } = place * RADIANS_PER_DEGREE;
    Coord {
        x,
        y: (FRAC_PI_4 + y / 2.0).tan().ln(),
    } * SEMI_MAJOR_AXIS
}

fn unproject(metres: Coord) -> Coord {
    let Coord { x, y } = metres / SEMI_MAJOR_AXIS;
    let place = Coord {
        x,
        y: FRAC_PI_2 - 2.0 * (-y).exp().atan(),
    } / RADIANS_PER_DEGREE;
    match place.x.abs() > 180.0 + 1e-9 {
        true => Coord {
            x: (place.x + 180.0).rem_euclid(360.0) - 180.0,
            ..place
        },
        false => Coord {
            x: place.x.clamp(-180.0, 180.0),
            y: place.y.clamp(-90.0, 90.0),
        },
    }
}

impl Geometry {
    pub fn swapped(mut self) -> Geometry {
        for_each_coord(&mut self.shape, &mut |coord| {
            (coord.x, coord.y) = (coord.y, coord.x)
        });
        self
    }

    /// Converts between WGS 84 and Web Mercator. Returns `None` for a pole, which has no projection.
    pub fn transform(mut self, srid: u32, function: &dyn Display) -> Result<Option<Geometry>> {
        let convert = match (self.srid, srid) {
            (from, to) if from == to => return Ok(Some(self)),
            (from, to) if !is_known_srid(from) || !is_known_srid(to) => {
                return Err(Error::srs_not_found(if is_known_srid(from) { to } else { from }));
            }
            (WGS84, WEB_MERCATOR) => project,
            (WEB_MERCATOR, WGS84) => unproject,
            (WGS84 | WEB_MERCATOR, to) => return Err(Error::transform_target_not_supported(to)),
            (from, _) => return Err(Error::transform_source_not_supported(from)),
        };
        self.check(function)?;
        let mut has_pole = false;
        for_each_coord(&mut self.shape, &mut |coord| {
            has_pole |= srid == WEB_MERCATOR && coord.y.abs() == 90.0;
            *coord = convert(*coord);
        });
        Ok((!has_pole).then_some(Geometry { srid, ..self }))
    }
}
