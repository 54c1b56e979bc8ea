//! Implements VECTOR values, which are sequences of little-endian 32-bit floats, and their exact distances.

use std::fmt::Write;

use ilmenite_types::FieldType;

const ELEMENT_BYTES: usize = 4;

/// A VECTOR value with at least one element. All its elements are finite.
#[derive(Debug, Clone, Copy)]
pub struct Vector<'a>(&'a [u8]);

/// A measure of the distance between two vectors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Metric {
    /// One minus the cosine of the angle.
    Cosine,
    Euclidean,
    Manhattan,
    DotProduct,
    NegativeDotProduct,
}

/// Converts text such as `[1, 2.5]` to a stored vector. Returns `None` if the text is malformed, has too many
/// elements, or has a number that overflows or underflows a 32-bit float.
pub fn parse(text: &[u8]) -> Option<Vec<u8>> {
    let list = text.trim_ascii().strip_prefix(b"[")?.strip_suffix(b"]")?;
    let mut stored = Vec::new();
    for (at, element) in std::str::from_utf8(list).ok()?.split(',').enumerate() {
        let element = element.trim_ascii();
        let number: f32 = element.parse().ok()?;
        let is_zero = || element.parse::<f64>() == Ok(0.0);
        if at >= FieldType::MAX_VECTOR_DIMENSION as usize || !(number.is_normal() || is_zero()) {
            return None;
        }
        stored.extend_from_slice(&number.to_le_bytes());
    }
    Some(stored)
}

/// Returns whether a character string is readable text. Otherwise it holds the bytes of a vector, which drivers
/// and files also deliver as character strings.
pub fn is_readable(string: &[u8]) -> bool {
    let is_text = |byte: u8| (b' '..=b'~').contains(&byte) | (b'\t'..=b'\r').contains(&byte) & (byte != 0x0b);
    string.iter().fold(true, |all, byte| all & is_text(*byte))
}

/// Returns whether a vector can have this many bytes.
pub fn is_valid_length(bytes: usize) -> bool {
    bytes > 0 && bytes.is_multiple_of(ELEMENT_BYTES)
}

impl<'a> Vector<'a> {
    /// Returns `None` if the bytes are not a whole number of finite elements.
    pub fn new(stored: &'a [u8]) -> Option<Vector<'a>> {
        let vector = Vector(stored);
        // A loop without an early exit is vectorized.
        let is_finite = vector
            .elements()
            .fold(true, |all, element| all & element.is_finite());
        (is_valid_length(stored.len()) && is_finite).then_some(vector)
    }

    pub fn dimension(self) -> usize {
        self.0.len() / ELEMENT_BYTES
    }

    pub(crate) fn elements(self) -> impl Iterator<Item = f32> + use<'a> {
        let (elements, _) = self.0.as_chunks::<ELEMENT_BYTES>();
        elements.iter().map(|bytes| f32::from_le_bytes(*bytes))
    }

    fn format(self, element: fn(f32, &mut String) -> std::fmt::Result) -> String {
        let mut out = String::new();
        for (at, number) in self.elements().enumerate() {
            out.push(if at == 0 { '[' } else { ',' });
            // Writing to a string cannot fail.
            let _ = element(number, &mut out);
        }
        out + "]"
    }

    /// Formats the vector as MySQL does, with six significant digits: `[1.00000e+00]`.
    pub fn to_scientific_text(self) -> String {
        self.format(|number, out| {
            let text = format!("{number:.5e}");
            let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
            write!(out, "{digits}e{:+03}", exponent.parse::<i32>().unwrap_or(0))
        })
    }

    /// Formats the vector with the fewest digits that identify each element: `[1,2.5]`.
    pub fn to_exact_text(self) -> String {
        self.format(|number, out| write!(out, "{number}"))
    }

    /// Sums `term` over the pairs of elements. The sum is in double precision, so it cannot overflow.
    fn sum(self, other: Vector<'_>, term: impl Fn(f64, f64) -> f64) -> f64 {
        let pairs = self.elements().zip(other.elements());
        pairs.fold(0.0, |sum, (a, b)| sum + term(a.into(), b.into()))
    }

    fn dot(self, other: Vector<'_>) -> f64 {
        self.sum(other, |a, b| a * b)
    }

    pub fn norm(self) -> f64 {
        self.dot(self).sqrt()
    }

    /// Returns the distance to a vector of the same dimension. Returns `None` for the cosine distance of a
    /// zero vector, which has no direction.
    pub fn distance(self, other: Vector<'_>, metric: Metric) -> Option<f64> {
        Some(match metric {
            Metric::Cosine => {
                let (mut left, mut right, mut product) = (0.0, 0.0, 0.0);
                for (a, b) in self
                    .elements()
                    .map(f64::from)
                    .zip(other.elements().map(f64::from))
                {
                    (left, right, product) = (left + a * a, right + b * b, product + a * b);
                }
                let norms = f64::sqrt(left * right);
                (norms > 0.0).then(|| 1.0 - (product / norms).clamp(-1.0, 1.0))?
            }
            Metric::Euclidean => self.sum(other, |a, b| (a - b) * (a - b)).sqrt(),
            Metric::Manhattan => self.sum(other, |a, b| (a - b).abs()),
            Metric::DotProduct => self.dot(other),
            Metric::NegativeDotProduct => self.sum(other, |a, b| -a * b),
        })
    }
}
