//! Slot allocation for a query block. A slot is a position in the block's rows, and is assigned to a column
//! when the column is first referenced.

use ilmenite_expr::{ColumnName, Expr, Op};
use ilmenite_plan::Slot;
use ilmenite_types::FieldType;

use super::block::QueryBlock;
use super::source::{SourceKind, ViewColumn};

impl QueryBlock {
    /// Returns the slot of a column, allocating the slot on first use.
    pub(crate) fn slot(&mut self, source: usize, column: usize) -> Slot {
        if let Some(slot) = self.sources[source].slot_of(column) {
            return slot;
        }
        let slot = self.new_slot(source);
        let source = &mut self.sources[source];
        match source.slots.get_mut(column) {
            Some(given) => *given = Some(slot),
            None => source.hidden.push((column, slot)),
        }
        slot
    }

    pub(crate) fn new_slot(&mut self, source: usize) -> Slot {
        let slot = self.width;
        self.width += 1;
        self.owners.push(source);
        slot
    }

    /// Returns the slot that holds the storage key of a table's row, allocating the slot on first use.
    pub(crate) fn key_slot(&mut self, source: usize) -> Slot {
        if let Some(slot) = self.sources[source].key_slot {
            return slot;
        }
        let slot = self.new_slot(source);
        self.sources[source].key_slot = Some(slot);
        slot
    }

    /// Returns the slot that holds the encoded value of a table's row, allocating the slot on first use.
    pub(crate) fn raw_slot(&mut self, source: usize) -> Slot {
        if let Some(slot) = self.sources[source].raw_slot {
            return slot;
        }
        let slot = self.new_slot(source);
        self.sources[source].raw_slot = Some(slot);
        slot
    }

    /// Returns an expression that reads the column, and marks the column as used.
    pub(crate) fn column_expr(&mut self, source: usize, column: usize) -> Expr {
        if let SourceKind::View { columns } = &self.sources[source].kind {
            let stands_for = columns[column].0.clone();
            // A column of a merged view has no slot of its own, because it is read from the view's tables.
            // Store a placeholder slot to mark the column as used.
            self.sources[source].slots[column] = Some(usize::MAX);
            return match stands_for {
                ViewColumn::Column(source, column) => self.column_expr(source, column),
                ViewColumn::Computed(expr) => expr,
            };
        }
        let slot = self.slot(source, column);
        let source = &self.sources[source];
        let (name, ty) = source.column(column);
        let shown = match source.database.as_deref() {
            Some(database) if !source.alias.is_empty() => format!("{database}.{}.{name}", source.alias),
            _ if source.alias.is_empty() => name.to_owned(),
            _ => format!("{}.{name}", source.alias),
        };
        let expr = Expr::column(slot, ty.clone(), &shown);
        match &source.kind {
            SourceKind::Derived { columns, .. } | SourceKind::Lateral { columns, .. } => {
                expr.with_coercibility(columns[column].coercibility)
            }
            _ => expr,
        }
    }

    /// Maps a column of a merged view's underlying table to the view column through which the query sees it.
    /// Other columns are returned unchanged.
    pub(crate) fn as_named(&self, source: usize, column: usize) -> (usize, usize) {
        let view = self.sources[source].read_for;
        let Some((view, SourceKind::View { columns })) = view.map(|view| (view, &self.sources[view].kind))
        else {
            return (source, column);
        };
        let is_it = |(of_view, _): &(ViewColumn, FieldType)| matches!(of_view, ViewColumn::Column(s, c) if (*s, *c) == (source, column));
        match columns.iter().position(is_it) {
            Some(column) => self.as_named(view, column),
            None => (source, column),
        }
    }

    /// Resolves a view column to the underlying table column, if the view column is a plain column reference.
    /// Other columns are returned unchanged.
    pub(crate) fn behind(&self, source: usize, column: usize) -> (usize, usize) {
        match &self.sources[source].kind {
            SourceKind::View { columns } => match columns[column].0 {
                ViewColumn::Column(source, column) => self.behind(source, column),
                ViewColumn::Computed(_) => (source, column),
            },
            _ => (source, column),
        }
    }

    /// Returns whether the FROM entry `source` is `other`, or was added by merging the view `other`, directly
    /// or through nested views.
    pub(crate) fn belongs_to(&self, source: usize, other: usize) -> bool {
        source == other
            || self.sources[source]
                .read_for
                .is_some_and(|view| self.belongs_to(view, other))
    }

    /// Returns the source index and column index to which `slot` is assigned.
    pub(crate) fn owner(&self, slot: Slot) -> Option<(usize, usize)> {
        let source = *self.owners.get(slot)?;
        Some((source, self.sources[source].column_at(slot)?))
    }

    /// Returns whether `expr` is a column to which `name` can refer.
    pub(crate) fn is_called(&self, expr: &Expr, name: &ColumnName<'_>) -> bool {
        let sources = self.sources.iter().enumerate();
        sources
            .filter(|(_, source)| source.is_called(name))
            .filter_map(|(at, source)| {
                Some((
                    at,
                    source
                        .find(name.column)
                        .or_else(|| source.find_row_id(name.column))?,
                ))
            })
            .any(|(source, column)| self.stands_for(source, column, expr))
    }

    /// Returns whether the given column resolves to `expr`. Several columns of a view may resolve to the same
    /// expression.
    fn stands_for(&self, source: usize, column: usize, expr: &Expr) -> bool {
        let (source, column) = self.behind(source, column);
        match (&self.sources[source].kind, &expr.op) {
            (SourceKind::View { columns }, _) => {
                matches!(&columns[column].0, ViewColumn::Computed(computed) if computed == expr)
            }
            (_, Op::Column { slot, .. }) => self.owner(*slot) == Some((source, column)),
            _ => false,
        }
    }

    /// Returns all slots (row positions) that a FROM entry fills.
    pub(crate) fn slots_of(&self, source: usize) -> Vec<Slot> {
        (0..self.width)
            .filter(|slot| self.owners[*slot] == source)
            .collect()
    }

    /// Returns the position and slot of each column of a source that the query uses.
    pub(crate) fn used_columns(&self, source: usize) -> Vec<(usize, Slot)> {
        let slots = self.sources[source].slots.iter().enumerate();
        slots
            .filter_map(|(column, slot)| Some((column, (*slot)?)))
            .chain(self.sources[source].hidden.iter().copied())
            .collect()
    }
}
