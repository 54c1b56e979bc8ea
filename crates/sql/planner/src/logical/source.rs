//! The entries of a FROM clause.

use std::sync::Arc;

use ilmenite_catalog::{ColumnInfo, IndexInfo, SchemaState, TableInfo, TableRef};
use ilmenite_expr::{Coercibility, ColumnName, Expr};
use ilmenite_plan::{LockMode, PrivilegeExtent, ResolvedTable, ResultColumn, Slot, VirtualTable};
use ilmenite_types::{FieldType, TypeCode};

use super::hints::IndexHints;
use super::query::LogicalQuery;

/// The definition of a column of a merged view, in terms of the query block into which the view's tables were
/// merged.
#[derive(Debug, Clone)]
pub(crate) enum ViewColumn {
    /// A plain column, given as source index and column index.
    Column(usize, usize),
    Computed(Expr),
}

#[derive(Clone)]
pub(crate) enum SourceKind {
    Table(ResolvedTable),
    Virtual {
        table: Arc<dyn VirtualTable>,
    },
    Derived {
        /// `None` after physical planning has taken the query, and for the source columns of an INSERT.
        query: Option<Box<LogicalQuery>>,
        columns: Vec<DerivedColumn>,
    },
    /// A lateral derived table, which references preceding tables. It runs as a subquery for each of their
    /// rows.
    Lateral {
        subquery: usize,
        columns: Vec<DerivedColumn>,
    },
    /// A merged view. Its underlying tables are separate sources in the same block.
    View {
        columns: Vec<(ViewColumn, FieldType)>,
    },
    /// The row that an INSERT would have written, as seen by ON DUPLICATE KEY UPDATE.
    NewRow {
        table: TableRef,
        names: Option<Vec<String>>,
    },
}

/// A column of a derived table.
#[derive(Clone)]
pub(crate) struct DerivedColumn {
    pub name: String,
    pub field_type: FieldType,
    pub coercibility: Coercibility,
    /// Whether the column is reported to clients as NOT NULL. See [`ResultColumn::never_null`].
    pub never_null: bool,
}

impl DerivedColumn {
    pub(crate) fn of(column: &ResultColumn, name: String) -> DerivedColumn {
        DerivedColumn {
            name,
            field_type: column.field_type.clone(),
            coercibility: column.coercibility,
            never_null: column.never_null,
        }
    }
}

/// A row source in the FROM clause, such as a table, view or derived table.
#[derive(Clone)]
pub(crate) struct Source {
    pub alias: String,
    pub database: Option<String>,
    pub kind: SourceKind,
    /// The slot of each column, or `None` if the column has not been referenced.
    pub slots: Vec<Option<Slot>>,
    /// The position and slot of each hidden column that the query uses. Hidden columns are the generated
    /// columns behind expression indexes, and those that `QueryBlock::expose` adds.
    pub hidden: Vec<(usize, Slot)>,
    /// The slot for the row's encoded storage key, if the plan needs the key.
    pub key_slot: Option<Slot>,
    /// The slot for the row's encoded stored value, if the plan needs the value.
    pub raw_slot: Option<Slot>,
    pub lock: Option<LockMode>,
    pub hints: IndexHints,
    /// Whether the user has the SELECT privilege on the whole table or only on some columns.
    pub readable: PrivilegeExtent,
    /// The columns of a merged INVOKER view that are computed from columns which the user may not read.
    pub denied: Vec<usize>,
    /// The view definition, if this source is a view.
    pub view: Option<ResolvedTable>,
    /// If this table was added to the query by merging a view, the index of that view among the block's FROM
    /// entries. The query cannot refer to such a table by name.
    pub read_for: Option<usize>,
}

impl Source {
    /// Creates a source of `width` columns, none of which is used yet.
    pub(crate) fn new(alias: String, database: Option<String>, width: usize, kind: SourceKind) -> Source {
        Source {
            alias,
            database,
            kind,
            slots: vec![None; width],
            hidden: Vec::new(),
            key_slot: None,
            raw_slot: None,
            lock: None,
            hints: IndexHints::default(),
            readable: PrivilegeExtent::Table,
            denied: Vec::new(),
            view: None,
            read_for: None,
        }
    }

    /// Returns the query of a derived table.
    pub(crate) fn query(&self) -> Option<&LogicalQuery> {
        match &self.kind {
            SourceKind::Derived { query, .. } => query.as_deref(),
            _ => None,
        }
    }

    pub(crate) fn query_mut(&mut self) -> Option<&mut LogicalQuery> {
        match &mut self.kind {
            SourceKind::Derived { query, .. } => query.as_deref_mut(),
            _ => None,
        }
    }

    pub(crate) fn find_row_id(&self, name: &str) -> Option<usize> {
        row_id_column(&self.table()?.info, name)
    }

    pub(crate) fn column_count(&self) -> usize {
        self.slots.len()
    }

    /// Returns whether `*` includes the column at position `at`, which it does unless that is INVISIBLE.
    pub(crate) fn is_listed(&self, at: usize) -> bool {
        self.table().is_none_or(|table| !table.info.columns[at].invisible)
    }

