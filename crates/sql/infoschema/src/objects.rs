//! Lists the stored and virtual schemas and tables that are visible to a user, and defines SCHEMATA.

use std::collections::BTreeMap;
use std::sync::Arc;

use ilmenite_catalog::{ColumnInfo, Name, SchemaRef, SchemaState, SchemaView, TableInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_parser::TableName;
use ilmenite_plan::{VirtualTable, virtual_schema};
use ilmenite_session::SessionContext;
use ilmenite_types::{Datum, FieldFlags};
use ilmenite_vars::Scope;

use crate::define::{COLLATION, VirtualRowSource, VirtualTableDefinition};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[VirtualTableDefinition {
    schema: "information_schema",
    name: "SCHEMATA",
    columns: "
        CATALOG_NAME varchar(64) not null
        SCHEMA_NAME varchar(64) not null
        DEFAULT_CHARACTER_SET_NAME varchar(64) not null
        DEFAULT_COLLATION_NAME varchar(64) not null
        SQL_PATH binary(0)
        DEFAULT_ENCRYPTION enum('NO','YES') not null",
    source: VirtualRowSource::Memory(schemata),
}];

/// A stored table, a view or a virtual table.
#[derive(Clone)]
pub(crate) enum TableLike {
    Stored(SchemaRef, TableRef),
    View(SchemaRef, TableRef),
    Virtual(Arc<dyn VirtualTable>),
}

impl TableLike {
    fn of(schema: &SchemaRef, table: &TableRef) -> TableLike {
        let (schema, table) = (schema.clone(), table.clone());
        match table.view {
            Some(_) => TableLike::View(schema, table),
            None => TableLike::Stored(schema, table),
        }
    }

    pub(crate) fn schema(&self) -> &str {
        match self {
            TableLike::Stored(schema, _) | TableLike::View(schema, _) => &schema.name.original,
            TableLike::Virtual(table) => table.schema(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        match self {
            TableLike::Stored(_, table) | TableLike::View(_, table) => &table.name.original,
            TableLike::Virtual(table) => table.name(),
        }
    }

    /// Returns the TABLE_TYPE value.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            TableLike::Virtual(table) if table.schema() == "information_schema" => "SYSTEM VIEW",
            TableLike::Stored(_, table) | TableLike::View(_, table) => table.kind(),
            TableLike::Virtual(table) if table.is_view() => "VIEW",
            TableLike::Virtual(_) => "BASE TABLE",
        }
    }

    /// Returns the table definition. For a virtual table, it is synthesized from the column list. For a view,
    /// the columns are resolved again, which fails with error 1356 if the view is no longer valid.
    pub(crate) fn info(&self, ctx: &SessionContext) -> Result<TableRef> {
        Ok(match self {
            TableLike::Stored(_, table) => as_shown(ctx, table.clone()),
            TableLike::View(schema, table) => ctx.described_view(&schema.name.original, table)?,
            TableLike::Virtual(table) => Arc::new(virtual_info(table.as_ref())),
        })
    }
}

/// Removes a generated invisible primary key from a definition, if the session does not want to see it.
fn as_shown(ctx: &SessionContext, table: TableRef) -> TableRef {
    let is_off = |name| ctx.variable(name, Scope::Any).is_ok_and(|value| &*value == "OFF");
    if table.generated_key().is_none() || !is_off("show_gipk_in_create_table_and_information_schema") {
        return table;
    }
    let mut shown = TableInfo::clone(&table);
    shown.columns[0].state = SchemaState::None;
    shown.pk_is_handle = false;
    shown.indexes.retain(|index| !index.primary);
    Arc::new(shown)
}

fn virtual_info(table: &dyn VirtualTable) -> TableInfo {
    let columns = table.columns().iter().enumerate().map(|(offset, column)| {
        let mut field_type = column.field_type.clone();
        let not_null = field_type.is_not_null();
        field_type.flags.set(FieldFlags::NO_DEFAULT_VALUE, not_null);
        ColumnInfo {
            id: offset as i64 + 1,
            offset,
            state: SchemaState::Public,
            ..ColumnInfo::new(column.name, field_type)
        }
    });
    let columns: Vec<ColumnInfo> = columns.collect();
    TableInfo {
        id: 0,
        name: Name::new(table.name()),
        charset: "utf8mb4".into(),
        collate: COLLATION.name().into(),
        max_col_id: columns.len() as i64,
        columns,
        indexes: Vec::new(),
        retained_indexes: Vec::new(),
        kept_columns: Vec::new(),
        keyed_row_ids: false,
        handle_key: Default::default(),
        undone: Default::default(),
        lineage: Default::default(),
        state: SchemaState::Public,
        pk_is_handle: false,
        is_common_handle: false,
        common_handle_version: 0,
        comment: String::new(),
        auto_inc_id: 0,
        auto_id_cache: 0,
        auto_random: Default::default(),
        shard_row_id_bits: 0,
        expiry: None,
        max_idx_id: 0,
        rows_since: 0,
        obstacle: None,
        update_ts: 0,
        foreign_keys: Default::default(),
        checks: Default::default(),
        view: None,
        sequence: None,
        partition: None,
        repartition_target: None,
        row_numbering: None,
        exchange_rule: None,
        ends_with_transaction: false,
        ilmenite_byte_order: false,
        expression_collation: None,
        triggers: Vec::new(),
        options: Vec::new(),
        unknown: Default::default(),
    }
}

pub(crate) struct SchemaEntry {
    pub name: String,
    pub charset: String,
    pub collate: String,
}

/// Returns whether every user may see the schema and its tables.
fn is_open(schema: &str) -> bool {
    matches!(
        virtual_schema(schema),
        Some("information_schema" | "performance_schema")
    )
}

/// Returns the schemas that the user may see, sorted by name. `column` is the filter column that holds the
/// schema name.
pub(crate) fn schema_entries(ctx: &SessionContext, filter: &VirtualFilter, column: &str) -> Vec<SchemaEntry> {
    let view = ctx.schema();
    let mut found: BTreeMap<String, SchemaEntry> = ctx
        .engine
        .virtual_tables
        .all()
        .iter()
        .map(|table| SchemaEntry {
            name: table.schema().into(),
            charset: "utf8mb4".into(),
            collate: COLLATION.name().into(),
        })
        .map(|entry| (entry.name.clone(), entry))
        .collect();
    for schema in view.schemas() {
        let entry = SchemaEntry {
            name: schema.name.original.clone(),
            charset: schema.charset.clone(),
            collate: schema.collate.clone(),
        };
        found.insert(schema.name.lower.clone(), entry);
    }
    let grants = &ctx.privileges.grants;
    found
        .into_values()
        .filter(|entry| filter.admits(column, &entry.name))
        .filter(|entry| is_open(&entry.name) || grants.sees_database(&entry.name))
        .collect()
}

/// Returns the tables that the user may see, sorted by schema and name. `schema_column` and `table_column`
/// are the filter columns that hold those names.
pub(crate) fn table_entries(
    ctx: &SessionContext,
    filter: &VirtualFilter,
    schema_column: &str,
    table_column: &str,
) -> Vec<TableLike> {
    let view = ctx.schema();
    if let (Some(schema), Some(table)) = (filter.only(schema_column), filter.only(table_column)) {
        let (schema, table) = (schema.trim_end(), table.trim_end());
        let own = own_table(ctx, schema, table).filter(|_| filter.of_session);
        let found = own.or_else(|| lookup(ctx, &view, schema, table).filter(|found| is_visible(ctx, found)));
        return found.into_iter().collect();
    }
    let mut found: BTreeMap<(String, String), TableLike> = BTreeMap::new();
    for schema in view.schemas() {
        if !filter.admits(schema_column, &schema.name.original) {
            continue;
        }
        for table in view.tables(&schema.name.lower) {
            if filter.admits(table_column, &table.name.original) {
                let key = (schema.name.lower.clone(), table.name.lower.clone());
                found.insert(key, TableLike::of(schema, table));
            }
        }
    }
    for table in ctx.engine.virtual_tables.all() {
        if filter.admits(schema_column, table.schema()) && filter.admits(table_column, table.name()) {
            let key = (table.schema().to_string(), table.name().to_lowercase());
            found
                .entry(key)
                .or_insert_with(|| TableLike::Virtual(table.clone()));
        }
    }
    found.retain(|_, table| is_visible(ctx, table));
    found.into_values().collect()
}

/// Like `table_entries`, but excludes views and virtual tables.
pub(crate) fn stored_tables(ctx: &SessionContext, filter: &VirtualFilter) -> Vec<(SchemaRef, TableRef)> {
    table_entries(ctx, filter, "TABLE_SCHEMA", "TABLE_NAME")
        .into_iter()
        .filter_map(|table| match table {
            TableLike::Stored(schema, table) => Some((schema, as_shown(ctx, table))),
            TableLike::View(..) | TableLike::Virtual(_) => None,
        })
        .collect()
}

/// Looks up a temporary table. Temporary tables are visible to SHOW but not to `information_schema` queries.
fn own_table(ctx: &SessionContext, schema: &str, table: &str) -> Option<TableLike> {
    let own = ctx.temp_tables.find(schema, table)?;
    let view = ctx.schema();
    Some(TableLike::Stored(view.schema(schema)?.clone(), own.clone()))
}

fn lookup(ctx: &SessionContext, view: &SchemaView, schema: &str, table: &str) -> Option<TableLike> {
    if let (Some(schema), Some(table)) = (view.schema(schema), view.table(schema, table)) {
        return Some(TableLike::of(schema, table));
    }
    ctx.engine
        .virtual_tables
        .resolve(schema, table)
        .map(TableLike::Virtual)
}

fn is_visible(ctx: &SessionContext, table: &TableLike) -> bool {
    is_open(table.schema()) || ctx.privileges.grants.sees_table(table.schema(), table.name())
}

/// Looks up the table that a SHOW statement names. Fails with error 1046 (no database selected), 1142 (access
/// denied), 1049 (unknown database) or 1146 (unknown table).
pub(crate) fn find_table(ctx: &SessionContext, name: &TableName) -> Result<TableLike> {
    let schema = ctx.database_of(name)?;
    if let Some(own) = own_table(ctx, schema, &name.name) {
        return Ok(own);
    }
    let visible = is_open(schema) || ctx.privileges.grants.sees_table(schema, &name.name);
    if !visible {
        let user = &ctx.privileges;
        return Err(Error::table_access_denied(
            "SELECT", &user.user, &user.host, &name.name,
        ));
    }
    let view = ctx.schema();
    match lookup(ctx, &view, schema, &name.name) {
        Some(found) => {
            if let TableLike::Stored(_, table) | TableLike::View(_, table) = &found {
                view.check_usable(table)?;
            }
            Ok(found)
        }
        None if view.schema(schema).is_none() && virtual_schema(schema).is_none() => {
            Err(Error::unknown_database(schema))
        }
        None => Err(Error::no_such_table(schema, &name.name)),
    }
}

fn schemata(ctx: &SessionContext, filter: &VirtualFilter) -> Result<Vec<Row>> {
    let entries = schema_entries(ctx, filter, "SCHEMA_NAME").into_iter();
    let rows = entries.map(|entry| {
        vec![
            Datum::text("def"),
            Datum::text(entry.name),
            Datum::text(entry.charset),
            Datum::text(entry.collate),
            Datum::Null,
            Datum::text("NO"),
        ]
    });
    Ok(rows.collect())
}
