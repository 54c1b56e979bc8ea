//! Defines the tables of the `mysql` schema that clients query. Reading them requires the SELECT privilege.

use ilmenite_auth::{Account, PrivilegeSet};
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_types::{Datum, Json};
use serde_json::{Map, Value, json};

use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_uint, timestamp};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "mysql",
        name: "user",
        columns: "
            Host char(255) not null
            User char(32) not null
            Select_priv enum('N','Y') not null
            Insert_priv enum('N','Y') not null
            Update_priv enum('N','Y') not null
            Delete_priv enum('N','Y') not null
            Create_priv enum('N','Y') not null
            Drop_priv enum('N','Y') not null
            Reload_priv enum('N','Y') not null
            Shutdown_priv enum('N','Y') not null
            Process_priv enum('N','Y') not null
            File_priv enum('N','Y') not null
            Grant_priv enum('N','Y') not null
            References_priv enum('N','Y') not null
            Index_priv enum('N','Y') not null
            Alter_priv enum('N','Y') not null
            Show_db_priv enum('N','Y') not null
            Super_priv enum('N','Y') not null
            Create_tmp_table_priv enum('N','Y') not null
            Lock_tables_priv enum('N','Y') not null
            Execute_priv enum('N','Y') not null
            Repl_slave_priv enum('N','Y') not null
            Repl_client_priv enum('N','Y') not null
            Create_view_priv enum('N','Y') not null
            Show_view_priv enum('N','Y') not null
            Create_routine_priv enum('N','Y') not null
            Alter_routine_priv enum('N','Y') not null
            Create_user_priv enum('N','Y') not null
            Event_priv enum('N','Y') not null
            Trigger_priv enum('N','Y') not null
            Create_tablespace_priv enum('N','Y') not null
            ssl_type enum('','ANY','X509','SPECIFIED') not null
            ssl_cipher blob not null
            x509_issuer blob not null
            x509_subject blob not null
            max_questions int unsigned not null
            max_updates int unsigned not null
            max_connections int unsigned not null
            max_user_connections int unsigned not null
            plugin char(64) not null
            authentication_string text
            password_expired enum('N','Y') not null
            password_last_changed timestamp
            password_lifetime smallint unsigned
            account_locked enum('N','Y') not null
            Create_role_priv enum('N','Y') not null
            Drop_role_priv enum('N','Y') not null
            Password_reuse_history smallint unsigned
            Password_reuse_time smallint unsigned
            Password_require_current enum('N','Y')
            User_attributes json",
        source: VirtualRowSource::Memory(users),
    },
    VirtualTableDefinition {
        schema: "mysql",
        name: "db",
        columns: "
            Host char(255) not null
            Db char(64) not null
            User char(32) not null
            Select_priv enum('N','Y') not null
            Insert_priv enum('N','Y') not null
            Update_priv enum('N','Y') not null
            Delete_priv enum('N','Y') not null
            Create_priv enum('N','Y') not null
            Drop_priv enum('N','Y') not null
            Grant_priv enum('N','Y') not null
            References_priv enum('N','Y') not null
            Index_priv enum('N','Y') not null
            Alter_priv enum('N','Y') not null
            Create_tmp_table_priv enum('N','Y') not null
            Lock_tables_priv enum('N','Y') not null
            Create_view_priv enum('N','Y') not null
            Show_view_priv enum('N','Y') not null
            Create_routine_priv enum('N','Y') not null
            Alter_routine_priv enum('N','Y') not null
            Execute_priv enum('N','Y') not null
            Event_priv enum('N','Y') not null
            Trigger_priv enum('N','Y') not null",
        source: VirtualRowSource::Memory(databases),
    },
    VirtualTableDefinition {
        schema: "mysql",
        name: "tables_priv",
        columns: "
            Host char(255) not null
            Db char(64) not null
            User char(32) not null
            Table_name char(64) not null
            Grantor varchar(288) not null
            Timestamp timestamp
            Table_priv varchar(255) not null
            Column_priv varchar(64) not null",
        source: VirtualRowSource::Memory(table_grants),
    },
    VirtualTableDefinition {
        schema: "mysql",
        name: "columns_priv",
        columns: "
            Host char(255) not null
            Db char(64) not null
            User char(32) not null
            Table_name char(64) not null
            Column_name char(64) not null
            Timestamp timestamp
            Column_priv varchar(64) not null",
        source: VirtualRowSource::Memory(column_grants),
    },
    VirtualTableDefinition {
        schema: "mysql",
        name: "procs_priv",
        columns: "
            Host char(255) not null
            Db char(64) not null
            User char(32) not null
            Routine_name char(64) not null
            Routine_type enum('FUNCTION','PROCEDURE') not null
            Grantor varchar(288) not null
            Proc_priv varchar(64) not null
            Timestamp timestamp",
        source: VirtualRowSource::Memory(routine_grants),
    },
    VirtualTableDefinition {
        schema: "mysql",
        name: "global_grants",
        columns: "
            USER char(32) not null
            HOST char(255) not null
            PRIV char(32) not null
            WITH_GRANT_OPTION enum('N','Y') not null",
        source: VirtualRowSource::Memory(dynamic_grants),
    },
    VirtualTableDefinition {
        schema: "mysql",
        name: "role_edges",
        columns: "
            FROM_HOST char(255) not null
            FROM_USER char(32) not null
            TO_HOST char(255) not null
            TO_USER char(32) not null
            WITH_ADMIN_OPTION enum('N','Y') not null",
        source: VirtualRowSource::Memory(role_edges),
    },
    VirtualTableDefinition {
        schema: "mysql",
        name: "default_roles",
        columns: "
            HOST char(255) not null
            USER char(32) not null
            DEFAULT_ROLE_HOST char(255) not null
            DEFAULT_ROLE_USER char(32) not null",
        source: VirtualRowSource::Memory(default_roles),
    },
    VirtualTableDefinition {
        schema: "mysql",
        name: "help_topic",
        columns: "
            help_topic_id int unsigned not null
            name char(64) not null
            help_category_id smallint unsigned not null
            description text not null
            example text not null
            url text not null",
        source: VirtualRowSource::Empty,
    },
    VirtualTableDefinition {
        schema: "mysql",
        name: "time_zone_name",
        columns: "
            Name char(64) not null
            Time_zone_id int unsigned not null",
        source: VirtualRowSource::Empty,
    },
    VirtualTableDefinition {
        schema: "mysql",
        name: "tidb_import_jobs",
        columns: "
            id bigint not null
            create_time datetime not null
            start_time datetime
            update_time datetime not null
            end_time datetime
            table_schema varchar(64) not null
            table_name varchar(64) not null
            table_id bigint not null
            created_by varchar(300) not null
            group_key varchar(256) not null
            parameters json not null
            source_file_size bigint not null
            status varchar(64) not null
            step varchar(64) not null
            summary json not null
            error_message text",
        source: VirtualRowSource::Store(|ctx, _| Box::pin(crate::show::imports::job_rows(ctx))),
    },
];

