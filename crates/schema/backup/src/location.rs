//! Compares storage URIs by the location that they name.

/// Strips the query string and trailing slashes, so that two URIs for the same location compare equal.
pub(crate) fn path_in(place: &str) -> &str {
    let path = place.split_once('?').map_or(place, |(path, _)| path);
    path.trim_end_matches('/')
}
