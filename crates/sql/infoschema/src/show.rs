//! Executes SHOW and DESCRIBE. Most variants read a virtual table and rename its columns. The others, such as
//! SHOW CREATE TABLE, generate text.

mod account;
mod backups;
mod create;
mod definitions;
mod diagnostics;
mod expression_zones;
pub(crate) mod imports;
mod partition;
mod programs;
mod regions;
mod statistics;

use futures::future::BoxFuture;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{ResultSink, StatementOutcome, VirtualFilter};
use ilmenite_parser::{EmptyShow, Show, ShowFilter, ShowTarget, TableName, sql};
use ilmenite_plan::{Privilege, ResultColumn, VirtualTable, virtual_schema};
use ilmenite_session::rowset::RowSet;
use ilmenite_session::{SessionContext, is_gtid_variable};
use ilmenite_types::Datum;
use ilmenite_vars::Scope;

use crate::define::columns;
use crate::objects::{TableLike, find_table, table_entries};
use crate::privileges::PRIVILEGES;
use crate::variables::{fill_gtids, variables};

pub use create::{check_line, column_line, create_database_text, create_table_text, create_text, key_line};
pub use definitions::object_definitions;
pub use expression_zones::with_explicit_zones;
pub use imports::{find_import_job, import_jobs};
pub use partition::{partition_by, partition_definition};

/// The number of characters of a statement that SHOW PROCESSLIST prints without FULL.
const SHORT_INFO_CHARS: usize = 100;

/// Executes a SHOW statement without clearing the session's warnings.
pub fn run<'a>(
    ctx: &'a mut SessionContext,
    show: &'a Show,
    sink: &'a mut dyn ResultSink,
) -> BoxFuture<'a, Result<StatementOutcome>> {
    Box::pin(async move {
        crate::freshness::check_show(ctx, &show.what)?;
        let mut found = ctx.statement.until_stopped(Box::pin(rows(ctx, show))).await?;
        match &show.filter {
            Some(ShowFilter::Like(pattern)) => {
                like(ctx, &mut found, programs::pattern_column(&show.what), pattern)?
            }
            filter => apply_filter(ctx, &mut found, filter.as_ref())?,
        }
        if let ShowTarget::Variables { .. } = show.what {
            add_gtids(ctx, &mut found).await?;
        }
        found.send(sink).await
    })
}

/// Completes the rows of SHOW VARIABLES. Drivers send that statement when they connect, so a binary log that
/// has stopped causes only a warning.
async fn add_gtids(ctx: &mut SessionContext, found: &mut RowSet) -> Result<()> {
    if let Err(error) = fill_gtids(ctx, &mut found.rows).await {
        ctx.statement.check()?;
        ctx.warnings.warn(&error);
        // An empty value would be mistaken for an empty set.
        found.rows.retain(|row| match &row[0] {
            Datum::Bytes(name) => !is_gtid_variable(&String::from_utf8_lossy(name)),
            _ => true,
        });
    }
    Ok(())
}

/// Applies the LIKE or WHERE clause of a SHOW statement.
pub fn apply_filter(ctx: &SessionContext, found: &mut RowSet, filter: Option<&ShowFilter>) -> Result<()> {
    match filter {
        Some(ShowFilter::Where(condition)) => found.filter(ctx, condition),
        Some(ShowFilter::Like(pattern)) => like(ctx, found, 0, pattern),
        None => Ok(()),
    }
}