/// The privileges in `mysql.db`, in column order.
const DATABASE_PRIVILEGES: [Privilege; 19] = [
    Privilege::Select,
    Privilege::Insert,
    Privilege::Update,
    Privilege::Delete,
    Privilege::Create,
    Privilege::Drop,
    Privilege::GrantOption,
    Privilege::References,
    Privilege::Index,
    Privilege::Alter,
    Privilege::CreateTemporaryTables,
    Privilege::LockTables,
    Privilege::CreateView,
    Privilege::ShowView,
    Privilege::CreateRoutine,
    Privilege::AlterRoutine,
    Privilege::Execute,
    Privilege::Event,
    Privilege::Trigger,
];

/// The privileges in `mysql.user`, in column order. The two role privileges are excluded because their
/// columns come later.
const GLOBAL_PRIVILEGES: [Privilege; 29] = [
    Privilege::Select,
    Privilege::Insert,
    Privilege::Update,
    Privilege::Delete,
    Privilege::Create,
    Privilege::Drop,
    Privilege::Reload,
    Privilege::Shutdown,
    Privilege::Process,
    Privilege::File,
    Privilege::GrantOption,
    Privilege::References,
    Privilege::Index,
    Privilege::Alter,
    Privilege::ShowDatabases,
    Privilege::Super,
    Privilege::CreateTemporaryTables,
    Privilege::LockTables,
    Privilege::Execute,
    Privilege::ReplicationSlave,
    Privilege::ReplicationClient,
    Privilege::CreateView,
    Privilege::ShowView,
    Privilege::CreateRoutine,
    Privilege::AlterRoutine,
    Privilege::CreateUser,
    Privilege::Event,
    Privilege::Trigger,
    Privilege::CreateTablespace,
];

fn yn(yes: bool) -> Datum {
    Datum::text(if yes { "Y" } else { "N" })
}

fn user_attributes(account: &Account) -> Datum {
    let mut all = Map::new();
    if !account.attributes.is_empty() {
        all.insert("metadata".into(), Value::Object(account.attributes.clone()));
    }
    let rules = &account.password;
    if rules.attempts > 0 || rules.lock_days != 0 {
        let locking = json!({
            "failed_login_attempts": rules.attempts,
            "password_lock_time_days": rules.lock_days,
        });
        all.insert("Password_locking".into(), locking);
    }
    match Json::from_value(&Value::Object(all)) {
        Ok(json) if !json.root().is_empty() => Datum::Json(json),
        _ => Datum::Null,
    }
}

