//! The model's data types and strict conversions. A value is the text that the server prints for it.

use crate::rng::OracleRng;

pub(super) type Value = Option<String>;

pub(super) const COLLATIONS: [&str; 3] = ["utf8mb4_bin", "utf8mb4_general_ci", "latin1_bin"];
const WORDS: [&str; 10] = ["a", "2", "bb", "ccc", "dddd", "1", "A", "BB", "long word", "я"];
pub(super) const MEMBERS: [&[&str]; 6] = [
    &["a", "bb", "ccc"],
    &["a", "bb", "ccc", "dddd"],
    &["a", "bb", "ccc", "dddd", "long word"],
    &["dddd", "ccc", "bb", "a"],
    &["a", "bb", "ccc", "2"],
    &["a", "bb", "ccc", "2", "1"],
];

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum DataType {
    /// The type's name, minimum and maximum.
    Integer(&'static str, i64, i64),
    Decimal(u32, u32),
    Double,
    String(StringKind, &'static str),
    Date,
    /// The type's name and fractional digits.
    Time(&'static str, u32),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum StringKind {
    /// CHAR or VARCHAR, and its length.
    Bounded(&'static str, usize),
    Text,
    /// ENUM or SET, and its members. The model's SET values have at most one member.
    Listed(&'static str, &'static [&'static str]),
}

pub(super) const INT: DataType = DataType::Integer("int", i32::MIN as i64, i32::MAX as i64);
pub(super) const UNSIGNED: DataType = DataType::Integer("int unsigned", 0, u32::MAX as i64);
const INTEGERS: [DataType; 5] = [
    INT,
    DataType::Integer("bigint", i64::MIN, i64::MAX),
    UNSIGNED,
    DataType::Integer("smallint", -32768, 32767),
    DataType::Integer("tinyint", -128, 127),
];

/// The kind of values that a column holds under all its types, so that many conversions succeed.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Domain {
    /// Integers that differ from row to row.
    Serial,
    /// Small integers, most of which occur in every serial column.
    Reference,
    Number,
    Word,
    Moment,
}

impl Domain {
    pub(super) fn data_type(self, rng: &mut OracleRng) -> DataType {
        let collation = *rng.pick_early(&COLLATIONS);
        let string = |kind| DataType::String(kind, collation);
        let varchar = |length| string(StringKind::Bounded("varchar", length));
        match (self, rng.below(10)) {
            (Domain::Serial | Domain::Reference, 0) => varchar(12),
            (Domain::Serial | Domain::Reference, _) => *rng.pick_early(&INTEGERS[..4]),
            (Domain::Number, 0..3) => *rng.pick_early(&INTEGERS),
            (Domain::Number, 3..7) => DataType::Decimal(*rng.pick_early(&[10, 12, 5]), rng.below(4) as u32),
            (Domain::Number, 7) => DataType::Double,
            (Domain::Number, _) => varchar(*rng.pick(&[24, 30])),
            (Domain::Word, 0..4) => varchar(*rng.pick(&[4, 12, 30])),
            (Domain::Word, 4) => string(StringKind::Bounded("char", 12)),
            (Domain::Word, 5) => string(StringKind::Text),
            (Domain::Word, _) => string(StringKind::Listed(
                rng.pick_early::<&str>(&["enum", "set"]),
                rng.pick::<&[&str]>(&MEMBERS),
            )),
            (Domain::Moment, 0) => varchar(30),
            (Domain::Moment, 1) => DataType::Date,
            (Domain::Moment, _) => DataType::Time(
                rng.pick_early::<&str>(&["datetime", "timestamp"]),
                rng.below(4) as u32,
            ),
        }
    }

    /// Returns a value for the row with the given serial number. It does not always fit the column's type.
    pub(super) fn value(self, rng: &mut OracleRng, serial: usize) -> String {
        match (self, rng.below(20)) {
            (Domain::Serial, _) | (Domain::Reference, 0) => serial.to_string(),
            (Domain::Reference, _) => rng.between(1, 3).to_string(),
            (Domain::Number, 0) => (*rng.pick(&["none", "70000", "-3.25", "300", "007"])).into(),
            (Domain::Number, _) => format!("{}.{:03}", rng.between(1, 60), rng.below(1000)),
            (Domain::Word, _) => (*rng.pick_early(&WORDS)).into(),
            (Domain::Moment, 0) => "2050-01-01 00:00:00".into(),
            (Domain::Moment, _) => format!(
                "2020-03-{} 10:20:{}.{:03}",
                rng.between(10, 28),
                rng.between(10, 50),
                rng.below(1000)
            ),
        }
    }
}

/// Parses a decimal number into units of its last digit at `scale`. Halves round away from zero.
fn scaled(text: &str, scale: u32) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    whole.parse::<i64>().ok()?;
    let thousandths: i64 = format!("{whole}{fraction:0<3}").parse().ok()?;
    let unit = 10_i64.pow(3 - scale);
    Some((thousandths + thousandths.signum() * (unit / 2)) / unit)
}

fn fixed_point(units: i64, scale: u32, whole_digits: usize) -> String {
    let (one, digits) = (10_i64.pow(scale), scale as usize);
    match scale {
        0 => format!("{units:0whole_digits$}"),
        _ => format!("{:0whole_digits$}.{:0digits$}", units / one, units.abs() % one),
    }
}

impl DataType {
    /// Returns the value that a column of this type stores for `text`, or `None` if it does not fit.
    pub(super) fn store(self, text: &str) -> Option<String> {
        match self {
            DataType::Integer(_, min, max) => scaled(text, 0)
                .filter(|n| (min..=max).contains(n))
                .map(|n| n.to_string()),
            DataType::Decimal(digits, scale) => scaled(text, scale)
                .filter(|n| n.abs() < 10_i64.pow(digits))
                .map(|n| fixed_point(n, scale, 1)),
            DataType::Double => text.parse::<f64>().ok().map(|n| n.to_string()),
            DataType::String(_, "latin1_bin") if !text.is_ascii() => None,
            DataType::String(StringKind::Bounded(_, length), _) if text.chars().count() > length => None,
            DataType::String(StringKind::Listed(name, members), _) if name == "enum" || !text.is_empty() => {
                let key = self.comparison_key(text);
                // The numbers 1 and 2 select the same members as positions of an ENUM and as bits of a SET.
                let numbered = ["1", "2"].iter().position(|number| *number == text);
                members
                    .contains(&&*key)
                    .then_some(key)
                    .or(numbered.map(|at| members[at].into()))
            }
            DataType::String(..) => Some(text.into()),
            DataType::Date => text.get(..10).map(Into::into),
            DataType::Time("timestamp", _) if text > "2038" => None,
            DataType::Time(_, digits) => {
                let seconds = fixed_point(scaled(text.get(17..).unwrap_or("0"), digits)?, digits, 2);
                Some(format!(
                    "{} {}:{seconds}",
                    text.get(..10)?,
                    text.get(11..16).unwrap_or("00:00")
                ))
            }
        }
    }

    /// Returns whether this type takes `text` as the position of a member, which an undo must not do.
    pub(super) fn takes_as_position(self, text: &str) -> bool {
        matches!(self, DataType::String(StringKind::Listed(_, members), _) if text.parse::<u8>().is_ok() && !members.contains(&text))
    }

    /// Converts a stored value as ALTER TABLE does.
    pub(super) fn convert(self, text: &str, from: DataType) -> Option<String> {
        match (from, self) {
            (DataType::Double, DataType::Integer(..)) => {
                self.store(&text.parse::<f64>().ok()?.round_ties_even().to_string())
            }
            _ => self.store(text),
        }
    }

    /// Returns a string that is equal for values that a unique key treats as equal.
    pub(super) fn comparison_key(self, text: &str) -> String {
        match self {
            DataType::String(_, collation) if collation.ends_with("_ci") => text.to_lowercase(),
            _ => text.into(),
        }
    }

    /// Returns the value that existing rows get in a NOT NULL column without a default.
    pub(super) fn zero(self) -> Value {
        match self {
            DataType::String(StringKind::Listed("enum", members), _) => Some(members[0].into()),
            DataType::String(..) => Some(String::new()),
            DataType::Date | DataType::Time(..) => self.store("0000-00-00"),
            _ => self.store("0"),
        }
    }

    pub(super) fn is_text(self) -> bool {
        matches!(self, DataType::String(StringKind::Text, _))
    }

    pub(super) fn sql(self) -> String {
        match self {
            DataType::Integer(name, ..) | DataType::Time(name, 0) => name.into(),
            DataType::Decimal(digits, scale) => format!("decimal({digits},{scale})"),
            DataType::Double => "double".into(),
            DataType::Date => "date".into(),
            DataType::Time(name, digits) => format!("{name}({digits})"),
            DataType::String(kind, collation) => match kind {
                StringKind::Bounded(name, length) => format!("{name}({length}) COLLATE {collation}"),
                StringKind::Text => format!("longtext COLLATE {collation}"),
                StringKind::Listed(name, members) => {
                    format!("{name}('{}') COLLATE {collation}", members.join("','"))
                }
            },
        }
    }
}

pub(super) fn literal(value: &Value) -> String {
    value.as_ref().map_or("NULL".into(), |text| format!("'{text}'"))
}
