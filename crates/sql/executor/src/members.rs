//! What is kept of the rows of a subquery that values are compared with: for IN a hash table, for ANY and ALL the extremes.

use std::sync::Arc;

use ahash::AHashSet;
use ilmenite_error::Result;
use ilmenite_expr::{Comparer, EvalContext, append_group_key};
use ilmenite_types::Datum;

use crate::result::Row;

pub(crate) struct Members {
    comparers: Vec<Comparer>,
    keys: AHashSet<Vec<u8>>,
    /// Each once.
    pub(crate) rows: Arc<Vec<Row>>,
    /// Which of them have a NULL: whether they equal something is not known.
    partly_null: Vec<usize>,
}

impl Members {
    pub(crate) fn new(comparers: &[Comparer]) -> Members {
        Members {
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

    /// The row as it is kept, unless an equal one is.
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

    /// Is an equal row kept? NULLs are equal here.
    pub(crate) fn keeps(&self, row: &[Datum], eval: &EvalContext) -> Result<bool> {
        Ok(self.keys.contains(&self.key(row, eval)?))
    }

    /// IN, with SQL's three values.
    pub(crate) fn has(&self, left: &[Datum], eval: &EvalContext) -> Result<Option<bool>> {
        if left.contains(&Datum::Null) {
            return self.may_equal(left, self.rows.iter(), eval);
        }
        if !self.keys.is_empty() && self.keys.contains(&self.key(left, eval)?) {
            return Ok(Some(true));
        }
        self.may_equal(left, self.partly_null.iter().map(|at| &self.rows[*at]), eval)
    }

    /// Unknown if one of the rows differs in nothing but NULLs, else false.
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

/// Of rows of one value, those that decide any comparison with all of them: the least, the greatest, and a NULL.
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
