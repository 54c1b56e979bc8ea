//! Loose index scans: where one row of each group will do, and an index has the groups one after another, the rest of each is skipped.

use std::sync::Arc;

use ilmenite_catalog::IndexInfo;
use ilmenite_error::Result;
use ilmenite_expr::{AggregateKind, Expr, Op};
use ilmenite_types::FieldFlags;

use super::Request;
use crate::binder::Binder;
use crate::condition::{Needs, keeps_groups};
use crate::{Node, NodeKind, Path, cost};

impl Binder<'_> {
    /// Enough of a table's rows for its groups by `keys` and their aggregates, where that costs less than all.
    pub(crate) fn skip_scan(&mut self, request: &Request<'_>, keys: &[&Expr]) -> Result<Option<Node>> {
        let Request { level, source, .. } = *request;
        let Some((index, reverse)) = self.index_of_groups(request, keys) else {
            return Ok(None);
        };
        let Some(groups) = self.distinct(level, keys.iter().copied()) else {
            return Ok(None);
        };
        if cost::skipped(groups) >= self.choose_path(request)?.cost {
            return Ok(None);
        }
        let hinted = self.blocks[level].sources[source].hints.only.replace(vec![index]);
        let choice = self.choose_path(request);
        self.blocks[level].sources[source].hints.only = hinted;
        let choice = choice?;
        if !matches!(
            choice.path,
            Path::Index {
                covering: true,
                point: false,
                ..
            }
        ) {
            return Ok(None);
        }
        let rows = choice.rows.min(groups);
        let mut scan = self.table_scan(level, source, choice)?;
        (scan.skip, scan.reverse, scan.scan_rows) = (Some(keys.len()), reverse, scan.scan_rows.min(groups));
        Ok(Some(Node::new(rows, NodeKind::Table(Arc::new(scan)))))
    }

    /// The name of an index that begins with the keys, and whether it is the last entry of each group that counts.
    fn index_of_groups(&self, request: &Request<'_>, keys: &[&Expr]) -> Option<(String, bool)> {
        let block = &self.blocks[request.level];
        let source = &block.sources[request.source];
        let info = &source.table()?.info;
        let column_of = |expr: &Expr| match expr.op {
            Op::Column { slot, .. } => source.column_at(slot),
            _ => None,
        };
        let grouped: Vec<usize> = keys.iter().map(|key| column_of(key)).collect::<Option<_>>()?;
        // NULLs come first, and are no minimum.
        let (next, reverse) = match &block.aggregates[..] {
            [] => (None, false),
            [call] => {
                let arg = call.args.first().filter(|arg| arg.is_ordered_as_key())?;
                let has_values = arg.field_type().flags.has(FieldFlags::NOT_NULL);
                match call.kind {
                    AggregateKind::Max => (Some(column_of(arg)?), true),
                    AggregateKind::Min if has_values => (Some(column_of(arg)?), false),
                    _ => return None,
                }
            }
            _ => return None,
        };
        let mut read = Vec::new();
        for condition in request.conditions {
            if condition.is_volatile() || !keeps_groups(condition) || !Needs::of([condition]).nothing() {
                return None;
            }
            self.columns_read(request.level, request.source, condition, &mut read);
        }
        if !read.iter().all(|column| grouped.contains(column)) {
            return None;
        }
        let fits = |index: &&IndexInfo| {
            let plain = index
                .columns
                .iter()
                .take_while(|part| part.length < 0 && !part.descending);
            let columns: Vec<usize> = plain.map(|part| part.offset).collect();
            columns
                .get(..keys.len())
                .is_some_and(|first| first.iter().all(|column| grouped.contains(column)))
                && next.is_none_or(|next| columns.get(keys.len()) == Some(&next))
                && !index.is_global()
                && !index.multi_valued
                && source
                    .hints
                    .only
                    .as_ref()
                    .is_none_or(|only| only.contains(&index.name.lower))
        };
        Some((info.indexes.iter().find(fits)?.name.lower.clone(), reverse))
    }
}
