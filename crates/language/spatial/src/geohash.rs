//! Converts between geohashes and places, which are a longitude and a latitude.

use std::fmt::Display;

use ilmenite_error::{Error, Result};

use crate::geometry::{Geometry, Shape};
use crate::srs::WGS84;

const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
const BITS_PER_DIGIT: usize = 5;
const MAX_LENGTH: i64 = 100;
const WORLD: [[f64; 2]; 2] = [[-180.0, 180.0], [-90.0, 90.0]];

fn middle([low, high]: [f64; 2]) -> f64 {
    (low + high) / 2.0
}

pub fn place_of(point: &Geometry, function: &dyn Display) -> Result<[f64; 2]> {
    match (&point.shape, point.srid) {
        (Shape::Point(point), 0 | WGS84) => Ok([point.x(), point.y()]),
        (Shape::Point(_), _) => Err(Error::only_for_srid_0_and_4326(function)),
        _ => Err(Error::incorrect_type_for_argument("point", function)),
    }
}

/// Returns a hash of `length` digits, or of fewer if the centre of their cell is the place.
pub fn encode(place: [f64; 2], length: i64, function: &dyn Display) -> Result<String> {
    for (is_valid, name) in [
        (place[0].abs() <= 180.0, "longitude"),
        (place[1].abs() <= 90.0, "latitude"),
        ((1..=MAX_LENGTH).contains(&length), "max geohash length"),
    ] {
        if !is_valid {
            return Err(Error::value_out_of_range(name, function));
        }
    }
    let (mut cell, mut hash) = (WORLD, String::new());
    while hash.len() < length as usize && (hash.is_empty() || cell.map(middle) != place) {
        let mut digit = 0;
        for bit in 0..BITS_PER_DIGIT {
            let axis = (hash.len() + bit) % 2;
            let is_upper = place[axis] >= middle(cell[axis]);
            cell[axis][usize::from(!is_upper)] = middle(cell[axis]);
            digit = digit << 1 | usize::from(is_upper);
        }
        hash.push(DIGITS[digit].into());
    }
    Ok(hash)
}

/// Returns the centre of a hash's cell, rounded as far as the cell allows.
pub fn decode(hash: &str) -> Option<[f64; 2]> {
    let mut cell = WORLD;
    for (at, digit) in hash.bytes().enumerate() {
        let digit = DIGITS
            .iter()
            .position(|known| *known == digit.to_ascii_lowercase())?;
        for bit in 0..BITS_PER_DIGIT {
            let (axis, is_upper) = ((at + bit) % 2, digit >> (BITS_PER_DIGIT - 1 - bit) & 1 == 1);
            cell[axis][usize::from(!is_upper)] = middle(cell[axis]);
        }
    }
    let rounded = |[low, high]: [f64; 2]| {
        let scales = (0..=f64::DIGITS as i32).map(|decimals| 10f64.powi(decimals));
        let candidates = scales.filter(|scale| (high - low) * scale > 0.1);
        let mut candidates =
            candidates.map(|scale| (middle([low, high]) * scale).round_ties_even() / scale + 0.0);
        candidates
            .find(|number| (low..=high).contains(number))
            .unwrap_or(middle([low, high]))
    };
    (!hash.is_empty()).then(|| cell.map(rounded))
}
