//! Implements TiDB's interval partitioning: `INTERVAL (…)` in PARTITION BY, and `FIRST PARTITION` and
//! `LAST PARTITION` in ALTER TABLE.
//!
//! The interval is not stored but inferred from the partition bounds. `FIRST PARTITION` and `LAST PARTITION`
//! therefore work on any RANGE-partitioned table with suitable bounds.

use ilmenite_catalog::{Name, PartitionDefinition, PartitionInfo};
use ilmenite_error::{Error, Result};
use ilmenite_parser::PartitionInterval;
use ilmenite_types::{DateFlags, Datum, FieldType, Time};

pub(crate) const MAX_PARTITIONS: u64 = 8192;

/// The exclusive upper bound of a RANGE partition.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
enum PartitionUpperBound {
    Number(i128),
    Moment(Time),
}

#[derive(Debug, Clone, Copy)]
enum IntervalWidth {
    Number(i128),
    Months(i64),
    Micros(i64),
}

impl IntervalWidth {
    fn given(number: i64, unit: Option<&str>) -> IntervalWidth {
        let seconds = |seconds: i64| IntervalWidth::Micros(number.saturating_mul(seconds * 1_000_000));
        let months = |months: i64| IntervalWidth::Months(number.saturating_mul(months));
        match unit {
            None => IntervalWidth::Number(number.into()),
            Some("YEAR") => months(12),
            Some("QUARTER") => months(3),
            Some("MONTH") => months(1),
            Some("WEEK") => seconds(7 * 86_400),
            Some("DAY") => seconds(86_400),
            Some("HOUR") => seconds(3_600),
            Some("MINUTE") => seconds(60),
            Some(_) => seconds(1),
        }
    }

    /// Returns the interval between two bounds, or `None` if `second` is not greater than `first`.
    fn between(first: PartitionUpperBound, second: PartitionUpperBound) -> Option<IntervalWidth> {
        Some(match (first, second) {
            _ if second <= first => return None,
            (PartitionUpperBound::Number(first), PartitionUpperBound::Number(second)) => {
                IntervalWidth::Number(second - first)
            }
            (PartitionUpperBound::Moment(first), PartitionUpperBound::Moment(second)) => {
                let month = |time: &Time| i64::from(time.year()) * 12 + i64::from(time.month());
                // The last days of two months also count as a whole number of months apart.
                let months = month(&second) - month(&first);
                match first.add_months(months) {
                    Ok(reached) if reached == second => IntervalWidth::Months(months),
                    _ => IntervalWidth::Micros(second.micros_since(&first).ok()?),
                }
            }
            _ => return None,
        })
    }
}

impl PartitionUpperBound {
    /// Returns this bound advanced by `times` intervals, or `None` if the result is out of range.
    fn after(self, width: IntervalWidth, times: i64) -> Option<PartitionUpperBound> {
        Some(match (self, width) {
            (PartitionUpperBound::Number(first), IntervalWidth::Number(width)) => {
                PartitionUpperBound::Number(first + width * i128::from(times))
            }
            (PartitionUpperBound::Moment(first), IntervalWidth::Months(months)) => {
                PartitionUpperBound::Moment(first.add_months(months.checked_mul(times)?).ok()?)
            }
            (PartitionUpperBound::Moment(first), IntervalWidth::Micros(micros)) => {
                let reached = first.add_micros(micros.checked_mul(times)?).ok()?;
                PartitionUpperBound::Moment(reached.with_kind(first.kind()))
            }
            _ => return None,
        })
    }
}

/// A callback that evaluates a constant expression and returns the value in the catalog's text form. The
/// second argument names the clause or partition, for error messages.
pub(crate) type BoundEvaluator<'v> = &'v dyn Fn(&str, &str) -> Result<String>;

/// Computes interval partitions for a table that is, or will be, partitioned by RANGE.
pub(crate) struct IntervalPartitioner<'v> {
    pub value_of: BoundEvaluator<'v>,
    /// The type of the partitioning column or expression.
    pub ty: FieldType,
    /// Whether the table uses RANGE COLUMNS with a single column, as opposed to an expression.
    pub is_column: bool,
}

