//! Keeps the first rows of a sort order.

use std::cmp::Ordering;

use ilmenite_types::{Collation, Error};

use super::scan::{PairDecoder, Row};
use crate::dag::MAX_TOP_N;
use crate::datum::Value;
use crate::tipb;

struct SortColumn {
    offset: usize,
    collation: Collation,
    descending: bool,
}

pub(super) struct TopN {
    keys: Vec<SortColumn>,
    limit: usize,
    /// The candidates. They are cut down to `limit` whenever there are twice as many.
    rows: Vec<Row>,
    /// Whether the first `limit` candidates are sorted, so that the last of them excludes later rows.
    has_cutoff: bool,
}

impl TopN {
    pub(super) fn new(top_n: &tipb::TopN, scan: &mut PairDecoder) -> Result<TopN, String> {
        if top_n.limit > MAX_TOP_N {
            return Err(format!("the limit of a top-N must not exceed {MAX_TOP_N}"));
        }
        let mut keys = Vec::new();
        for item in &top_n.order_by {
            let (offset, collation) = scan.key_column(item.expr.as_ref().ok_or("a sort key is missing")?)?;
            keys.push(SortColumn {
                offset,
                collation,
                descending: item.desc,
            });
        }
        Ok(TopN {
            keys,
            limit: top_n.limit as usize,
            rows: Vec::new(),
            has_cutoff: false,
        })
    }

    pub(super) fn push(&mut self, row: &Row) -> Result<(), Error> {
        for key in &self.keys {
            row.value(key.offset)?;
        }
        if self.limit == 0
            || (self.has_cutoff && compare(&self.keys, row, &self.rows[self.limit - 1]).is_ge())
        {
            return Ok(());
        }
        self.rows.push(row.clone());
        if self.rows.len() >= 2 * self.limit {
            self.cut();
            self.has_cutoff = true;
        }
        Ok(())
    }

    fn cut(&mut self) {
        self.rows.sort_by(|a, b| compare(&self.keys, a, b));
        self.rows.truncate(self.limit);
    }

    /// Removes and returns the first rows, in order.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Row> {
        self.cut();
        self.has_cutoff = false;
        self.rows.drain(..)
    }
}

fn compare(keys: &[SortColumn], a: &Row, b: &Row) -> Ordering {
    let by_key = |key: &SortColumn| {
        // `push` has checked that the keys can be decoded.
        let (a, b) = (a.value(key.offset), b.value(key.offset));
        let order = a
            .unwrap_or(Value::Null)
            .compare(&b.unwrap_or(Value::Null), key.collation);
        if key.descending { order.reverse() } else { order }
    };
    keys.iter()
        .map(by_key)
        .find(|order| order.is_ne())
        .unwrap_or(Ordering::Equal)
}
