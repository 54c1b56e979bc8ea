//! Describes a scan to the coprocessor: its columns, and the predicates that can be pushed down.

use std::sync::Arc;

use ilmenite_catalog::TableInfo;
use ilmenite_codec::{HIDDEN_HANDLE_ID, HandleEncoder, HandleLayout, RowColumn};
use ilmenite_coprocessor::{Dag, Expr as RemoteExpr, Output, Source};
use ilmenite_expr::{EvalContext, Expr};
use ilmenite_table::{handle_layout, index_layout, row_column};
use ilmenite_types::{FieldType, TypeCode};

use super::translate::Translator;
use super::{Pushdown, Reduction};
use crate::{AccessPath, Slot, TableScan};

/// A scan with its predicates, before the coprocessor's output is chosen.
pub(super) struct PushedSource<'s> {
    scan: &'s Arc<TableScan>,
    source: Source,
    /// The columns that the coprocessor reads. The first ones correspond to `slots`.
    columns: Vec<RowColumn>,
    slots: Vec<Slot>,
    /// The positions in `columns` of the key columns that the caller asked for.
    pub(super) key_columns: Vec<usize>,
    filters: Vec<RemoteExpr>,
    is_pushed: Vec<bool>,
}

impl<'s> PushedSource<'s> {
    /// Describes the scan's columns, and `keys` in addition. Returns `None` if the coprocessor cannot read
    /// them through the scan's access path.
    pub(super) fn new(scan: &'s Arc<TableScan>, keys: Vec<RowColumn>, eval: &EvalContext) -> Option<Self> {
        if !scan.suits_pushdown() {
            return None;
        }
        let entries = scan.readers.entries.as_ref();
        let (mut columns, mut slots) = (Vec::new(), Vec::new());
        for (column, slot) in &scan.columns {
            if entries.is_none_or(|entries| entries.slots.contains(slot)) {
                columns.push(row_column(&scan.table.columns[*column]).ok()?);
                slots.push(*slot);
            }
        }
        let mut key_columns = Vec::with_capacity(keys.len());
        for key in keys {
            let known = columns.iter().position(|column| column.id == key.id);
            key_columns.push(known.unwrap_or(columns.len()));
            columns.extend(known.is_none().then_some(key));
        }
        let source = match &scan.path {
            AccessPath::Table { .. } => Source::table(&columns, &handle_layout(&scan.table).ok()?)?,
            AccessPath::Index { index, .. } => {
                let layout = index_layout(&scan.table, scan.table.index_by_id(*index)?).ok()?;
                Source::index(&columns, &layout)?
            }
        };
        let mut pushed = PushedSource {
            scan,
            source,
            columns,
            slots,
            key_columns,
            filters: Vec::new(),
            is_pushed: Vec::new(),
        };
        // A volatile predicate must see the same rows as without push-down, so nothing may overtake it.
        let mut is_after_volatile = false;
        for condition in conditions_of(scan) {
            is_after_volatile |= condition.is_volatile();
            let filter = (!is_after_volatile).then(|| pushed.translator(eval).conjunct(condition));
            let filter = filter
                .flatten()
                .filter(|filter| pushed.source.supports_filter(filter));
            pushed.is_pushed.push(filter.is_some());
            pushed.filters.extend(filter);
        }
        Some(pushed)
    }

    pub(super) fn translator<'t>(&'t self, eval: &'t EvalContext) -> Translator<'t> {
        Translator {
            columns: &self.columns,
            slots: &self.slots,
            eval,
        }
    }

    /// Returns the position among the coprocessor's columns and the type of the column in `slot`.
    pub(super) fn column(&self, slot: Slot) -> Option<(usize, &FieldType)> {
        let at = self.slots.iter().position(|own| *own == slot)?;
        Some((at, self.column_type(at)))
    }

    pub(super) fn column_type(&self, at: usize) -> &FieldType {
        &self.columns[at].field_type
    }

    pub(super) fn is_all_pushed(&self) -> bool {
        self.is_pushed.iter().all(|is_pushed| *is_pushed)
    }

