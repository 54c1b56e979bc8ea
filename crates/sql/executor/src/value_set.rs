//! Summarizes the rows of a subquery that values are compared with: a hash set for IN, and the minimum and
//! maximum for ANY and ALL.

use std::sync::Arc;

use ahash::AHashSet;
use ilmenite_error::Result;
use ilmenite_expr::{Comparer, EvalContext, append_group_key};
use ilmenite_types::Datum;

use crate::result::Row;

pub(crate) struct SubqueryValueSet {
    comparers: Vec<Comparer>,
    keys: AHashSet<Vec<u8>>,
    /// The distinct rows.
    pub(crate) rows: Arc<Vec<Row>>,
    /// The indexes of the rows that contain a NULL, for which a comparison may be unknown.
    partly_null: Vec<usize>,
}

impl SubqueryValueSet {
    pub(crate) fn new(comparers: &[Comparer]) -> SubqueryValueSet {
        SubqueryValueSet {
            comparers: comparers.to_vec(),
            keys: AHashSet::new(),
            rows: Arc::default(),
            partly_null: Vec::new(),
        }
    }

    fn key(&self, row: &[Datum], eval: &EvalContext) -> Result<Vec<u8>> {
        let mut key = Vec::with_capacity(16);
        for (value, comparer) in row.iter().zip(&self.comparers) {
            append_group_key(value, comparer, eval, &mut key)?;
        }
        Ok(key)
    }

    /// Adds a row and returns the stored row, or returns `None` if an equal row is already present.
    pub(crate) fn add(&mut self, row: Row, eval: &EvalContext) -> Result<Option<&mut Row>> {
        let key = self.key(&row, eval)?;
        if !self.keys.insert(key) {
            return Ok(None);
        }
        let rows = Arc::make_mut(&mut self.rows);
        self.partly_null
            .extend(row.contains(&Datum::Null).then_some(rows.len()));
        rows.push(row);
        Ok(rows.last_mut())
    }

    /// Returns whether an equal row is present, treating NULLs as equal.
    pub(crate) fn keeps(&self, row: &[Datum], eval: &EvalContext) -> Result<bool> {
        Ok(self.keys.contains(&self.key(row, eval)?))
    }

    /// Evaluates `left IN (…)` with SQL's three-valued logic. `None` means unknown.
    pub(crate) fn has(&self, left: &[Datum], eval: &EvalContext) -> Result<Option<bool>> {
        if left.contains(&Datum::Null) {
            return self.may_equal(left, self.rows.iter(), eval);
        }
        if !self.keys.is_empty() && self.keys.contains(&self.key(left, eval)?) {
            return Ok(Some(true));
        }
        self.may_equal(left, self.partly_null.iter().map(|at| &self.rows[*at]), eval)
    }

    /// Returns unknown if one of `rows` equals `left` in every position where neither is NULL, and false
    /// otherwise.
    fn may_equal<'r>(
        &self,
        left: &[Datum],
        rows: impl Iterator<Item = &'r Row>,
        eval: &EvalContext,
    ) -> Result<Option<bool>> {
        'rows: for row in rows {
            for ((l, r), comparer) in left.iter().zip(row).zip(&self.comparers) {
                if *l != Datum::Null && *r != Datum::Null && comparer.order(l, r, eval)?.is_ne() {
                    continue 'rows;
                }
            }
            return Ok(None);
        }
        Ok(Some(false))
    }
}

/// Reduces single-column rows to the ones that decide any ANY or ALL comparison: the minimum, the maximum,
/// and one NULL if present.
pub(crate) fn extremes(
    rows: impl Iterator<Item = Row>,
    comparer: &Comparer,
    eval: &EvalContext,
) -> Result<Vec<Row>> {
    let (mut ends, mut null): (Vec<Row>, _) = (Vec::new(), None);
    for row in rows {
        match &mut ends[..] {
            _ if row[0] == Datum::Null => null = Some(row),
            [least, _] if comparer.order(&row[0], &least[0], eval)?.is_lt() => *least = row,
            [_, greatest] if comparer.order(&row[0], &greatest[0], eval)?.is_gt() => *greatest = row,
            [] => ends = vec![row.clone(), row],
            _ => {}
        }
    }
    ends.extend(null);
    Ok(ends)
}