    /// Returns the positions of the columns that `*` stands for.
    pub(crate) fn listed_columns(&self) -> impl Iterator<Item = usize> {
        (0..self.column_count()).filter(|at| self.is_listed(*at))
    }

    /// Returns the name and type of the column at position `at`.
    pub(crate) fn column(&self, at: usize) -> (&str, &FieldType) {
        match &self.kind {
            SourceKind::Table(ResolvedTable { info, .. }) => {
                let ColumnInfo { name, field_type, .. } = &info.columns[at];
                (&name.original, field_type)
            }
            SourceKind::NewRow { table, names } => {
                let ColumnInfo { name, field_type, .. } = &table.columns[at];
                match names {
                    Some(names) => (&names[at], field_type),
                    None => (&name.original, field_type),
                }
            }
            SourceKind::Virtual { table } => {
                let column = &table.columns()[at];
                (column.name, &column.field_type)
            }
            SourceKind::Derived { columns, .. } | SourceKind::Lateral { columns, .. } => {
                (&columns[at].name, &columns[at].field_type)
            }
            SourceKind::View { columns } => {
                let name = self
                    .view
                    .as_ref()
                    .map(|view| &*view.info.columns[at].name.original);
                (name.unwrap_or_default(), &columns[at].1)
            }
        }
    }

    /// Returns the slot of a column, or `None` if the query does not use the column.
    pub(crate) fn slot_of(&self, column: usize) -> Option<Slot> {
        match self.slots.get(column) {
            Some(slot) => *slot,
            None => self
                .hidden
                .iter()
                .find(|(at, _)| *at == column)
                .map(|(_, slot)| *slot),
        }
    }

    /// Returns the position of the column to which `slot` is assigned.
    pub(crate) fn column_at(&self, slot: Slot) -> Option<usize> {
        let mut hidden = self.hidden.iter();
        let shown = self.slots.iter().position(|given| *given == Some(slot));
        shown.or_else(|| Some(hidden.find(|(_, given)| *given == slot)?.0))
    }

    pub(crate) fn columns_used(&self) -> impl Iterator<Item = usize> {
        let slots = self.slots.iter().enumerate();
        slots.filter_map(|(column, slot)| slot.map(|_| column))
    }

    /// Returns whether the table qualifier of `name`, if any, matches this source.
    pub(crate) fn is_called(&self, name: &ColumnName<'_>) -> bool {
        self.read_for.is_none() && name.table.is_none_or(|table| self.is_named(name.schema, table))
    }

    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        (0..self.column_count()).find(|at| same_name(self.column(*at).0, name))
    }

    /// Returns whether a table name used outside the FROM clause refers to this source.
    pub(crate) fn is_named(&self, database: Option<&str>, table: &str) -> bool {
        let same_database = |wanted| {
            self.database
                .as_deref()
                .is_some_and(|database| same_name(database, wanted))
        };
        self.read_for.is_none() && same_name(&self.alias, table) && database.is_none_or(same_database)
    }

    /// Returns the table or view that this FROM entry refers to, as written in the statement.
    pub(crate) fn named_table(&self) -> Option<&ResolvedTable> {
        self.view.as_ref().or_else(|| self.table())
    }

    pub(crate) fn table(&self) -> Option<&ResolvedTable> {
        match &self.kind {
            SourceKind::Table(table) => Some(table),
            _ => None,
        }
    }
}

/// Returns whether two identifiers are equal, ignoring case.
pub fn same_name(a: &str, b: &str) -> bool {
    let in_any_letters = || !(a.is_ascii() && b.is_ascii()) && a.to_lowercase() == b.to_lowercase();
    // An empty name matches nothing. An INSERT through a view relies on this to hide the base table columns
    // that the view does not expose.
    !a.is_empty() && (a.eq_ignore_ascii_case(b) || in_any_letters())
}

/// Returns the column for which `name` stands if it is `_rowid`. As in MySQL, that is the primary key, or else the
/// first unique key without NULLs, provided that the key is one integer column.
pub(crate) fn row_id_column(table: &TableInfo, name: &str) -> Option<usize> {
    if !name.eq_ignore_ascii_case("_rowid") {
        return None;
    }
    let column = table.handle_column().or_else(|| {
        let mut keys = table.indexes.iter().filter(|index| is_unique_key(table, index));
        match &table.primary_index().or_else(|| keys.next())?.columns[..] {
            [only] => Some(&table.columns[only.offset]),
            _ => None,
        }
    })?;
    let ty = &column.field_type;
    // An INSERT through a view clears the names of the columns that the view hides.
    let is_visible = !column.generated.hidden && !column.name.original.is_empty();
    (is_visible && (ty.is_integer() || matches!(ty.tp, TypeCode::Year | TypeCode::Bit)))
        .then_some(column.offset)
}

/// Returns whether the index guarantees that no two rows agree in its columns.
pub(crate) fn is_unique_key(table: &TableInfo, index: &IndexInfo) -> bool {
    index.unique
        && index.has_each_row()
        && index.state == SchemaState::Public
        && index
            .columns
            .iter()
            .all(|part| part.length < 0 && table.columns[part.offset].field_type.is_not_null())
}
