//! Assembles Parquet lists, maps and structs as JSON text.
//!
//! A nested field is stored as one column for each leaf of its schema. Each entry of such a column has a
//! definition level, which is the number of optional or repeated ancestors that are present, and a repetition
//! level, which identifies the repeated ancestor that gets a new element.

use std::io::Write;

use ilmenite_types::Datum;
use parquet::basic::{ConvertedType, Repetition, Type as PhysicalType};
use parquet::schema::types::Type;

use crate::{Error, Result};

/// The maximum depth of a schema, which bounds the recursion.
const MAX_DEPTH: usize = 100;
/// The number of decimal digits that a JSON number, which is a double, always preserves.
const DOUBLE_DIGITS: i32 = 15;

/// The entries of one leaf column for a batch of rows.
pub(super) struct LeafValues {
    /// The levels of each entry. A list is empty if the level is always 0.
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    /// The values of the entries that are not null.
    values: std::vec::IntoIter<Datum>,
    at: usize,
}

impl LeafValues {
    pub(super) fn new(definitions: Vec<i16>, repetitions: Vec<i16>, values: Vec<Datum>) -> LeafValues {
        LeafValues {
            definitions,
            repetitions,
            values: values.into_iter(),
            at: 0,
        }
    }

    pub(super) fn too_few() -> Error {
        Error::of("the column has fewer values than its row group has rows")
    }

    /// Returns the next value of a column that is not nested.
    #[inline]
    pub(super) fn next_flat(&mut self) -> Result<Datum> {
        if self.definitions.get(self.at) == Some(&0) {
            self.at += 1;
            return Ok(Datum::Null);
        }
        self.next_present()
    }

    fn next_present(&mut self) -> Result<Datum> {
        self.at += 1;
        self.values.next().ok_or_else(LeafValues::too_few)
    }
}

enum Shape {
    Boolean,
    /// A string that is already JSON.
    Json,
    /// A decimal with more digits than a JSON number preserves. It becomes a string.
    WideDecimal,
    Scalar,
    Struct,
    /// A group that only wraps its single child, such as a list and the group of its element.
    Wrapper,
    Map,
    /// A key and a value.
    MapEntry,
}

/// A node of a nested field's schema.
pub(super) struct NestedField {
    name: String,
    repetition: Repetition,
    /// The definition level at which the node is present, and the repetition level of its later elements.
    levels: (i16, i16),
    shape: Shape,
    children: Vec<NestedField>,
    leaves: usize,
}

impl NestedField {
    /// Returns the structure of a top-level field, or `None` if the field is a plain column.
    pub(super) fn of(field: &Type) -> Result<Option<NestedField>> {
        let is_plain = field.is_primitive() && field.get_basic_info().repetition() != Repetition::REPEATED;
        (!is_plain)
            .then(|| NestedField::new(field, (0, 0), 0))
            .transpose()
    }

    fn new(field: &Type, (definition, repeated): (i16, i16), depth: usize) -> Result<NestedField> {
        let info = field.get_basic_info();
        let repetition = info.repetition();
        let levels = (
            definition + i16::from(repetition != Repetition::REQUIRED),
            repeated + i16::from(repetition == Repetition::REPEATED),
        );
        let fields = if field.is_group() { field.get_fields() } else { &[] };
        if depth == MAX_DEPTH || (field.is_group() && fields.is_empty()) {
            return Err(Error(format!(
                "the group '{}' is empty or nested too deeply",
                field.name()
            )));
        }
        let children = fields
            .iter()
            .map(|child| NestedField::new(child, levels, depth + 1));
        let mut children = children.collect::<Result<Vec<_>>>()?;
        let shape = match (info.converted_type(), &mut children[..]) {
            (ConvertedType::JSON, []) => Shape::Json,
            (ConvertedType::DECIMAL, []) if field.get_precision() > DOUBLE_DIGITS => Shape::WideDecimal,
            (_, []) if field.get_physical_type() == PhysicalType::BOOLEAN => Shape::Boolean,
            (_, []) => Shape::Scalar,
            (ConvertedType::LIST, [list]) if list.repetition == Repetition::REPEATED => {
                // In the lists of older writers, the repeated group is itself the element.
                let is_element = list.name == "array" || list.name == format!("{}_tuple", field.name());
                if matches!(&list.children[..], [only] if only.repetition != Repetition::REPEATED)
                    && !is_element
                {
                    list.shape = Shape::Wrapper;
                }
                Shape::Wrapper
            }
            (ConvertedType::MAP | ConvertedType::MAP_KEY_VALUE, [entry])
                if entry.repetition == Repetition::REPEATED && entry.children.len() == 2 =>
            {
                entry.shape = Shape::MapEntry;
                Shape::Map
            }
            _ => Shape::Struct,
        };
        Ok(NestedField {
            name: field.name().to_owned(),
            repetition,
            levels,
            shape,
            leaves: children.iter().map(|child| child.leaves).sum::<usize>().max(1),
            children,
        })
    }

