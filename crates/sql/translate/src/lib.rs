//! Translates parsed DDL statements into requests for the `ddl` crate, and performs the checks that do not
//! depend on the table's state.

#![warn(unreachable_pub)]

mod alter;
mod column;
mod create;
mod expiry;
mod expression_zones;
mod foreign_key;
mod fulltext;
mod generated_key;
mod id_sharding;
mod index;
mod interval;
mod mixed_encodings;
mod partition;
mod rounding;
mod row_order;
mod sequence;
mod session_settings;
#[cfg(test)]
mod tests;

use ilmenite_alter::{AlterAction as Action, DdlStatement, IndexSpec, TableName as Target};
use ilmenite_catalog::{Name, SchemaView, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_expr::declared_type::{CollationDefaults, collation_said};
use ilmenite_parser::{CharsetOptions, Ddl, IndexDef, OnlineOptions, Recover, TableName, TableOptions};
use ilmenite_session::Warnings;
use ilmenite_session::temporary_tables::TemporaryTables;
use ilmenite_types::{Collation, DateFlags};
use jiff::tz::TimeZone;

use alter::{alter_table, drop_index};
use column::ColumnContext;
use index::index_spec;

pub use create::create_table;
pub use fulltext::{apply_settings, read_stopword_table, settings_in};
pub use id_sharding::pre_split_bits;
pub use partition::check_partitions_named;
pub use rounding::preceding_conversion;
pub use row_order::{preceding_rebuild, preceding_sort};
pub use session_settings::SessionSettings;

/// The session settings and schema that DDL translation depends on.
pub struct TranslateContext<'a> {
    pub database: Option<&'a str>,
    pub view: &'a SchemaView,
    pub temp_tables: &'a TemporaryTables,
    /// The value of `collation_server`.
    pub server_collation: Collation,
    /// The value of `default_collation_for_utf8mb4`.
    pub utf8mb4_collation: Collation,
    pub connection_collation: Collation,
    pub dates: DateFlags,
    pub now: jiff::Timestamp,
    pub time_zone: &'a TimeZone,
    /// The zone of new table expressions, or `None` if both the session and the server use UTC.
    pub expression_zone: Option<&'a str>,
    /// Whether the statement comes from a replication source, which a replica must follow.
    pub is_replicating: bool,
    /// The value of `tidb_enable_clustered_index`: ON, OFF or INT_ONLY.
    pub clustered_index: &'a str,
    pub require_primary_key: bool,
    /// The value of `sql_generate_invisible_primary_key`.
    pub generate_primary_key: bool,
    /// Whether an unknown storage engine is replaced by the default engine. True unless `sql_mode` has
    /// `NO_ENGINE_SUBSTITUTION`.
    pub engine_substitution: bool,
    /// Whether `sql_mode` is strict.
    pub is_strict: bool,
    /// Whether 0 requests an AUTO_INCREMENT value. True unless `sql_mode` has `NO_AUTO_VALUE_ON_ZERO`.
    pub numbers_zeros: bool,
}

impl TranslateContext<'_> {
    fn target(&self, name: &TableName) -> Result<Target> {
        let database = match &name.database {
            Some(database) => database.as_str(),
            None => self.database.ok_or_else(Error::no_database_selected)?,
        };
        Ok(Target::new(database, &name.name))
    }

    fn collations(&self, inherited: Collation) -> CollationDefaults {
        CollationDefaults {
            inherited,
            utf8mb4: self.utf8mb4_collation,
        }
    }

    /// Returns the context for translating the columns of a table whose default collation is `collation`.
    fn columns(&self, collation: Collation) -> ColumnContext {
        ColumnContext {
            collations: self.collations(collation),
            dates: self.dates,
            is_strict: self.is_strict,
            loads_dump: !self.is_strict && !self.numbers_zeros,
            zone: self.time_zone.clone(),
            database: self.database.map(str::to_owned),
        }
    }

    /// Returns the database's default collation, or the server's default if the database does not exist.
    fn collation_of(&self, database: &str) -> Collation {
        self.view
            .schema(database)
            .map_or(self.server_collation, |schema| {
                Collation::stored(&schema.charset, &schema.collate)
            })
    }

    /// Translates an index that is added to an existing table.
    fn added_index(&self, target: &Target, index: &IndexDef) -> Result<IndexSpec> {
        let implied = self
            .table(target)
            .map_or(self.utf8mb4_collation, |table| table.literal_collation());
        index_spec(index, self.connection_collation, implied)
    }

    fn own_table(&self, target: &Target) -> Option<&TableRef> {
        self.temp_tables
            .find(&target.schema.original, &target.table.original)
    }

    /// Resolves a table name as ALTER TABLE does: a temporary table shadows a permanent table of the same
    /// name.
    fn table(&self, target: &Target) -> Option<&TableRef> {
        let of_schema = || self.view.table(&target.schema.original, &target.table.original);
        self.own_table(target).or_else(of_schema)
    }
}

