//! Compares JSON values as MySQL does: first by type, then by value.

use std::cmp::Ordering;

use super::{JsonKind, JsonRef};
use crate::{Decimal, TimeKind};

/// Returns the type's precedence. Values of a higher-ranked type compare greater.
fn rank(kind: &JsonKind<'_>) -> u8 {
    match kind {
        JsonKind::Null => 0,
        JsonKind::Int(_) | JsonKind::UInt(_) | JsonKind::Double(_) | JsonKind::Decimal(_) => 1,
        JsonKind::String(_) => 2,
        JsonKind::Object => 3,
        JsonKind::Array => 4,
        JsonKind::Bool(_) => 5,
        JsonKind::Time(time) if time.kind() == TimeKind::Date => 6,
        JsonKind::Duration(_) => 7,
        JsonKind::Time(_) => 8,
        JsonKind::Opaque(16, _) => 10,
        JsonKind::Opaque(249..=252, _) => 11,
        JsonKind::Opaque(..) => 9,
    }
}

impl JsonRef<'_> {
    pub fn compare(&self, other: &JsonRef<'_>) -> Ordering {
        let (a, b) = (self.kind(), other.kind());
        rank(&a).cmp(&rank(&b)).then_with(|| match (a, b) {
            (JsonKind::Bool(a), JsonKind::Bool(b)) => a.cmp(&b),
            (JsonKind::String(a), JsonKind::String(b)) => a.cmp(b),
            (JsonKind::Opaque(x, a), JsonKind::Opaque(y, b)) => a.cmp(b).then(x.cmp(&y)),
            (JsonKind::Time(a), JsonKind::Time(b)) => a.cmp(&b),
            (JsonKind::Duration(a), JsonKind::Duration(b)) => a.cmp(&b),
            (JsonKind::Array, JsonKind::Array) => self.compare_arrays(other),
            (JsonKind::Object, JsonKind::Object) => self.compare_objects(other),
            (a, b) => compare_numbers(&a, &b),
        })
    }

    /// Appends a key that is identical for two values exactly when they compare equal.
    pub fn append_equal_key(&self, out: &mut Vec<u8>) {
        let kind = self.kind();
        out.push(rank(&kind));
        let mut text = |bytes: &[u8]| {
            out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
            out.extend_from_slice(bytes);
        };
        match kind {
            JsonKind::Null => {}
            JsonKind::Bool(b) => out.push(b.into()),
            JsonKind::Int(n) => text(n.to_string().as_bytes()),
            JsonKind::UInt(n) => text(n.to_string().as_bytes()),
            // Normalize numbers, because 1 and 1.0 are equal.
            JsonKind::Decimal(d) => text(d.normalized().to_string().as_bytes()),
            JsonKind::Double(d) => match Decimal::from_f64(d + 0.0) {
                Ok(decimal) if decimal.scale() < crate::decimal::MAX_SCALE => {
                    text(decimal.normalized().to_string().as_bytes());
                }
                _ => text(&d.to_bits().to_be_bytes()),
            },
            JsonKind::String(s) => text(s.as_bytes()),
            JsonKind::Time(time) => text(&time.to_packed().to_be_bytes()),
            JsonKind::Duration(time) => text(&time.micros().to_be_bytes()),
            JsonKind::Opaque(code, bytes) => {
                text(bytes);
                out.push(code);
            }
            JsonKind::Array => {
                out.extend_from_slice(&(self.len() as u32).to_be_bytes());
                self.elements().for_each(|element| element.append_equal_key(out));
            }
            JsonKind::Object => {
                out.extend_from_slice(&(self.len() as u32).to_be_bytes());
                for i in 0..self.len() {
                    let key = self.key(i);
                    out.extend_from_slice(&(key.len() as u32).to_be_bytes());
                    out.extend_from_slice(key.as_bytes());
                    self.value(i).append_equal_key(out);
                }
            }
        }
    }

    fn compare_arrays(&self, other: &JsonRef<'_>) -> Ordering {
        for (a, b) in self.elements().zip(other.elements()) {
            let order = a.compare(&b);
            if order != Ordering::Equal {
                return order;
            }
        }
        self.len().cmp(&other.len())
    }

    /// Orders objects by member count, then by keys and values. The order of unequal objects is arbitrary and
    /// only needs to be consistent.
    fn compare_objects(&self, other: &JsonRef<'_>) -> Ordering {
        self.len().cmp(&other.len()).then_with(|| {
            for i in 0..self.len() {
                let order = self
                    .key(i)
                    .cmp(other.key(i))
                    .then_with(|| self.value(i).compare(&other.value(i)));
                if order != Ordering::Equal {
                    return order;
                }
            }
            Ordering::Equal
        })
    }
}

fn compare_numbers(a: &JsonKind<'_>, b: &JsonKind<'_>) -> Ordering {
    let exact = |kind: &JsonKind<'_>| match *kind {
        JsonKind::Int(n) => Decimal::from(n),
        JsonKind::UInt(n) => Decimal::from(n),
        JsonKind::Decimal(n) => n,
        _ => Decimal::ZERO,
    };
    match (a, b) {
        (JsonKind::Int(a), JsonKind::Int(b)) => a.cmp(b),
        (JsonKind::Double(a), JsonKind::Double(b)) => a.partial_cmp(b).unwrap_or(Ordering::Equal),
        (a, JsonKind::Double(b)) => exact_and_double(exact(a), *b),
        (JsonKind::Double(a), b) => exact_and_double(exact(b), *a).reverse(),
        (a, b) => exact(a).cmp(&exact(b)),
    }
}

/// Compares an exact number with a double, without losing the digits that a conversion to double would drop.
fn exact_and_double(exact: Decimal, double: f64) -> Ordering {
    match Decimal::from_f64(double) {
        Ok(decimal) if decimal.scale() < crate::decimal::MAX_SCALE => exact.cmp(&decimal),
        // The double is too large or too small for a decimal, so comparing as doubles is precise enough.
        _ => exact.to_f64().partial_cmp(&double).unwrap_or(Ordering::Equal),
    }
}