async fn rows(ctx: &SessionContext, show: &Show) -> Result<RowSet> {
    match &show.what {
        ShowTarget::Databases => {
            let shown = with_pattern("Database", show);
            let all = VirtualFilter::default();
            let mut found =
                project(ctx, INFORMATION, "SCHEMATA", &all, &[("SCHEMA_NAME", "Database")]).await?;
            found.columns[0].name = shown;
            Ok(found)
        }
        ShowTarget::Tables { database, full } => tables(ctx, database.as_deref(), *full, show),
        ShowTarget::TableStatus { database } => {
            let of = VirtualFilter::equal("TABLE_SCHEMA", &database_of(ctx, database.as_deref())?);
            project(ctx, INFORMATION, "TABLES", &of, TABLE_STATUS).await
        }
        ShowTarget::OpenTables { database } => {
            if database.is_some() {
                database_of(ctx, database.as_deref())?;
            }
            Ok(RowSet::new(columns(OPEN_TABLES)))
        }
        ShowTarget::Columns { table, full, column } => {
            table_columns(ctx, table, *full, column.as_deref()).await
        }
        ShowTarget::Indexes { table } => {
            let of = filter_of(ctx, table)?;
            project(ctx, INFORMATION, "STATISTICS", &of, INDEXES).await
        }
        ShowTarget::CreateTable(table) => create::table(ctx, table).await,
        ShowTarget::CreateView(table) => {
            let found = find_table(ctx, table)?;
            match &found {
                TableLike::View(schema, view) => create::view(ctx, &schema.name.original, view),
                _ => {
                    let name = format!("{}.{}", found.schema(), found.name());
                    Err(Error::wrong_object(name, "VIEW"))
                }
            }
        }
        ShowTarget::CreateSequence(name) => create::sequence(ctx, name),
        ShowTarget::CreateDatabase { name, if_not_exists } => create::database(ctx, name, *if_not_exists),
        ShowTarget::CreateUser(name) => account::create_user(ctx, name),
        ShowTarget::Grants { account, using } => account::grants(ctx, account.as_ref(), using),
        ShowTarget::Variables { global } => {
            let (table, scope) = match global {
                true => ("global_variables", Scope::Global),
                false => ("session_variables", Scope::Any),
            };
            let no_rows = VirtualFilter::equal("VARIABLE_NAME", "");
            let mut found = project(ctx, PERFORMANCE, table, &no_rows, VARIABLE).await?;
            found.rows = variables(ctx, &VirtualFilter::default(), scope)?;
            Ok(found)
        }
        ShowTarget::Status { global } => {
            let table = if *global {
                "global_status"
            } else {
                "session_status"
            };
            project(ctx, PERFORMANCE, table, &VirtualFilter::default(), VARIABLE).await
        }
        ShowTarget::Warnings { errors_only, limit } => Ok(diagnostics::warnings(ctx, *errors_only, *limit)),
        ShowTarget::WarningCount { errors_only } => Ok(diagnostics::count(ctx, *errors_only)),
        ShowTarget::ProcessList { full } => process_list(ctx, *full).await,
        ShowTarget::Engines => whole(ctx, "ENGINES", ENGINES).await,
        ShowTarget::EngineStatus => diagnostics::engine_status(ctx),
        ShowTarget::Charset => whole(ctx, "CHARACTER_SETS", CHARSETS).await,
        ShowTarget::Collation => whole(ctx, "COLLATIONS", COLLATIONS).await,
        ShowTarget::Plugins => whole(ctx, "PLUGINS", PLUGINS).await,
        ShowTarget::Privileges => Ok(privileges()),
        ShowTarget::Regions { table, index } => regions::rows(ctx, table, index.as_deref()).await,
        ShowTarget::Transfers(what) => backups::show(ctx, *what).await,
        ShowTarget::BackupLogs => backups::show_log(ctx).await,
        ShowTarget::ImportGroups(key) => imports::groups(ctx, key.as_deref()).await,
        ShowTarget::Statistics(view) => statistics::rows(ctx, *view).await,
        ShowTarget::Imports(id) => imports::import_jobs(ctx, *id).await,
        ShowTarget::CreateProgram { kind, name } => programs::create(ctx, *kind, name),
        ShowTarget::RoutineStatus(kind) => {
            let of = VirtualFilter::equal("ROUTINE_TYPE", kind.as_str());
            project(ctx, INFORMATION, "ROUTINES", &of, programs::ROUTINES).await
        }
        ShowTarget::Triggers { database } => {
            let of = VirtualFilter::equal("TRIGGER_SCHEMA", &database_of(ctx, database.as_deref())?);
            project(ctx, INFORMATION, "TRIGGERS", &of, programs::TRIGGERS).await
        }
        ShowTarget::Events { database } => events(ctx, database.as_deref()).await,
        ShowTarget::Empty(EmptyShow::Profiles) => Ok(RowSet::new(columns(PROFILES))),
        ShowTarget::Empty(EmptyShow::Profile) => Ok(RowSet::new(columns(PROFILE))),
    }
}

