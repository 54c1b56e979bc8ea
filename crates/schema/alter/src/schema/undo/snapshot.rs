//! A table definition in the form that an undo compares: every object has an identity that survives renames
//! and rebuilds, and knows the identities of the columns that it names.

use std::collections::BTreeMap;

use ilmenite_catalog::{
    AutoRandom, CheckInfo, ColumnId, ColumnInfo, EventInterval, ForeignKey, IndexId, IndexInfo, Name,
    PartitionInfo, SchemaView, TableId, TableInfo,
};
use ilmenite_parser::{LexMode, SourceTokenKind, source_tokens};
use ilmenite_types::{FieldFlags, identifier};
use serde::{Deserialize, Serialize};

use crate::ids::JobId;
use crate::schema::SubJob;
use crate::schema::uncluster::make_key_nonclustered;
use crate::statement::{AlterAction, ForeignKeySpec, IndexPart, IndexSpec, TableName};

/// The identity of every primary key, because an integer clustered key has no index id.
pub(super) const PRIMARY_KEY: IndexId = -1;
/// The suffix that marks the name of a column that does not exist. No real name ends with a space.
const MISSING_SUFFIX: char = ' ';

/// A function that receives each column name in a definition, and returns its replacement, if any.
pub(super) type Renamer<'a> = dyn FnMut(&str) -> Option<String> + 'a;

/// The definition of a column, index or constraint.
pub(super) trait Definition: Clone + PartialEq {
    /// The kind of object, for messages.
    const KIND: &'static str;

    fn name(&self) -> Name;

    /// Passes the name of each column that the object uses to `rename`.
    fn rename_columns(&mut self, rename: &mut Renamer<'_>);

    fn columns_used(&self) -> Vec<String> {
        let mut names = Vec::new();
        self.clone().rename_columns(&mut |name| {
            names.push(name.to_owned());
            None
        });
        names
    }

    /// Returns a used column that `Objects::with_column_names` did not find.
    fn missing_column(&self) -> Option<String> {
        let names = self.columns_used();
        names
            .iter()
            .find_map(|name| name.strip_suffix(MISSING_SUFFIX))
            .map(str::to_owned)
    }
}

/// Replaces column names in a stored expression, and preserves the rest of its text.
fn rename_in_expression(text: &mut String, rename: &mut Renamer<'_>) {
    if text.is_empty() {
        return;
    }
    let tokens = source_tokens(text.as_bytes(), LexMode::default());
    for (at, token) in tokens.iter().enumerate().rev() {
        // Only sequences have qualified names in a stored expression.
        let is_qualified = tokens[at.saturating_sub(1)..]
            .iter()
            .take(3)
            .any(|near| near.is("."));
        if token.kind == SourceTokenKind::QuotedIdentifier
            && !is_qualified
            && let Some(name) = rename(&token.text)
        {
            text.replace_range(token.range.clone(), &identifier(&name));
        }
    }
}

fn rename_all<'n>(names: impl IntoIterator<Item = &'n mut Name>, rename: &mut Renamer<'_>) {
    for name in names {
        if let Some(new) = rename(&name.original) {
            *name = Name::new(new);
        }
    }
}

impl Definition for ColumnInfo {
    const KIND: &'static str = "column";

    fn name(&self) -> Name {
        self.name.clone()
    }

    fn rename_columns(&mut self, rename: &mut Renamer<'_>) {
        rename_in_expression(&mut self.generated.expression, rename);
        if let Some(default) = self.default.as_mut().filter(|_| self.default_is_expr) {
            rename_in_expression(default, rename);
        }
    }
}

impl Definition for Box<PartitionInfo> {
    const KIND: &'static str = "partitioning";

    fn name(&self) -> Name {
        Name::new(self.kind.as_str())
    }

    fn rename_columns(&mut self, rename: &mut Renamer<'_>) {
        rename_in_expression(&mut self.expression, rename);
        rename_all(&mut self.columns, rename);
        self.compiled = Default::default();
    }
}

impl Definition for CheckInfo {
    const KIND: &'static str = "CHECK constraint";