fn recover(what: &Recover, ctx: &TranslateContext<'_>) -> Result<DdlStatement> {
    Ok(match what {
        Recover::OfJob(job) => DdlStatement::RecoverTable {
            table: None,
            job: Some(*job),
            to: None,
            with_outside_keys: true,
        },
        Recover::Table { table, job, to } => {
            let table = ctx.target(table)?;
            let to = to.as_ref().map(|to| Target::new(&table.schema.original, to));
            DdlStatement::RecoverTable {
                table: Some(table),
                job: *job,
                to,
                with_outside_keys: true,
            }
        }
        Recover::Database { name, job, to } => DdlStatement::RecoverDatabase {
            name: Name::new(name),
            job: *job,
            to: Name::new(to.as_ref().unwrap_or(name)),
            with_outside_keys: true,
        },
    })
}

/// Translates a parsed DDL statement into a request for the `ddl` crate. Clauses that are accepted but
/// ignored add a warning.
pub fn translate(ddl: &Ddl, ctx: &TranslateContext<'_>, warnings: &mut Warnings) -> Result<DdlStatement> {
    let mut statement = match ddl {
        Ddl::CreateDatabase {
            name,
            if_not_exists,
            options,
        } => {
            let collation = collation_said(options, ctx.collations(ctx.server_collation))?;
            DdlStatement::CreateDatabase {
                name: Name::new(name),
                charset: collation.charset().name.into(),
                collate: collation.name().into(),
                if_not_exists: *if_not_exists,
            }
        }
        Ddl::AlterDatabase { name, options } => alter_database(name.as_deref(), options, ctx)?,
        Ddl::DropDatabase { name, if_exists } => DdlStatement::DropDatabase {
            name: Name::new(name),
            if_exists: *if_exists,
        },
        Ddl::CreateTable(create) => create_table(create, Vec::new(), ctx, warnings)?,
        Ddl::DropTables {
            tables,
            if_exists,
            global,
            ..
        } => DdlStatement::DropTables {
            temporary: *global,
            tables: tables.iter().map(|t| ctx.target(t)).collect::<Result<_>>()?,
            if_exists: *if_exists,
        },
        // These statements plan a query or evaluate expressions, so `job_statement` handles them.
        Ddl::CreateView(_) | Ddl::Program(_) => return Err(Error::bug("the statement needs a session")),
        Ddl::DropViews { views, if_exists } => DdlStatement::DropViews {
            views: views.iter().map(|view| ctx.target(view)).collect::<Result<_>>()?,
            if_exists: *if_exists,
        },
        Ddl::Sequence(def) => sequence::define(def, ctx)?,
        Ddl::DropSequences { sequences, if_exists } => DdlStatement::DropSequences {
            sequences: sequences
                .iter()
                .map(|name| ctx.target(name))
                .collect::<Result<_>>()?,
            if_exists: *if_exists,
        },
        Ddl::Truncate(table) => DdlStatement::TruncateTable {
            table: ctx.target(table)?,
        },
        Ddl::Recover(what) => recover(what, ctx)?,
        Ddl::RenameTables(renames) => DdlStatement::RenameTables {
            renames: renames
                .iter()
                .map(|(from, to)| Ok((ctx.target(from)?, ctx.target(to)?)))
                .collect::<Result<_>>()?,
        },
        Ddl::AlterTable {
            table,
            actions,
            online,
        } => alter_table(table, actions, online, ctx, warnings)?,
        Ddl::CreateIndex { table, index, online } => {
            check_online(online, false, warnings)?;
            DdlStatement::AlterTable {
                table: ctx.target(table)?,
                actions: vec![Action::AddIndex(ctx.added_index(&ctx.target(table)?, index)?)],
            }
        }
        Ddl::DropIndex {
            table,
            name,
            if_exists,
            online,
        } => {
            check_online(online, true, warnings)?;
            DdlStatement::AlterTable {
                table: ctx.target(table)?,
                actions: vec![drop_index(name, *if_exists)],
            }
        }
    };
    rounding::align_defined_columns(ctx.view, &mut statement);
    if let DdlStatement::AlterTable { table, .. } = &statement
        && let Some(before) = ctx.table(table)
    {
        expression_zones::assign_in_alter(&mut statement, before, ctx.expression_zone, ctx.is_replicating)?;
        mixed_encodings::check_alter(&statement, before)?;
    }
    Ok(statement)
}

