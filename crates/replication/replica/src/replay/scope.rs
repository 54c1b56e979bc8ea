//! Decides which events of a transaction apply to a table, given when the table was copied.

use ilmenite_binlog::{Query, TableMap};
use ilmenite_catalog::{Catalog, SchemaView};
use ilmenite_error::Result;

use crate::ddl::{Effect, Footprint, differs_in_case};
use crate::detached::{TableKey, foreign_keys};
use crate::filter::{Filter, same_name};
use crate::position::Position;
use crate::spool::TransactionStart;
use crate::state::{ApplyMode, State};
use crate::statement::check_dml;

/// The flag of a table map whose first column is a generated invisible primary key.
const GENERATED_KEY_FLAG: u16 = 1 << 2;
const GENERATED_KEY_COLUMN: &str = "my_row_id";

/// The relation of a table's contents to one transaction of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TableState {
    /// The table has exactly the transactions before this one.
    Current,
    /// The table got the transaction before the applier was rewound.
    Applied,
    Detached,
    /// The transaction ran during the table's copy. It has no mode if it precedes the table's snapshot.
    Copied(Option<ApplyMode>),
}

impl TableState {
    fn mode(self) -> Option<ApplyMode> {
        match self {
            TableState::Current => Some(ApplyMode::Strict),
            TableState::Copied(mode) => mode,
            TableState::Applied | TableState::Detached => None,
        }
    }
}

/// The channel's rules for one transaction.
pub(super) struct Scope<'a> {
    pub state: &'a mut State,
    pub start: &'a TransactionStart,
    /// The filter for names as the source spells them.
    pub filter: &'a Filter,
    pub catalog: &'a Catalog,
}