    fn name(&self) -> Name {
        self.name.clone()
    }

    fn rename_columns(&mut self, rename: &mut Renamer<'_>) {
        rename_in_expression(&mut self.condition, rename);
        rename_all(&mut self.columns, rename);
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct IndexDefinition {
    pub spec: IndexSpec,
    pub clustered: bool,
}

impl Definition for IndexDefinition {
    const KIND: &'static str = "index";

    fn name(&self) -> Name {
        self.spec.name.clone().unwrap_or_default()
    }

    fn rename_columns(&mut self, rename: &mut Renamer<'_>) {
        for part in &mut self.spec.columns {
            match &mut part.expression {
                Some(expression) => rename_in_expression(expression, rename),
                None => rename_all([&mut part.column], rename),
            }
        }
        if let Some(condition) = &mut self.spec.condition {
            rename_in_expression(condition, rename);
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ForeignKeyDefinition {
    pub spec: ForeignKeySpec,
    pub references_own_table: bool,
    /// The first ids of the parent table and of the referenced columns, if the parent is another table.
    pub parent: Option<(TableId, Vec<ColumnId>)>,
}

impl ForeignKeyDefinition {
    fn new(view: &SchemaView, table: &TableInfo, key: &ForeignKey) -> Self {
        let parent = key.parent.map(|parent| parent.table);
        let other = parent
            .filter(|id| *id != table.id)
            .and_then(|id| view.table_by_id(id));
        ForeignKeyDefinition {
            spec: key.into(),
            references_own_table: parent == Some(table.id),
            parent: other.and_then(|other| {
                let columns = key
                    .ref_columns
                    .iter()
                    .map(|name| Some(other.column(&name.lower)?.lineage()));
                Some((other.first_id(), columns.collect::<Option<_>>()?))
            }),
        }
    }
}

impl Definition for ForeignKeyDefinition {
    const KIND: &'static str = "foreign key";

    fn name(&self) -> Name {
        self.spec.name.clone().unwrap_or_default()
    }

    fn rename_columns(&mut self, rename: &mut Renamer<'_>) {
        rename_all(&mut self.spec.columns, rename);
        if self.references_own_table {
            rename_all(&mut self.spec.ref_columns, rename);
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct TrackedObject<T> {
    pub lineage: i64,
    pub definition: T,
    /// The lineage of each column that the definition uses, by the name that it uses.
    pub uses: BTreeMap<String, ColumnId>,
}

impl<T: Definition> TrackedObject<T> {
    /// Resolves the column names of `definition` among `columns`.
    pub(super) fn new(lineage: i64, definition: T, columns: &[ColumnInfo]) -> Self {
        let uses = definition.columns_used().into_iter().filter_map(|name| {
            let lower = name.to_lowercase();
            let column = columns.iter().find(|column| column.name.lower == lower)?;
            Some((name, column.lineage()))
        });
        TrackedObject {
            lineage,
            uses: uses.collect(),
            definition,
        }
    }

    /// Returns the definition as it is written if the table's columns are `names`.
    pub(super) fn with_column_names(&self, names: &BTreeMap<ColumnId, Name>) -> T {
        let mut definition = self.definition.clone();
        definition.rename_columns(&mut |name| match names.get(self.uses.get(name)?) {
            Some(new) => (new.lower != name.to_lowercase()).then(|| new.original.clone()),
            None => Some(format!("{name}{MISSING_SUFFIX}")),
        });
        definition
    }
}

/// A table's objects of one kind.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Objects<T> {
    /// The lineages of all objects, in order.
    pub order: Vec<i64>,
    /// The objects. A stored record has only those that its job changed.
    pub list: Vec<TrackedObject<T>>,
}

impl<T: Definition> Objects<T> {
    fn new(table: &TableInfo, all: impl Iterator<Item = (i64, T)>) -> Self {
        let list =
            Vec::from_iter(all.map(|(lineage, object)| TrackedObject::new(lineage, object, &table.columns)));
        Objects {
            order: list.iter().map(|object| object.lineage).collect(),
            list,
        }
    }

    pub(super) fn get(&self, lineage: i64) -> Option<&T> {
        let found = self.list.iter().find(|object| object.lineage == lineage);
        found.map(|object| &object.definition)
    }

    pub(super) fn get_mut(&mut self, lineage: i64) -> Option<&mut T> {
        let found = self.list.iter_mut().find(|object| object.lineage == lineage);
        found.map(|object| &mut object.definition)
    }

    pub(super) fn remove(&mut self, lineage: i64) {
        self.list.retain(|object| object.lineage != lineage);
    }

    /// Returns the objects as they are written if the table's columns are `names`.
    pub(super) fn with_column_names(&self, names: &BTreeMap<ColumnId, Name>) -> Self {
        let mut objects = self.clone();
        for object in &mut objects.list {
            object.definition = object.with_column_names(names);
        }
        objects
    }

    /// Removes the objects that both lists have, if `is_same` accepts the pair.
    fn remove_common(&mut self, other: &mut Self, is_same: fn(&T, &T) -> bool) {
        self.list.retain(|object| {
            let twin = other.list.iter().position(|twin| {
                twin.lineage == object.lineage && is_same(&twin.definition, &object.definition)
            });
            twin.map(|at| other.list.remove(at)).is_none()
        });
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct TableSnapshot {
    pub name: Name,
    pub columns: Objects<ColumnInfo>,
    pub indexes: Objects<IndexDefinition>,
    pub checks: Objects<CheckInfo>,
    pub foreign_keys: Objects<ForeignKeyDefinition>,
    pub comment: String,
    /// The default character set and collation.
    pub charset: (String, String),
    pub auto_id_cache: i64,
    #[serde(default)]
    pub auto_random: AutoRandom,
    #[serde(default)]
    pub shard_row_id_bits: u8,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<ExpirySnapshot>,
    pub options: BTreeMap<String, String>,
    pub counter_job: JobId,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct ExpirySnapshot {
    /// The lineage of the column, and the lifetime that counts from it.
    pub lifetime: (ColumnId, EventInterval),
    pub is_enabled: bool,
    pub job_interval: String,
}

impl ExpirySnapshot {
    fn of(table: &TableInfo) -> Option<Self> {
        let (expiry, column) = table.expiry.as_ref().zip(table.expiry_column())?;
        Some(ExpirySnapshot {
            lifetime: (column.lineage(), expiry.lifetime),
            is_enabled: expiry.is_enabled,
            job_interval: expiry.job_interval.clone(),
        })
    }
}

impl TableSnapshot {
    pub(super) fn new(view: &SchemaView, table: &TableInfo) -> Self {
        let (lineage, clustered) = (&table.lineage, table.has_clustered_key());
        let mut table = table.clone().without_pending_changes();
        make_key_nonclustered(&mut table, PRIMARY_KEY);
        let index = |index: &IndexInfo| {
            let (mut spec, clustered) = (index_spec(&table, index)?, clustered && index.primary);
            for part in spec.columns.iter_mut().filter(|part| part.expression.is_some()) {
                part.column = Name::default();
            }
            Some((lineage.indexes.of(index.id), IndexDefinition { spec, clustered }))
        };
        let column = |column: &ColumnInfo| (column.lineage(), without_derived(column));
        let check = |check: &CheckInfo| {
            (
                lineage.checks.of(check.id),
                CheckInfo {
                    id: 0,
                    ..check.clone()
                },
            )
        };
        let key = |key: &ForeignKey| {
            (
                lineage.foreign_keys.of(key.id),
                ForeignKeyDefinition::new(view, &table, key),
            )
        };
        TableSnapshot {
            columns: Objects::new(&table, table.public_columns().map(column)),
            indexes: Objects::new(&table, table.indexes.iter().filter_map(index)),
            checks: Objects::new(&table, table.checks.list.iter().map(check)),
            foreign_keys: Objects::new(&table, table.foreign_keys.own.iter().map(key)),
            expiry: ExpirySnapshot::of(&table),
            name: table.name,
            comment: table.comment,
            charset: (table.charset, table.collate),
            auto_id_cache: table.auto_id_cache,
            auto_random: table.auto_random,
            shard_row_id_bits: table.shard_row_id_bits,
            options: table.options.into_iter().collect(),
            counter_job: lineage.counter_job,
        }
    }
}

/// Returns the column without the fields that a job derives from the rest of the definition.
pub(super) fn without_derived(column: &ColumnInfo) -> ColumnInfo {
    let mut column = column.clone();
    let keys = FieldFlags::PRI_KEY | FieldFlags::UNIQUE_KEY | FieldFlags::MULTIPLE_KEY;
    column.field_type.flags.set(keys, false);
    column.generated.reads.clear();
    column.offset = 0;
    column
}

/// The undo record of an ALTER TABLE.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableChange {
    /// The table's first id.
    pub table: TableId,
    pub(super) before: TableSnapshot,
    pub(super) after: TableSnapshot,
    /// The lineages of the columns that the job moved with FIRST or AFTER.
    pub(super) moved: Vec<ColumnId>,
    /// The table's next AUTO_INCREMENT value before the job.
    pub(super) next_auto_id: u64,
    /// The table's old and new name, if the job renamed it.
    pub(super) renamed: Option<(TableName, TableName)>,
}

impl TableChange {
    /// Records how `subjobs` have turned `old` into `new`, a table of the database `schema`.
    pub fn new(
        view: &SchemaView,
        schema: &Name,
        (old, new): (&TableInfo, &TableInfo),
        subjobs: &[SubJob],
        next_auto_id: u64,
    ) -> Self {
        let (mut before, mut after) = (TableSnapshot::new(view, old), TableSnapshot::new(view, new));
        let (old_order, new_order) = (&before.columns.order, &after.columns.order);
        let keeps_order = old_order
            .iter()
            .filter(|id| new_order.contains(id))
            .eq(new_order.iter().filter(|id| old_order.contains(id)));
        let moved = subjobs.iter().filter_map(|subjob| match subjob.action {
            AlterAction::ModifyColumn {
                position: Some(_), ..
            } if !keeps_order => Some(old.column_by_id(subjob.column_id?)?.lineage()),
            _ => None,
        });
        before.columns.remove_common(&mut after.columns, PartialEq::eq);
        before.indexes.remove_common(&mut after.indexes, PartialEq::eq);
        before.checks.remove_common(&mut after.checks, PartialEq::eq);
        // No clause modifies a foreign key.
        before
            .foreign_keys
            .remove_common(&mut after.foreign_keys, |_, _| true);
        let new_name = subjobs.iter().rev().find_map(|subjob| subjob.action.new_name());
        TableChange {
            table: old.first_id(),
            before,
            after,
            moved: moved.collect(),
            next_auto_id,
            renamed: new_name.map(|to| (TableName::new(&schema.original, &old.name.original), to.clone())),
        }
    }
}

/// Returns the specification with which a statement would create this index.
pub fn index_spec(table: &TableInfo, index: &IndexInfo) -> Option<IndexSpec> {
    let parts = index.columns.iter().map(|part| {
        let column = table.columns.get(part.offset)?;
        let is_hidden = column.generated.hidden;
        Some(IndexPart {
            column: column.name.clone(),
            column_id: (!is_hidden).then_some(column.lineage()),
            length: u32::try_from(part.length).ok(),
            expression: is_hidden.then(|| column.generated.expression.clone()),
            descending: part.descending,
        })
    });
    Some(IndexSpec {
        name: Some(index.name.clone()),
        columns: parts.collect::<Option<_>>()?,
        unique: index.unique,
        primary: index.primary,
        invisible: index.invisible,
        comment: index.comment.clone(),
        if_not_exists: false,
        condition: Some(index.condition.clone()).filter(|condition| !condition.is_empty()),
        global: index.global.given,
        implicit: index.implicit,
        fulltext: index.kind.fulltext().cloned().map(Box::new),
        spatial: index.is_spatial(),
        vector: index.vector_metric(),
        using_btree: index.using_btree,
    })
}