const INFORMATION: &str = "information_schema";
const PERFORMANCE: &str = "performance_schema";

/// A column of a virtual table, and the column's name in SHOW output.
type ShowColumnMapping = (&'static str, &'static str);

/// Reads the rows of a virtual table that pass `filter`, keeping and renaming the columns in `picks`.
async fn project(
    ctx: &SessionContext,
    schema: &str,
    table: &str,
    filter: &VirtualFilter,
    picks: &[ShowColumnMapping],
) -> Result<RowSet> {
    let source = crate::registry::resolve(schema, table)
        .ok_or_else(|| Error::bug(format!("no virtual table {schema}.{table}")))?;
    let mut places = Vec::with_capacity(picks.len());
    let mut shown = Vec::with_capacity(picks.len());
    for (name, as_name) in picks {
        let at = source.columns().iter().position(|c| c.name == *name);
        let at = at.ok_or_else(|| Error::bug(format!("{schema}.{table} has no column {name}")))?;
        places.push(at);
        shown.push(ResultColumn {
            name: (*as_name).into(),
            original_name: (*name).into(),
            table: table.into(),
            original_table: table.into(),
            schema: schema.into(),
            field_type: source.columns()[at].field_type.clone(),
            coercibility: ilmenite_expr::Coercibility::Implicit,
            never_null: source.columns()[at].field_type.is_not_null(),
        });
    }
    let mut found = RowSet::new(shown);
    let rows = source.rows(ctx, filter).await?.into_iter();
    found.rows = rows
        .map(|row| places.iter().map(|at| row[*at].clone()).collect())
        .collect();
    Ok(found)
}

async fn whole(ctx: &SessionContext, table: &str, picks: &[ShowColumnMapping]) -> Result<RowSet> {
    project(ctx, INFORMATION, table, &VirtualFilter::default(), picks).await
}

/// Applies the LIKE clause of SHOW, which matches the column at position `at` case-insensitively.
fn like(ctx: &SessionContext, found: &mut RowSet, at: usize, pattern: &str) -> Result<()> {
    let Some(column) = found.columns.get(at) else {
        return Ok(());
    };
    let condition = sql::Expr::Like {
        operand: Box::new(sql::Expr::column(&column.name)),
        negated: false,
        pattern: Box::new(sql::Expr::string(pattern)),
        escape: None,
    };
    found.filter(ctx, &condition)
}

/// Appends the LIKE pattern, if any, to a column name, as in `Tables_in_d (pattern)`.
fn with_pattern(name: &str, show: &Show) -> String {
    match &show.filter {
        Some(ShowFilter::Like(pattern)) => format!("{name} ({pattern})"),
        _ => name.into(),
    }
}

/// Resolves the named database, or the current one if `name` is `None`. Fails with error 1049 if it does not
/// exist and 1044 if the user may not see it.
fn database_of(ctx: &SessionContext, name: Option<&str>) -> Result<String> {
    let name = match name {
        Some(name) => name,
        None => ctx.current_database()?,
    };
    let view = ctx.engine.catalog.view();
    let found = match view.schema(name) {
        Some(schema) => schema.name.original.clone(),
        None if virtual_schema(name).is_some() => name.to_lowercase(),
        None => return Err(Error::unknown_database(name)),
    };
    let open = virtual_schema(&found).is_some() && found != "mysql";
    if open || ctx.privileges.grants.sees_database(&found) {
        return Ok(found);
    }
    let user = &ctx.privileges;
    Err(Error::db_access_denied(&user.user, &user.host, found))
}