impl IntervalPartitioner<'_> {
    /// Generates the partitions of an INTERVAL clause. `width` must be positive.
    pub(crate) fn definitions(&self, by: &PartitionInterval, width: i64) -> Result<Vec<PartitionDefinition>> {
        let width = IntervalWidth::given(width, by.unit);
        let first = self.given(&by.first, "FIRST PARTITION")?;
        let last = self.given(&by.last, "LAST PARTITION")?;
        if by.unit.is_some() != matches!(first, PartitionUpperBound::Moment(_)) {
            let what = "INTERVAL: numeric bounds cannot be used with a unit, and date bounds cannot be used \
                 without one";
            return Err(Error::unsupported_ddl(what));
        }
        let mut made = Vec::new();
        if by.has_null {
            made.push(definition("P_NULL", self.least()));
        }
        let ends = self.ends(first, width, last)?;
        made.extend(ends.into_iter().map(|end| self.definition(end)));
        if by.has_rest {
            made.push(definition("P_MAXVALUE", "MAXVALUE".to_owned()));
        }
        Ok(made)
    }

    /// Returns the partitions that FIRST PARTITION drops: all before the partition whose bound is `end`,
    /// except the partition reserved for NULL values.
    pub(crate) fn before(&self, partition: &PartitionInfo, end: &str) -> Result<Vec<Name>> {
        let end = self.text(self.given(end, "FIRST PARTITION")?);
        let has_null = ends_at(&partition.definitions[0], &self.least());
        let from = usize::from(has_null);
        let at = partition.definitions.iter().position(|one| ends_at(one, &end));
        match at {
            Some(at) if at > from => {
                let gone = partition.definitions[from..at].iter();
                Ok(gone.map(|one| one.name.clone()).collect())
            }
            Some(_) => Err(Error::unsupported_ddl(format!(
                "FIRST PARTITION LESS THAN ({end}): that partition is already the first"
            ))),
            None => Err(Error::unsupported_ddl(format!(
                "FIRST PARTITION LESS THAN ({end}): no partition has that upper bound"
            ))),
        }
    }

    /// Returns the partitions that LAST PARTITION adds to extend the table up to the bound `end`.
    pub(crate) fn up_to(&self, partition: &PartitionInfo, end: &str) -> Result<Vec<PartitionDefinition>> {
        let last = self.given(end, "LAST PARTITION")?;
        let mut known = &partition.definitions[..];
        if known.last().is_some_and(|one| ends_at(one, "MAXVALUE")) {
            let what = "LAST PARTITION on a table with a MAXVALUE partition";
            return Err(Error::unsupported_ddl(what));
        }
        if ends_at(&known[0], &self.least()) {
            known = &known[1..];
        }
        let known = known.iter().map(|one| self.end(&one.less_than[0]));
        let known: Vec<PartitionUpperBound> = known.collect::<Result<_>>()?;
        let other_widths = || {
            Error::unsupported_ddl("LAST PARTITION on a table whose partition bounds are not evenly spaced")
        };
        let [first, second, ..] = known[..] else {
            return Err(Error::unsupported_ddl(
                "LAST PARTITION on a table with fewer than two partitions",
            ));
        };
        let width = IntervalWidth::between(first, second).ok_or_else(other_widths)?;
        let ends = self.ends(first, width, last)?;
        match ends.strip_prefix(&known[..]) {
            Some([]) => Err(Error::unsupported_ddl(format!(
                "LAST PARTITION LESS THAN ({}): that partition is already the last",
                self.text(last)
            ))),
            Some(missing) => Ok(missing.iter().map(|end| self.definition(*end)).collect()),
            None => Err(other_widths()),
        }
    }

    /// Returns all bounds from `first` to `last`, inclusive, spaced by `width`.
    fn ends(
        &self,
        first: PartitionUpperBound,
        width: IntervalWidth,
        last: PartitionUpperBound,
    ) -> Result<Vec<PartitionUpperBound>> {
        let mut ends = vec![first];
        let mut reached = first;
        while reached < last {
            if ends.len() as u64 >= MAX_PARTITIONS {
                return Err(Error::too_many_partitions());
            }
            let next = first.after(width, ends.len() as i64);
            reached = next.ok_or_else(Error::partition_constant_out_of_domain)?;
            ends.push(reached);
        }
        match reached == last {
            true => Ok(ends),
            false => Err(Error::unsupported_ddl(format!(
                "LAST PARTITION LESS THAN ({}): the bound is not a whole number of intervals from the \
                 first partition",
                self.text(last)
            ))),
        }
    }

    fn definition(&self, end: PartitionUpperBound) -> PartitionDefinition {
        let text = self.text(end);
        definition(&format!("P_LT_{}", text.trim_matches('\'')), text)
    }

    /// Returns the upper bound of the partition reserved for NULL values. The bound is exclusive and is the
    /// type's minimum value, so no other value falls into that partition.
    fn least(&self) -> String {
        match self.is_column {
            _ if self.ty.is_time() => {
                let date = Time::from_date(0, 1, 1, DateFlags::ZEROS);
                date.map_or_else(
                    |_| String::new(),
                    |date| self.text(PartitionUpperBound::Moment(date)),
                )
            }
            true => self.ty.integer_range().0.to_string(),
            false if self.ty.is_unsigned() => "0".to_owned(),
            false => i64::MIN.to_string(),
        }
    }

    fn given(&self, expression: &str, of: &str) -> Result<PartitionUpperBound> {
        self.end(&(self.value_of)(expression, of)?)
    }

    /// Parses a bound from the catalog's text form.
    fn end(&self, text: &str) -> Result<PartitionUpperBound> {
        if let Ok(number) = text.parse() {
            return Ok(PartitionUpperBound::Number(number));
        }
        match Datum::parse_default(text.trim_matches('\''), &self.ty, DateFlags::ZEROS)? {
            Datum::Time(time) => Ok(PartitionUpperBound::Moment(time)),
            _ => Err(Error::partition_value_type()),
        }
    }

    /// Formats a bound in the catalog's text form.
    fn text(&self, end: PartitionUpperBound) -> String {
        match end {
            PartitionUpperBound::Number(number) => number.to_string(),
            PartitionUpperBound::Moment(time) => {
                let text = Datum::Time(time).to_default(&self.ty);
                format!("'{}'", text.unwrap_or_default())
            }
        }
    }
}

fn ends_at(one: &PartitionDefinition, end: &str) -> bool {
    matches!(&one.less_than[..], [only] if only == end)
}

fn definition(name: &str, end: String) -> PartitionDefinition {
    PartitionDefinition {
        less_than: vec![end],
        ..PartitionDefinition::named(name)
    }
}
