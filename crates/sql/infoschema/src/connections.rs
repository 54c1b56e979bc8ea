//! Defines the tables that show the attributes that clients send when they connect, such as `program_name`.

use ilmenite_executor::Row;
use ilmenite_session::SessionContext;
use ilmenite_types::Datum;

use crate::define::{VirtualRowSource, VirtualTableDefinition};

const COLUMNS: &str = "
    PROCESSLIST_ID bigint unsigned not null
    ATTR_NAME varchar(32) not null
    ATTR_VALUE varchar(1024)
    ORDINAL_POSITION int";

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "session_connect_attrs",
        columns: COLUMNS,
        source: VirtualRowSource::Memory(|ctx, _| Ok(attributes(ctx, ctx.only_of()))),
    },
    VirtualTableDefinition {
        schema: "performance_schema",
        name: "session_account_connect_attrs",
        columns: COLUMNS,
        source: VirtualRowSource::Memory(|ctx, _| Ok(attributes(ctx, Some(&ctx.user)))),
    },
];

/// Lists the attributes of this node's sessions of one user, or of all users.
fn attributes(ctx: &SessionContext, user: Option<&str>) -> Vec<Row> {
    let mut rows = Vec::new();
    for session in ctx.engine.sessions() {
        if user.is_some_and(|user| session.user != user) {
            continue;
        }
        rows.extend(
            session
                .attributes
                .iter()
                .zip(0..)
                .map(|((name, value), position)| {
                    vec![
                        Datum::UInt(session.id),
                        Datum::text(name),
                        Datum::text(value),
                        Datum::Int(position),
                    ]
                }),
        );
    }
    rows
}
