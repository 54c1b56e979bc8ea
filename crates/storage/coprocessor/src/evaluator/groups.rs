//! Computes partial aggregates with a hash table.

use std::cmp::Ordering;
use std::collections::HashMap;

use ilmenite_codec::memcomparable::{DECIMAL_FLAG, NULL_FLAG};
use ilmenite_types::{Collation, Decimal, Error};

use super::expr::Node;
use super::scan::{PairDecoder, Row, supported_collation};
use crate::datum::{Value, corrupt, put_bytes, put_int};
use crate::tipb::{self, expr_type};

enum Function {
    Count(Node),
    Sum(Node),
    /// MIN or MAX of a column. A value replaces the current one if it compares like this with it.
    Extreme(usize, Collation, Ordering),
    /// The column's value in the group's first row. The grouping keys are computed in the same way.
    First(usize),
}

enum State {
    Count(i64),
    Sum(Option<Decimal>),
    Datum(Vec<u8>),
}

pub(super) struct Groups {
    keys: Vec<(usize, Collation)>,
    /// One function per output column.
    functions: Vec<Function>,
    /// The position of each group's first state, by the sort keys of the grouping columns.
    positions: HashMap<Vec<u8>, usize>,
    states: Vec<State>,
    /// The approximate size of the result.
    bytes: usize,
    key: Vec<u8>,
    sort_key: Vec<u8>,
}

impl Groups {
    pub(super) fn new(aggregation: &tipb::Aggregation, scan: &mut PairDecoder) -> Result<Groups, String> {
        let mut functions = Vec::new();
        for function in &aggregation.agg_func {
            let [argument] = &function.children[..] else {
                return Err("an aggregate function must have one argument".into());
            };
            let collation = supported_collation(function.field_type.unwrap_or_default().collate)?;
            functions.push(match function.tp {
                expr_type::COUNT => Function::Count(Node::new(argument, scan)?),
                expr_type::SUM => Function::Sum(Node::new(argument, scan)?),
                expr_type::MIN => Function::Extreme(scan.column(argument)?, collation, Ordering::Less),
                expr_type::MAX => Function::Extreme(scan.column(argument)?, collation, Ordering::Greater),
                expr_type::FIRST => Function::First(scan.column(argument)?),
                other => return Err(format!("aggregate function {other} is not supported")),
            });
        }
        if functions.is_empty() {
            return Err("an aggregation must have an aggregate function".into());
        }
        let keys = aggregation.group_by.iter().map(|key| scan.key_column(key));
        let keys = keys.collect::<Result<Vec<_>, String>>()?;
        functions.extend(keys.iter().map(|(offset, _)| Function::First(*offset)));
        Ok(Groups {
            keys,
            functions,
            positions: HashMap::new(),
            states: Vec::new(),
            bytes: 0,
            key: Vec::new(),
            sort_key: Vec::new(),
        })
    }

    pub(super) fn width(&self) -> usize {
        self.functions.len()
    }

    /// Returns the number of groups and their approximate size in bytes.
    pub(super) fn size(&self) -> (u64, usize) {
        (self.positions.len() as u64, self.bytes)
    }

    pub(super) fn push(&mut self, row: &Row) -> Result<(), Error> {
        let first = self.group_of(row)?;
        for (function, state) in self.functions.iter().zip(&mut self.states[first..]) {
            match (function, state) {
                (Function::Count(argument), State::Count(count)) => {
                    *count += i64::from(!argument.value(row)?.is_null());
                }
                (Function::Sum(argument), State::Sum(sum)) => {
                    let term = match argument.value(row)? {
                        Value::Null => continue,
                        Value::Int(n) => Decimal::of_unscaled(n, 0),
                        Value::Decimal(n) => n,
                        _ => return Err(corrupt("only integers and decimals can be summed")),
                    };
                    *sum = Some(sum.map_or(Ok(term), |sum| sum.checked_add(&term))?);
                }
                (Function::Extreme(offset, collation, wanted), State::Datum(best)) => {
                    let (value, current) = (row.value(*offset)?, Value::read(best)?);
                    if !value.is_null()
                        && (current.is_null() || value.compare(&current, *collation) == *wanted)
                    {
                        best.clear();
                        best.extend_from_slice(row.datum(*offset));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the position of the first state of the row's group, which it creates if necessary.
    fn group_of(&mut self, row: &Row) -> Result<usize, Error> {
        if self.keys.is_empty() && !self.states.is_empty() {
            return Ok(0);
        }
        self.key.clear();
        for (offset, collation) in &self.keys {
            match row.value(*offset)? {
                Value::Bytes(text) => {
                    self.sort_key.clear();
                    collation.sort_key(text, &mut self.sort_key);
                    put_bytes(&self.sort_key, &mut self.key);
                }
                _ => self.key.extend_from_slice(row.datum(*offset)),
            }
        }
        if let Some(first) = self.positions.get(&self.key) {
            return Ok(*first);
        }
        let first = self.states.len();
        self.positions.insert(self.key.clone(), first);
        for function in &self.functions {
            self.states.push(match function {
                Function::Count(_) => State::Count(0),
                Function::Sum(_) => State::Sum(None),
                Function::Extreme(offset, ..) | Function::First(offset) => {
                    self.bytes += row.datum(*offset).len();
                    State::Datum(row.datum(*offset).to_vec())
                }
            });
        }
        Ok(first)
    }

    /// Removes all groups and passes each one to `emit`.
    pub(super) fn drain(&mut self, mut emit: impl FnMut(&Row)) -> Result<(), Error> {
        let mut row = Row::default();
        for states in self.states.chunks(self.functions.len()) {
            row.clear();
            for state in states {
                row.push(|out| {
                    match state {
                        State::Count(count) => put_int(*count, false, out),
                        State::Sum(None) => out.push(NULL_FLAG),
                        State::Sum(Some(sum)) => {
                            out.push(DECIMAL_FLAG);
                            sum.encode(sum.precision(), sum.scale(), out)?;
                        }
                        State::Datum(datum) => out.extend_from_slice(datum),
                    }
                    Ok(())
                })?;
            }
            emit(&row);
        }
        self.positions.clear();
        self.states.clear();
        self.bytes = 0;
        Ok(())
    }
}