fn tables(ctx: &SessionContext, database: Option<&str>, full: bool, show: &Show) -> Result<RowSet> {
    let database = database_of(ctx, database)?;
    let name = with_pattern(&format!("Tables_in_{database}"), show);
    let mut list = vec![(name.as_str(), "varchar(64) not null")];
    if full {
        list.push((
            "Table_type",
            "enum('BASE TABLE','VIEW','SYSTEM VIEW','SEQUENCE') not null",
        ));
    }
    let mut found = RowSet::new(columns(&list));
    let filter = VirtualFilter::equal("TABLE_SCHEMA", &database);
    for table in table_entries(ctx, &filter, "TABLE_SCHEMA", "TABLE_NAME") {
        let mut row = vec![Datum::text(table.name())];
        if full {
            row.push(Datum::Enum(match table.kind() {
                "VIEW" => 2,
                "SYSTEM VIEW" => 3,
                "SEQUENCE" => 4,
                _ => 1,
            }));
        }
        found.rows.push(row);
    }
    Ok(found)
}

/// Returns the filter that selects one table's rows in `information_schema`, after checking that the table
/// exists and is visible to the user.
fn filter_of(ctx: &SessionContext, table: &TableName) -> Result<VirtualFilter> {
    let found = find_table(ctx, table)?;
    // Report an error if the table is a view that is no longer valid.
    found.info(ctx)?;
    Ok(VirtualFilter {
        of_session: true,
        ..VirtualFilter::equal("TABLE_SCHEMA", found.schema()).and("TABLE_NAME", found.name())
    })
}

async fn table_columns(
    ctx: &SessionContext,
    table: &TableName,
    full: bool,
    column: Option<&str>,
) -> Result<RowSet> {
    let of = filter_of(ctx, table)?;
    let picks = if full { FULL_COLUMNS } else { COLUMNS };
    let mut found = project(ctx, INFORMATION, "COLUMNS", &of, picks).await?;
    if let Some(pattern) = column {
        like(ctx, &mut found, 0, pattern)?;
    }
    Ok(found)
}

async fn events(ctx: &SessionContext, database: Option<&str>) -> Result<RowSet> {
    let database = database_of(ctx, database)?;
    programs::check_events_visible(ctx, &database)?;
    let of = VirtualFilter::equal("EVENT_SCHEMA", &database);
    project(ctx, INFORMATION, "EVENTS", &of, programs::EVENTS).await
}

async fn process_list(ctx: &SessionContext, full: bool) -> Result<RowSet> {
    let mut found = whole(ctx, "PROCESSLIST", PROCESSES).await?;
    if !full {
        for row in &mut found.rows {
            if let Some(Datum::Bytes(info)) = row.last_mut() {
                let text = String::from_utf8_lossy(info);
                let short: String = text.chars().take(SHORT_INFO_CHARS).collect();
                *info = short.into_bytes().into();
            }
        }
    }
    Ok(found)
}

fn privileges() -> RowSet {
    let mut found = RowSet::new(columns(&[
        ("Privilege", "varchar(64)"),
        ("Context", "varchar(64)"),
        ("Comment", "varchar(256)"),
    ]));
    let dynamic = Privilege::ALL.iter().filter(|privilege| privilege.is_dynamic());
    let dynamic = dynamic.map(|privilege| [privilege.as_str(), "Server Admin", ""]);
    let all = PRIVILEGES
        .iter()
        .map(|(name, context, comment)| [*name, *context, *comment]);
    found.rows = all
        .chain(dynamic)
        .map(|row| row.into_iter().map(Datum::text).collect())
        .collect();
    found
}

const VARIABLE: &[ShowColumnMapping] = &[("VARIABLE_NAME", "Variable_name"), ("VARIABLE_VALUE", "Value")];

const TABLE_STATUS: &[ShowColumnMapping] = &[
    ("TABLE_NAME", "Name"),
    ("ENGINE", "Engine"),
    ("VERSION", "Version"),
    ("ROW_FORMAT", "Row_format"),
    ("TABLE_ROWS", "Rows"),
    ("AVG_ROW_LENGTH", "Avg_row_length"),
    ("DATA_LENGTH", "Data_length"),
    ("MAX_DATA_LENGTH", "Max_data_length"),
    ("INDEX_LENGTH", "Index_length"),
    ("DATA_FREE", "Data_free"),
    ("AUTO_INCREMENT", "Auto_increment"),
    ("CREATE_TIME", "Create_time"),
    ("UPDATE_TIME", "Update_time"),
    ("CHECK_TIME", "Check_time"),
    ("TABLE_COLLATION", "Collation"),
    ("CHECKSUM", "Checksum"),
    ("CREATE_OPTIONS", "Create_options"),
    ("TABLE_COMMENT", "Comment"),
];

