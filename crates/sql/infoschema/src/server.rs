//! Defines the tables that describe the server and its sessions: ENGINES, CHARACTER_SETS, COLLATIONS,
//! PLUGINS, KEYWORDS, PROCESSLIST and CLUSTER_PROCESSLIST.

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_parser::reserved_words;
use ilmenite_session::{Process, SessionContext};
use ilmenite_types::{Charset, Collation, Datum};

use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text};
use crate::keywords::OTHER;

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "information_schema",
        name: "ENGINES",
        columns: "
            ENGINE varchar(64) not null
            SUPPORT varchar(8) not null
            COMMENT varchar(80) not null
            TRANSACTIONS varchar(3)
            XA varchar(3)
            SAVEPOINTS varchar(3)",
        source: VirtualRowSource::Memory(engines),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "CHARACTER_SETS",
        columns: "
            CHARACTER_SET_NAME varchar(64) not null
            DEFAULT_COLLATE_NAME varchar(64) not null
            DESCRIPTION varchar(2048) not null
            MAXLEN int unsigned not null",
        source: VirtualRowSource::Memory(character_sets),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "COLLATIONS",
        columns: "
            COLLATION_NAME varchar(64) not null
            CHARACTER_SET_NAME varchar(64) not null
            ID bigint unsigned not null
            IS_DEFAULT varchar(3) not null
            IS_COMPILED varchar(3) not null
            SORTLEN int unsigned not null
            PAD_ATTRIBUTE enum('PAD SPACE','NO PAD') not null",
        source: VirtualRowSource::Memory(collations),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "COLLATION_CHARACTER_SET_APPLICABILITY",
        columns: "
            COLLATION_NAME varchar(64) not null
            CHARACTER_SET_NAME varchar(64) not null",
        source: VirtualRowSource::Memory(applicability),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "KEYWORDS",
        columns: "
            WORD varchar(128)
            RESERVED int",
        source: VirtualRowSource::Memory(keywords),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "PLUGINS",
        columns: "
            PLUGIN_NAME varchar(64) not null
            PLUGIN_VERSION varchar(20) not null
            PLUGIN_STATUS varchar(10) not null
            PLUGIN_TYPE varchar(80) not null
            PLUGIN_TYPE_VERSION varchar(20) not null
            PLUGIN_LIBRARY varchar(64)
            PLUGIN_LIBRARY_VERSION varchar(20)
            PLUGIN_AUTHOR varchar(64)
            PLUGIN_DESCRIPTION longtext
            PLUGIN_LICENSE varchar(80)
            LOAD_OPTION varchar(64) not null",
        source: VirtualRowSource::Memory(plugins),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "PROCESSLIST",
        columns: "
            ID bigint unsigned not null
            USER varchar(32) not null
            HOST varchar(261) not null
            DB varchar(64)
            COMMAND varchar(16) not null
            TIME int not null
            STATE varchar(64)
            INFO varchar(65535)
            MEM bigint unsigned",
        source: VirtualRowSource::Memory(process_list),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "CLUSTER_PROCESSLIST",
        columns: "
            INSTANCE varchar(64) not null
            ID bigint unsigned not null
            USER varchar(32) not null
            HOST varchar(261) not null
            DB varchar(64)
            COMMAND varchar(16) not null
            TIME int not null
            STATE varchar(64)
            INFO varchar(65535)
            MEM bigint unsigned",
        source: VirtualRowSource::Store(cluster_process_list),
    },
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "processlist",
        columns: "
            ID bigint unsigned not null
            USER varchar(32)
            HOST varchar(255)
            DB varchar(64)
            COMMAND varchar(16)
            TIME bigint
            STATE varchar(64)
            INFO longtext
            MEM bigint unsigned",
        source: VirtualRowSource::Memory(process_list),
    },
];

fn engines(_: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let comment = "Supports transactions, row-level locking and online schema changes";
    let row = ["InnoDB", "DEFAULT", comment, "YES", "NO", "YES"];
    Ok(vec![row.into_iter().map(Datum::text).collect()])
}