    /// Returns the number of leaf columns.
    pub(super) fn leaves(&self) -> usize {
        self.leaves
    }

    /// Returns the field of the next row as JSON text, or NULL.
    pub(super) fn next_value(&self, leaves: &mut [LeafValues]) -> Result<Datum> {
        let mut text = Vec::new();
        self.write(leaves, &mut text)?;
        Ok(match &text[..] {
            b"null" => Datum::Null,
            _ => Datum::Bytes(text.into()),
        })
    }

    fn write(&self, leaves: &mut [LeafValues], out: &mut Vec<u8>) -> Result<()> {
        let is_present = self.repetition == Repetition::REQUIRED
            || *leaves[0]
                .definitions
                .get(leaves[0].at)
                .ok_or_else(LeafValues::too_few)?
                >= self.levels.0;
        if !is_present {
            leaves.iter_mut().for_each(|leaf| leaf.at += 1);
        }
        if self.repetition != Repetition::REPEATED {
            return match is_present {
                true => self.write_present(leaves, out),
                false => out.write_all(b"null").map_err(Error::of),
            };
        }
        let [open, close] = if matches!(self.shape, Shape::MapEntry) {
            *b"{}"
        } else {
            *b"[]"
        };
        out.push(open);
        let mut has_element = is_present;
        while has_element {
            self.write_present(leaves, out)?;
            has_element = leaves[0].repetitions.get(leaves[0].at) == Some(&self.levels.1);
            out.extend(has_element.then_some(b','));
        }
        out.push(close);
        Ok(())
    }

    fn write_present(&self, mut leaves: &mut [LeafValues], out: &mut Vec<u8>) -> Result<()> {
        match (&self.shape, &self.children[..]) {
            (Shape::Wrapper | Shape::Map, [child]) => child.write(leaves, out),
            (Shape::MapEntry, [key, value]) => {
                let (keys, values) = leaves.split_at_mut(key.leaves);
                let mut name = Vec::new();
                key.write(keys, &mut name)?;
                // The keys of a JSON object must be strings.
                match name.starts_with(b"\"") {
                    true => out.append(&mut name),
                    false => write_string(&name, out)?,
                }
                out.push(b':');
                value.write(values, out)
            }
            (shape, []) => write_scalar(shape, leaves[0].next_present()?, out),
            (_, children) => {
                for (at, child) in children.iter().enumerate() {
                    out.push(if at == 0 { b'{' } else { b',' });
                    write_string(child.name.as_bytes(), out)?;
                    out.push(b':');
                    let (own, rest) = leaves.split_at_mut(child.leaves);
                    child.write(own, out)?;
                    leaves = rest;
                }
                out.push(b'}');
                Ok(())
            }
        }
    }
}

fn write_scalar(shape: &Shape, value: Datum, out: &mut Vec<u8>) -> Result<()> {
    let written = match (shape, value) {
        (Shape::Boolean, Datum::Int(truth)) => write!(out, "{}", truth != 0),
        (Shape::Json, Datum::Bytes(text)) => out.write_all(&text),
        (Shape::WideDecimal, Datum::Decimal(number)) => write!(out, "\"{number}\""),
        (_, Datum::Bytes(text)) => return write_string(&text, out),
        (_, Datum::Int(number)) => write!(out, "{number}"),
        (_, Datum::UInt(number)) => write!(out, "{number}"),
        (_, Datum::Double(number)) => write!(out, "{number:?}"),
        (_, Datum::Decimal(number)) => write!(out, "{number}"),
        (_, other) => return Err(Error(format!("{other:?} cannot be written as JSON"))),
    };
    written.map_err(Error::of)
}

fn write_string(text: &[u8], out: &mut Vec<u8>) -> Result<()> {
    let text = std::str::from_utf8(text);
    let text =
        text.map_err(|_| Error::of("a list, map or struct contains binary data, which JSON cannot hold"))?;
    serde_json::to_writer(out, text).map_err(Error::of)
}
