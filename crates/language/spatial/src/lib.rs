//! Implements geometry values in MySQL's formats, and the computations on them.
//!
//! All functions are pure. Those that can fail take the name of the calling SQL function for their error
//! messages. The main parts are:
//!
//! - [`Geometry`]: a decoded geometry, with its accessors and constructors
//! - `wkb`, `wkt` and `geojson`: the stored form and the three exchange formats
//! - `srs`: the spatial reference systems, and the axis order of their coordinates
//! - `relate`, `envelope` and `distance`: predicates and distances, built on the `geo` crate
//! - `edge_index`: finds the edges that meet, in memory proportional to the number of edges
//! - `geodesic`: maps geometries in SRID 4326 onto a plane, where `geo`'s predicates apply
//! - [`Bounds`]: boxes around a geometry, which decide most predicates early
//! - [`cells`]: the grid cells that a SPATIAL index stores and searches
//! - `accessors`, `measures`, `derived`, `overlay` and `transform`: the functions that take geometries apart or
//!   compute new ones

mod accessors;
mod bounds;
pub mod cells;
mod derived;
mod distance;
mod edge_index;
mod envelope;
mod geodesic;
mod geographic_envelope;
pub mod geohash;
mod geojson;
mod geometry;
mod measures;
mod overlay;
mod relate;
mod srs;
mod transform;
mod wkb;
mod wkt;

#[cfg(test)]
mod tests;

pub use bounds::{Bounds, Reach};
pub use envelope::MbrPredicate;
pub use geojson::{GeoJsonInput, GeoJsonOutput};
pub use geometry::{Axis, Geometry, type_name};
pub use overlay::{Reserve, SetOperation};
pub use relate::{MatrixPredicate, Predicate};
pub use srs::{AxisOrder, is_known_srid, is_planar_srid, known_srids, srs_definition, srs_name};
pub use wkb::inspect;