fn character_sets(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let rows = Charset::all().map(|charset| {
        vec![
            Datum::text(charset.name),
            Datum::text(ctx.vars.collation_of(charset).name()),
            Datum::text(charset.description),
            Datum::UInt(charset.max_len.into()),
        ]
    });
    Ok(rows.collect())
}

fn collations(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let rows = Collation::all().map(|collation| {
        vec![
            Datum::text(collation.name()),
            Datum::text(collation.charset().name),
            Datum::UInt(collation.id().into()),
            Datum::text(if ctx.vars.collation_of(collation.charset()) == collation {
                "Yes"
            } else {
                ""
            }),
            Datum::text("Yes"),
            Datum::UInt(collation.sort_len().into()),
            Datum::text(if collation.is_pad_space() {
                "PAD SPACE"
            } else {
                "NO PAD"
            }),
        ]
    });
    Ok(rows.collect())
}

fn applicability(_: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let rows = Collation::all().map(|collation| {
        vec![
            Datum::text(collation.name()),
            Datum::text(collation.charset().name),
        ]
    });
    Ok(rows.collect())
}

fn keywords(_: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut words: Vec<(&str, i64)> = reserved_words().iter().map(|word| (*word, 1)).collect();
    words.extend(OTHER.split_whitespace().map(|word| (word, 0)));
    words.sort_unstable();
    let rows = words.into_iter();
    Ok(rows
        .map(|(word, reserved)| vec![Datum::text(word), Datum::Int(reserved)])
        .collect())
}

fn plugins(_: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let all = [
        (
            ilmenite_auth::NATIVE,
            "AUTHENTICATION",
            "Native MySQL authentication",
        ),
        (
            ilmenite_auth::CACHING_SHA2,
            "AUTHENTICATION",
            "Caching sha2 authentication",
        ),
        (
            "InnoDB",
            "STORAGE ENGINE",
            "Supports transactions and row-level locking",
        ),
    ];
    let rows = all.into_iter().map(|(name, kind, description)| {
        vec![
            Datum::text(name),
            Datum::text("1.0"),
            Datum::text("ACTIVE"),
            Datum::text(kind),
            Datum::text("1.0"),
            Datum::Null,
            Datum::Null,
            Datum::text("Ilmenite"),
            Datum::text(description),
            Datum::text("Apache-2.0"),
            Datum::text("FORCE"),
        ]
    });
    Ok(rows.collect())
}

/// Lists the sessions on this node.
fn process_list(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let user = ctx.only_of();
    let sessions = ctx.engine.sessions().into_iter();
    let seen = sessions.filter(|session| user.is_none_or(|user| session.user == user));
    Ok(seen.map(|session| process_row(session.process())).collect())
}

fn process_row(process: Process) -> Row {
    vec![
        Datum::UInt(process.id),
        Datum::text(process.user),
        Datum::text(process.host),
        maybe_text(process.database),
        Datum::text(process.command),
        Datum::Int(i64::try_from(process.seconds).unwrap_or(i64::MAX)),
        Datum::text(process.state),
        maybe_text(process.statement),
        Datum::UInt(process.memory_bytes),
    ]
}

/// Lists the sessions on all nodes. A node that does not respond gets a single row that reports this.
fn cluster_process_list<'a>(
    ctx: &'a SessionContext,
    _: &'a VirtualFilter,
) -> BoxFuture<'a, Result<Vec<Row>>> {
    let row = |(instance, process): (String, Option<Process>)| {
        let mut row = vec![Datum::text(instance)];
        row.extend(process_row(process.unwrap_or_else(|| Process {
            statement: Some("this node did not answer".into()),
            ..Process::default()
        })));
        row
    };
    async move {
        let processes = ctx.cluster_processes(ctx.only_of()).await?;
        Ok(processes.into_iter().map(row).collect())
    }
    .boxed()
}
