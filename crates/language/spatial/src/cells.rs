//! The hierarchical grid of a SPATIAL index.
//!
//! Each cell has 4 by 4 children. A cell's number is the Z-order position of its first corner, followed by its
//! depth, so its descendants follow it directly. A geometry is stored under the few cells of one size that cover
//! its [`Bounds`]. A search covers its own bounds, and reads those cells' descendants and ancestors.
//!
//! Coordinates beyond the grid are clamped to its border, which costs only time.

use std::ops::RangeInclusive;

use geo::Rect;

use crate::Bounds;
use crate::srs::WGS84;

pub type Cell = u128;

/// The cell that contains all others. It holds the geometries without bounds, so that every search finds them.
const ROOT: Cell = 0;
/// The number of bits in a position on one axis.
const BITS: u32 = 56;
/// The number of those bits that each level of the hierarchy adds.
const LEVEL_BITS: u32 = 2;
const DEPTH_BITS: u32 = 8;
/// The number of positions for each unit. The grid thus extends to 2^35 in the plane, and to 256 degrees.
const PLANAR_SCALE: f64 = (1_u64 << 20) as f64;
const GEOGRAPHIC_SCALE: f64 = (1_u64 << 47) as f64;
/// The maximum number of squares that cover one box of a row, and of a search.
const STORED_SQUARES: u128 = 6;
const SEARCHED_SQUARES: u128 = 24;

/// Returns the squares that cover a box, as their size in bits and the Z-order position of their first corner.
/// The size is the smallest multiple of `step` for which `most` squares suffice.
fn squares(rect: Rect, srid: u32, step: u32, most: u128) -> impl Iterator<Item = (u32, u128)> {
    let (scale, half) = (
        if srid == WGS84 {
            GEOGRAPHIC_SCALE
        } else {
            PLANAR_SCALE
        },
        1_i64 << (BITS - 1),
    );
    let position =
        |coordinate: f64| (((coordinate * scale).floor() as i64).clamp(-half, half - 1) + half) as u64;
    let [west, east, south, north] = [rect.min().x, rect.max().x, rect.min().y, rect.max().y].map(position);
    let count = |low: u64, high: u64, size: u32| u128::from((high >> size) - (low >> size) + 1);
    let fits = |size: &u32| count(west, east, *size) * count(south, north, *size) <= most;
    let size = (0..BITS).step_by(step as usize).find(fits).unwrap_or(BITS);
    (west >> size..=east >> size).flat_map(move |x| {
        (south >> size..=north >> size).map(move |y| (size, (spread(x) << 1 | spread(y)) << (2 * size)))
    })
}

/// Moves each bit to twice its position.
fn spread(bits: u64) -> u128 {
    const fn stage(width: u32) -> (u32, u128) {
        (width, u128::MAX / ((1 << width) + 1))
    }
    const STAGES: [(u32, u128); 6] = [stage(32), stage(16), stage(8), stage(4), stage(2), stage(1)];
    STAGES
        .iter()
        .fold(bits.into(), |bits, (width, mask)| (bits | bits << width) & mask)
}

/// Returns the cell of `size` bits that contains a Z-order position.
fn cell(size: u32, position: u128) -> Cell {
    position >> (2 * size) << (2 * size + DEPTH_BITS) | Cell::from(BITS - size)
}

/// Overwrites `out` with the cells of a stored geometry, in ascending order.
pub fn covering(stored: &[u8], out: &mut Vec<Cell>) {
    out.clear();
    let Some(bounds) = Bounds::of(stored) else {
        return out.push(ROOT);
    };
    for rect in bounds.rects() {
        out.extend(
            squares(rect, bounds.srid(), LEVEL_BITS, STORED_SQUARES).map(|(size, corner)| cell(size, corner)),
        );
    }
    out.sort_unstable();
    out.dedup();
}

/// Returns ascending, disjoint ranges that contain a cell of every geometry whose bounds meet `bounds`. An index
/// that has `only_points` has no large cells to read, except the root.
pub fn search_ranges(bounds: &Bounds, only_points: bool) -> Vec<RangeInclusive<Cell>> {
    let mut ranges = vec![RangeInclusive::new(ROOT, ROOT)];
    for (size, corner) in bounds
        .rects()
        .flat_map(|rect| squares(rect, bounds.srid(), 1, SEARCHED_SQUARES))
    {
        ranges.push(corner << DEPTH_BITS..=((corner + (1 << (2 * size))) << DEPTH_BITS) - 1);
        if !only_points {
            let sizes = (size + 1..BITS).filter(|size| size.is_multiple_of(LEVEL_BITS));
            ranges.extend(sizes.map(|size| cell(size, corner)..=cell(size, corner)));
        }
    }
    ranges.sort_unstable_by_key(|range| *range.start());
    // Ancestors with the same corner differ only in their depth, and are read as one range.
    ranges.dedup_by(|next, previous| {
        let is_adjacent = next.start() >> DEPTH_BITS <= (previous.end() + 1) >> DEPTH_BITS;
        if is_adjacent {
            *previous = *previous.start()..=*previous.end().max(next.end());
        }
        is_adjacent
    });
    ranges
}

#[cfg(test)]
mod tests;