    /// Returns whether the coprocessor can drop rows, or columns of a table's rows.
    pub(super) fn saves_transfer(&self) -> bool {
        let stored = self
            .scan
            .table
            .columns
            .iter()
            .filter(|column| !column.is_virtual());
        let is_table = matches!(self.scan.path, AccessPath::Table { .. });
        !self.filters.is_empty() || (is_table && self.slots.len() < stored.count())
    }

    fn local(&self) -> impl Iterator<Item = &Expr> {
        let conditions = conditions_of(self.scan).iter().zip(&self.is_pushed);
        conditions.filter_map(|(condition, is_pushed)| (!is_pushed).then_some(condition))
    }

    /// Returns the columns that are `needed` or that a local predicate reads, and their slots.
    pub(super) fn outputs(&self, needed: &dyn Fn(Slot) -> bool) -> (Vec<usize>, Vec<Slot>) {
        let mut read = Vec::new();
        self.local().for_each(|condition| condition.slots(&mut read));
        let slots = self.slots.iter().copied().enumerate();
        slots
            .filter(|(_, slot)| needed(*slot) || read.contains(slot))
            .unzip()
    }

    /// Compiles the program. `slots` has the destination of each of the output's values.
    pub(super) fn finish(self, output: Output, slots: Vec<Slot>, reduction: Reduction) -> Option<Pushdown> {
        let local = self.local().cloned().collect();
        let least_width = match &reduction {
            Reduction::Groups { order_from, .. } => *order_from,
            _ => self.scan.width,
        };
        let dag = Dag {
            source: self.source,
            reverse: self.scan.reverse,
            filters: self.filters,
            output,
        };
        Some(Pushdown {
            scan: self.scan.clone(),
            program: dag.compile()?,
            local,
            width: slots.iter().map(|slot| slot + 1).fold(least_width, usize::max),
            slots,
            reduction,
            is_pushed: self.is_pushed,
        })
    }
}

/// Returns whether the scan reads an index and then fetches the rows.
pub(super) fn is_lookup(scan: &TableScan) -> bool {
    matches!(scan.path, AccessPath::Index { covering: false, .. })
}

/// Returns the predicates on the rows or index entries in the scan's key ranges.
pub(super) fn conditions_of(scan: &TableScan) -> &[Expr] {
    match is_lookup(scan) {
        true => &scan.index_filter,
        false => &scan.filter,
    }
}

/// Returns the columns of a table's row handle, with the encoder if it is a common handle. Returns `None` if
/// the handle is opaque or holds only a prefix of a column.
pub(super) fn handle_columns(table: &TableInfo) -> Option<(Vec<RowColumn>, Option<HandleEncoder>)> {
    let column = |id| row_column(table.column_by_id(id)?).ok();
    match handle_layout(table).ok()? {
        HandleLayout::Int { column: Some(id), .. } => Some((vec![column(id)?], None)),
        HandleLayout::Int { column: None, .. } => {
            let hidden = RowColumn::new(HIDDEN_HANDLE_ID, FieldType::new(TypeCode::LongLong));
            Some((vec![hidden], None))
        }
        HandleLayout::Common { columns } => {
            if columns.is_empty() || columns.iter().any(|part| part.prefix_len.is_some()) {
                return None;
            }
            let parts = columns.iter().map(|part| column(part.id));
            Some((
                parts.collect::<Option<_>>()?,
                Some(HandleEncoder::new(&columns).ok()?),
            ))
        }
    }
}

/// Returns the columns by which the scanned keys of one partition are sorted, or `None` if a key holds only a
/// prefix of a column or sorts it in descending order.
pub(super) fn key_columns(scan: &TableScan) -> Option<Vec<RowColumn>> {
    let mut columns = Vec::new();
    if let AccessPath::Index { index, .. } = &scan.path {
        for part in &scan.table.index_by_id(*index)?.columns {
            if part.length >= 0 || part.descending {
                return None;
            }
            columns.push(row_column(&scan.table.columns[part.offset]).ok()?);
        }
    }
    columns.extend(handle_columns(&scan.table)?.0);
    Some(columns)
}