fn users(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let accounts = ctx.engine.accounts();
    let rows = accounts.iter().map(|account| {
        let set = account.grants.global;
        let mut row = vec![Datum::text(&account.host), Datum::text(&account.user)];
        row.extend(GLOBAL_PRIVILEGES.iter().map(|p| yn(set.has(*p))));
        row.extend(account.required.columns().map(Datum::text));
        row.extend(std::iter::repeat_n(Datum::UInt(0), 4));
        row.extend([
            Datum::text(account.credential.plugin()),
            Datum::text(account.credential.text()),
            yn(account.password.expired),
            timestamp(ctx, account.password.changed_ms),
            maybe_uint(account.password.lifetime_days.map(u64::from)),
            yn(account.locked),
            yn(set.has(Privilege::CreateRole)),
            yn(set.has(Privilege::DropRole)),
            Datum::Null,
            Datum::Null,
            Datum::Null,
            user_attributes(account),
        ]);
        row
    });
    Ok(rows.collect())
}

fn databases(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for account in ctx.engine.accounts().iter() {
        for (database, set) in &account.grants.databases {
            let mut row = vec![
                Datum::text(&account.host),
                Datum::text(database),
                Datum::text(&account.user),
            ];
            row.extend(DATABASE_PRIVILEGES.iter().map(|p| yn(set.has(*p))));
            rows.push(row);
        }
    }
    Ok(rows)
}

/// Formats privileges as MySQL prints its SET column, such as `Select,Create View,Grant`.
fn set_text(set: PrivilegeSet) -> String {
    let names = set.iter().map(|privilege| match privilege {
        Privilege::GrantOption => "Grant".to_string(),
        other => {
            let words = other.as_str().split(' ').map(|word| {
                let (first, rest) = word.split_at(1);
                format!("{first}{}", rest.to_lowercase())
            });
            words.collect::<Vec<_>>().join(" ")
        }
    });
    names.collect::<Vec<_>>().join(",")
}

fn table_grants(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for account in ctx.engine.accounts().iter() {
        for (database, table) in account.grants.named_tables() {
            let (set, columns) = account.grants.on_table(database, table);
            let of_columns = columns.into_iter().flat_map(|columns| columns.values());
            let of_columns = of_columns.fold(PrivilegeSet::NONE, |all, set| all.union(*set));
            rows.push(vec![
                Datum::text(&account.host),
                Datum::text(database),
                Datum::text(&account.user),
                Datum::text(table),
                Datum::text(""),
                Datum::Null,
                Datum::text(set_text(set)),
                Datum::text(set_text(of_columns)),
            ]);
        }
    }
    Ok(rows)
}

fn column_grants(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for account in ctx.engine.accounts().iter() {
        for (database, table, column, set) in account.grants.each_column() {
            rows.push(vec![
                Datum::text(&account.host),
                Datum::text(database),
                Datum::text(&account.user),
                Datum::text(table),
                Datum::text(column),
                Datum::Null,
                Datum::text(set_text(set)),
            ]);
        }
    }
    Ok(rows)
}

fn routine_grants(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for account in ctx.engine.accounts().iter() {
        for (database, kind, name, set) in account.grants.each_routine() {
            rows.push(vec![
                Datum::text(&account.host),
                Datum::text(database),
                Datum::text(&account.user),
                Datum::text(name),
                Datum::text(kind.as_str()),
                Datum::text(""),
                Datum::text(set_text(set)),
                Datum::Null,
            ]);
        }
    }
    Ok(rows)
}

fn dynamic_grants(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for account in ctx.engine.accounts().iter() {
        for privilege in account.grants.global.dynamic().iter() {
            rows.push(vec![
                Datum::text(&account.user),
                Datum::text(&account.host),
                Datum::text(privilege.as_str()),
                yn(account.grants.passed_on.has(privilege)),
            ]);
        }
    }
    Ok(rows)
}

fn role_edges(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for account in ctx.engine.accounts().iter() {
        for granted in &account.roles {
            let (user, host) = &granted.role;
            let mut row: Row = [host, user, &account.host, &account.user].map(Datum::text).into();
            row.push(yn(granted.admin));
            rows.push(row);
        }
    }
    Ok(rows)
}

fn default_roles(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for account in ctx.engine.accounts().iter() {
        for (user, host) in &account.default_roles {
            rows.push([&account.host, &account.user, host, user].map(Datum::text).into());
        }
    }
    Ok(rows)
}