fn alter_database(
    name: Option<&str>,
    options: &CharsetOptions,
    ctx: &TranslateContext<'_>,
) -> Result<DdlStatement> {
    let name = match name {
        Some(name) => name,
        None => ctx.database.ok_or_else(Error::no_database_selected)?,
    };
    let collation = collation_said(options, ctx.collations(ctx.collation_of(name)))?;
    Ok(DdlStatement::AlterDatabase {
        name: Name::new(name),
        charset: collation.charset().name.into(),
        collate: collation.name().into(),
    })
}

/// Validates the ALGORITHM and LOCK clauses, and rejects those whose guarantee cannot be met. The change
/// always runs online: LOCK=SHARED and LOCK=EXCLUSIVE only permit locking, and ALGORITHM=COPY gives a warning.
fn check_online(online: &OnlineOptions, metadata_only: bool, warnings: &mut Warnings) -> Result<()> {
    match online.algorithm.as_deref() {
        Some("COPY") if online.lock.as_deref() == Some("NONE") => {
            return Err(Error::alter_not_supported_reason(
                "LOCK=NONE",
                "COPY algorithm requires a lock",
                "LOCK=SHARED",
            ));
        }
        Some("COPY") => warnings.warn(&Error::alter_not_supported_reason(
            "ALGORITHM=COPY",
            "Cannot alter table by COPY",
            "ALGORITHM=INPLACE",
        )),
        Some("INSTANT") if !metadata_only => {
            return Err(Error::alter_not_supported_reason(
                "ALGORITHM=INSTANT",
                "Cannot alter table by INSTANT",
                "ALGORITHM=INPLACE",
            ));
        }
        _ => {}
    }
    Ok(())
}

/// Storage engines of other MySQL-compatible servers. A table that names one is created as an ordinary table,
/// with a warning. BLACKHOLE counts as unknown, because an ordinary table would keep the rows.
const OTHER_ENGINES: &[&str] = &[
    "MyISAM",
    "Aria",
    "MEMORY",
    "HEAP",
    "CSV",
    "ARCHIVE",
    "MERGE",
    "MRG_MyISAM",
    "ROCKSDB",
    "TokuDB",
    "ndbcluster",
];

fn check_engine(
    options: &TableOptions,
    table: &str,
    ctx: &TranslateContext<'_>,
    warnings: &mut Warnings,
) -> Result<()> {
    let Some(engine) = &options.engine else {
        return Ok(());
    };
    let among = |names: &[&str]| names.iter().any(|name| name.eq_ignore_ascii_case(engine));
    if among(&["InnoDB", "TiDB", "Ilmenite"]) {
        return Ok(());
    }
    if !among(OTHER_ENGINES) {
        if !ctx.engine_substitution {
            return Err(Error::unknown_engine(engine));
        }
        warnings.warn(&Error::unknown_engine(engine));
    }
    warnings.warn(&Error::other_engine("InnoDB", table));
    Ok(())
}