impl Scope<'_> {
    fn precedes(&self, position: Option<&Position>) -> bool {
        position.is_some_and(|position| position.includes(self.start.id, &self.start.position))
    }

    /// Returns whether the applier passed this transaction before it was rewound.
    pub(super) fn is_repeated(&self) -> bool {
        self.precedes(self.state.progress.detached.rewound_from.as_ref())
    }

    /// Returns whether the transaction ended before the copy of the tables began.
    pub(super) fn precedes_copy(&self) -> bool {
        self.precedes(self.state.config.catch_up.copy_start.as_ref())
    }

    fn table_state(&self, database: &str, table: &str) -> TableState {
        let (catch_up, detached) = (&self.state.config.catch_up, &self.state.progress.detached.tables);
        let key = || TableKey::new(database, table);
        if !detached.is_empty() && detached.contains(&key()) {
            return TableState::Detached;
        }
        if self.precedes(catch_up.idempotent_until.as_ref())
            && catch_up
                .tables
                .as_ref()
                .is_none_or(|tables| tables.contains(&key()))
        {
            let mut starts = catch_up.table_starts.iter();
            let snapshot = starts.find(|it| same_name(&it.table, table) && same_name(&it.database, database));
            return TableState::Copied(match snapshot {
                Some(snapshot) => (!self.precedes(Some(&snapshot.position))).then_some(ApplyMode::Strict),
                None => Some(ApplyMode::Idempotent),
            });
        }
        match self.is_repeated() {
            true => TableState::Applied,
            false => TableState::Current,
        }
    }

    pub(super) fn is_during_copy(&self, map: &TableMap) -> bool {
        matches!(self.table_state(&map.database, &map.table), TableState::Copied(_))
    }

    fn mode(&self, database: &str, table: &str) -> Option<ApplyMode> {
        self.filter
            .follows(database, table)
            .then(|| self.table_state(database, table).mode())
            .flatten()
    }

    /// Returns the mode for the rows of a table, or `None` if they are dropped.
    pub(super) fn rows_mode(&mut self, map: &TableMap) -> Result<Option<ApplyMode>> {
        let Some(mode) = self.mode(&map.database, &map.table) else {
            return Ok(None);
        };
        let view = self.catalog.view();
        let Some(table) = view.table(&map.database, &map.table) else {
            return Ok(Some(mode));
        };
        let is_same_database = view
            .schema_of(table.id)
            .is_some_and(|schema| schema.name.original == map.database);
        if is_case_sensitive(self.state) && !(is_same_database && table.name.original == map.table) {
            // A migration reports the other table as not migrated.
            return match is_same_database && self.state.config.may_detach {
                true => Ok(None),
                false => Err(differs_in_case(&format!("{}.{}", map.database, map.table))),
            };
        }
        // A source that hides generated keys also omits them from the CREATE TABLE in its log.
        if map.flags & GENERATED_KEY_FLAG != 0
            && self.state.config.may_detach
            && table.column(GENERATED_KEY_COLUMN).is_none()
        {
            self.detach(
                vec![TableKey::new(&map.database, &map.table)],
                "the source has generated a primary key",
            );
            return Ok(None);
        }
        Ok(Some(mode))
    }

    /// Fails if statement-format DML may have changed rows that the applier needs.
    pub(super) fn check_dml(&self, query: &Query) -> Result<()> {
        check_dml(
            query,
            &|database, table| self.mode(database, table).is_some(),
            (!self.is_repeated()).then_some(self.filter),
        )
    }

    /// Returns whether the applier runs a statement. If the statement uses a table whose copy may or may not
    /// have its result, this detaches the tables that the statement changes.
    pub(super) fn admit(&mut self, footprint: &Footprint) -> bool {
        let state_of = |key: &TableKey| self.table_state(&key.database, &key.table);
        let states = || footprint.changed.iter().map(state_of);
        let is_uncertain = |state| matches!(state, TableState::Detached | TableState::Copied(_));
        let is_new = !self.is_repeated();
        match footprint.effect {
            Effect::Truncate => states().all(|state| state.mode().is_some()),
            Effect::CreateTrigger => is_new && states().all(|state| state != TableState::Detached),
            _ if !states()
                .chain(footprint.template.iter().map(state_of))
                .any(is_uncertain) =>
            {
                is_new
            }
            effect => {
                self.detach_footprint(
                    footprint,
                    "the source changed a table's definition during its copy",
                );
                is_new && effect == Effect::DropDatabase
            }
        }
    }

    pub(super) fn detach_footprint(&mut self, footprint: &Footprint, reason: &str) {
        let tables = footprint.changed.iter().chain(&footprint.children);
        let is_attached = |key: &&TableKey| {
            matches!(
                self.table_state(&key.database, &key.table),
                TableState::Current | TableState::Copied(_)
            )
        };
        self.detach(tables.filter(is_attached).cloned().collect(), reason);
    }

    fn detach(&mut self, tables: Vec<TableKey>, reason: &str) {
        for table in &tables {
            tracing::warn!(%table, transaction = %self.start, reason, "a followed table will be copied again");
        }
        let State { config, progress, .. } = &mut *self.state;
        progress
            .detached
            .extend(tables, &self.catalog.view(), &config.filter);
    }

    /// Detaches the tables that a statement has just connected by a cascade with a table that is not current.
    pub(super) fn detach_new_children(&mut self, footprint: &Footprint) {
        let State { config, progress, .. } = &*self.state;
        if footprint.effect != Effect::Other
            || (progress.detached.tables.is_empty() && config.catch_up.idempotent_until.is_none())
        {
            return;
        }
        let mut pairs = foreign_keys(&self.catalog.view(), |action| action.changes_rows());
        let is_current = |key: &TableKey| self.table_state(&key.database, &key.table) == TableState::Current;
        pairs.retain(|[child, parent]| footprint.changed.contains(child) && !is_current(parent));
        self.detach(
            pairs.into_iter().map(|[child, _]| child).collect(),
            "its parent table is being copied",
        );
    }
}

fn is_case_sensitive(state: &State) -> bool {
    let source = state.progress.applied.source.as_ref();
    source.is_some_and(|source| source.lower_case_table_names == 0)
}

/// Returns the filter for the names in the log. A source can have a database whose name differs from that of
/// a followed one only in case.
pub(super) fn source_filter(state: &State, view: &SchemaView) -> Filter {
    let mut filter = state.config.filter.clone();
    if is_case_sensitive(state) {
        let is_exact = |name: &&String| {
            view.schema(name)
                .is_some_and(|schema| schema.name.original == **name)
        };
        filter.exact_databases = filter.do_databases.iter().filter(is_exact).cloned().collect();
    }
    filter
}