const COLUMNS: &[ShowColumnMapping] = &[
    ("COLUMN_NAME", "Field"),
    ("COLUMN_TYPE", "Type"),
    ("IS_NULLABLE", "Null"),
    ("COLUMN_KEY", "Key"),
    ("COLUMN_DEFAULT", "Default"),
    ("EXTRA", "Extra"),
];

const FULL_COLUMNS: &[ShowColumnMapping] = &[
    ("COLUMN_NAME", "Field"),
    ("COLUMN_TYPE", "Type"),
    ("COLLATION_NAME", "Collation"),
    ("IS_NULLABLE", "Null"),
    ("COLUMN_KEY", "Key"),
    ("COLUMN_DEFAULT", "Default"),
    ("EXTRA", "Extra"),
    ("PRIVILEGES", "Privileges"),
    ("COLUMN_COMMENT", "Comment"),
];

const INDEXES: &[ShowColumnMapping] = &[
    ("TABLE_NAME", "Table"),
    ("NON_UNIQUE", "Non_unique"),
    ("INDEX_NAME", "Key_name"),
    ("SEQ_IN_INDEX", "Seq_in_index"),
    ("COLUMN_NAME", "Column_name"),
    ("COLLATION", "Collation"),
    ("CARDINALITY", "Cardinality"),
    ("SUB_PART", "Sub_part"),
    ("PACKED", "Packed"),
    ("NULLABLE", "Null"),
    ("INDEX_TYPE", "Index_type"),
    ("COMMENT", "Comment"),
    ("INDEX_COMMENT", "Index_comment"),
    ("IS_VISIBLE", "Visible"),
    ("EXPRESSION", "Expression"),
];

const PROCESSES: &[ShowColumnMapping] = &[
    ("ID", "Id"),
    ("USER", "User"),
    ("HOST", "Host"),
    ("DB", "db"),
    ("COMMAND", "Command"),
    ("TIME", "Time"),
    ("STATE", "State"),
    ("INFO", "Info"),
];

const ENGINES: &[ShowColumnMapping] = &[
    ("ENGINE", "Engine"),
    ("SUPPORT", "Support"),
    ("COMMENT", "Comment"),
    ("TRANSACTIONS", "Transactions"),
    ("XA", "XA"),
    ("SAVEPOINTS", "Savepoints"),
];

const CHARSETS: &[ShowColumnMapping] = &[
    ("CHARACTER_SET_NAME", "Charset"),
    ("DESCRIPTION", "Description"),
    ("DEFAULT_COLLATE_NAME", "Default collation"),
    ("MAXLEN", "Maxlen"),
];

const COLLATIONS: &[ShowColumnMapping] = &[
    ("COLLATION_NAME", "Collation"),
    ("CHARACTER_SET_NAME", "Charset"),
    ("ID", "Id"),
    ("IS_DEFAULT", "Default"),
    ("IS_COMPILED", "Compiled"),
    ("SORTLEN", "Sortlen"),
    ("PAD_ATTRIBUTE", "Pad_attribute"),
];

const PLUGINS: &[ShowColumnMapping] = &[
    ("PLUGIN_NAME", "Name"),
    ("PLUGIN_STATUS", "Status"),
    ("PLUGIN_TYPE", "Type"),
    ("PLUGIN_LIBRARY", "Library"),
    ("PLUGIN_LICENSE", "License"),
];

const OPEN_TABLES: &[(&str, &str)] = &[
    ("Database", "varchar(64)"),
    ("Table", "varchar(64)"),
    ("In_use", "int"),
    ("Name_locked", "int"),
];

const PROFILES: &[(&str, &str)] = &[
    ("Query_ID", "bigint"),
    ("Duration", "double"),
    ("Query", "varchar(300)"),
];

const PROFILE: &[(&str, &str)] = &[("Status", "varchar(30)"), ("Duration", "decimal(9,6)")];
