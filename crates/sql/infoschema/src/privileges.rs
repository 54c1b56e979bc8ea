//! Defines the `information_schema` tables that list privileges and roles.

use ilmenite_auth::quote::grantee;
use ilmenite_auth::{Account, AccountKey, PrivilegeSet};
use ilmenite_error::Result;
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_types::Datum;

use crate::define::{VirtualRowSource, VirtualTableDefinition, maybe_text, yes_no};

pub(crate) const TABLES: &[VirtualTableDefinition] = &[
    VirtualTableDefinition {
        schema: "information_schema",
        name: "USER_PRIVILEGES",
        columns: "
            GRANTEE varchar(292) not null
            TABLE_CATALOG varchar(512) not null
            PRIVILEGE_TYPE varchar(64) not null
            IS_GRANTABLE varchar(3) not null",
        source: VirtualRowSource::Memory(user_privileges),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "SCHEMA_PRIVILEGES",
        columns: "
            GRANTEE varchar(292) not null
            TABLE_CATALOG varchar(512) not null
            TABLE_SCHEMA varchar(64) not null
            PRIVILEGE_TYPE varchar(64) not null
            IS_GRANTABLE varchar(3) not null",
        source: VirtualRowSource::Memory(schema_privileges),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "TABLE_PRIVILEGES",
        columns: "
            GRANTEE varchar(292) not null
            TABLE_CATALOG varchar(512) not null
            TABLE_SCHEMA varchar(64) not null
            TABLE_NAME varchar(64) not null
            PRIVILEGE_TYPE varchar(64) not null
            IS_GRANTABLE varchar(3) not null",
        source: VirtualRowSource::Memory(table_privileges),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "COLUMN_PRIVILEGES",
        columns: "
            GRANTEE varchar(292) not null
            TABLE_CATALOG varchar(512) not null
            TABLE_SCHEMA varchar(64) not null
            TABLE_NAME varchar(64) not null
            COLUMN_NAME varchar(64) not null
            PRIVILEGE_TYPE varchar(64) not null
            IS_GRANTABLE varchar(3) not null",
        source: VirtualRowSource::Memory(column_privileges),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "USER_ATTRIBUTES",
        columns: "
            USER char(32) not null
            HOST char(255) not null
            ATTRIBUTE longtext",
        source: VirtualRowSource::Memory(user_attributes),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "APPLICABLE_ROLES",
        columns: "
            USER varchar(97)
            HOST varchar(256)
            GRANTEE varchar(97)
            GRANTEE_HOST varchar(256)
            ROLE_NAME varchar(255)
            ROLE_HOST varchar(256)
            IS_GRANTABLE varchar(3) not null
            IS_DEFAULT varchar(3)
            IS_MANDATORY varchar(3) not null",
        source: VirtualRowSource::Memory(applicable_roles),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "ENABLED_ROLES",
        columns: "
            ROLE_NAME varchar(255)
            ROLE_HOST varchar(255)
            IS_DEFAULT varchar(3)
            IS_MANDATORY varchar(3) not null",
        source: VirtualRowSource::Memory(enabled_roles),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "ROLE_TABLE_GRANTS",
        columns: "
            GRANTOR varchar(97)
            GRANTOR_HOST varchar(256)
            GRANTEE char(32) not null
            GRANTEE_HOST char(255) not null
            TABLE_CATALOG varchar(3) not null
            TABLE_SCHEMA char(64) not null
            TABLE_NAME char(64) not null
            PRIVILEGE_TYPE varchar(255) not null
            IS_GRANTABLE varchar(3) not null",
        source: VirtualRowSource::Memory(role_table_grants),
    },
    VirtualTableDefinition {
        schema: "information_schema",
        name: "ROLE_COLUMN_GRANTS",
        columns: "
            GRANTOR varchar(97)
            GRANTOR_HOST varchar(256)
            GRANTEE char(32) not null
            GRANTEE_HOST char(255) not null
            TABLE_CATALOG varchar(3) not null
            TABLE_SCHEMA char(64) not null
            TABLE_NAME char(64) not null
            COLUMN_NAME char(64) not null
            PRIVILEGE_TYPE varchar(255) not null
            IS_GRANTABLE varchar(3) not null",
        source: VirtualRowSource::Memory(role_column_grants),
    },
];

/// The rows of SHOW PRIVILEGES: name, context and comment.
pub(crate) const PRIVILEGES: &[(&str, &str, &str)] = &[
    ("Alter", "Tables", "To alter the table"),
    (
        "Alter routine",
        "Functions,Procedures",
        "To alter or drop stored functions/procedures",
    ),
    (
        "Config",
        "Server Admin",
        "To use SHOW CONFIG and SET CONFIG statements",
    ),
    (
        "Create",
        "Databases,Tables,Indexes",
        "To create new databases and tables",
    ),
    ("Create routine", "Databases", "To use CREATE FUNCTION/PROCEDURE"),
    ("Create role", "Server Admin", "To create new roles"),
    (
        "Create temporary tables",
        "Databases",
        "To use CREATE TEMPORARY TABLE",
    ),
    ("Create view", "Tables", "To create new views"),
    ("Create user", "Server Admin", "To create new users"),
    ("Delete", "Tables", "To delete existing rows"),
    ("Drop", "Databases,Tables", "To drop databases, tables, and views"),
    ("Drop role", "Server Admin", "To drop roles"),
    (
        "Event",
        "Server Admin",
        "To create, alter, drop and execute events",
    ),
    ("Execute", "Functions,Procedures", "To execute stored routines"),
    (
        "File",
        "File access on server",
        "To read and write files on the server",
    ),
    (
        "Grant option",
        "Databases,Tables,Functions,Procedures",
        "To give to other users those privileges you possess",
    ),
    ("Index", "Tables", "To create or drop indexes"),
    ("Insert", "Tables", "To insert data into tables"),
    (
        "Lock tables",
        "Databases",
        "To use LOCK TABLES (together with SELECT privilege)",
    ),
    (
        "Process",
        "Server Admin",
        "To view the plain text of currently executing queries",
    ),
    ("References", "Databases,Tables", "To have references on tables"),
    (
        "Reload",
        "Server Admin",
        "To reload or refresh tables, logs and privileges",
    ),
    (
        "Replication client",
        "Server Admin",
        "To ask where the slave or master servers are",
    ),
    (
        "Replication slave",
        "Server Admin",
        "To read binary log events from the master",
    ),
    ("Select", "Tables", "To retrieve rows from table"),
    (
        "Show databases",
        "Server Admin",
        "To see all databases with SHOW DATABASES",
    ),
    ("Show view", "Tables", "To see views with SHOW CREATE VIEW"),
    ("Shutdown", "Server Admin", "To shut down the server"),
    (
        "Super",
        "Server Admin",
        "To use KILL thread, SET GLOBAL, CHANGE MASTER, etc.",
    ),
    ("Trigger", "Tables", "To use triggers"),
    (
        "Create tablespace",
        "Server Admin",
        "To create/alter/drop tablespaces",
    ),
    ("Update", "Tables", "To update existing rows"),
    ("Usage", "Server Admin", "No privileges - allow connect only"),
];

/// Returns the accounts whose grants the user may see: all accounts with SELECT on `mysql.user`, otherwise
/// only the user's own.
fn accounts(ctx: &SessionContext) -> Vec<Account> {
    let own = &ctx.privileges;
    let sees_all = own.grants.has(Privilege::Select, "mysql", "user");
    let accounts = ctx.engine.accounts();
    let seen =
        |account: &&Account| sees_all || (account.user == own.user && account.host == own.account_host);
    accounts.iter().filter(seen).cloned().collect()
}

fn texts<'a>(values: impl IntoIterator<Item = &'a str>) -> impl Iterator<Item = Datum> {
    values.into_iter().map(Datum::text)
}

/// Appends one row per privilege, or a single `USAGE` row if the set is empty.
fn privilege_rows(rows: &mut Vec<Row>, account: &Account, set: PrivilegeSet, object: &[&str]) {
    let option = PrivilegeSet::of([Privilege::GrantOption]);
    let mut names: Vec<&str> = set.minus(option).iter().map(Privilege::as_str).collect();
    if names.is_empty() {
        names.push("USAGE");
    }
    let grantee = grantee(&account.user, &account.host);
    for name in names {
        let mut row: Row = texts([grantee.as_str(), "def"])
            .chain(texts(object.iter().copied()))
            .collect();
        row.extend([Datum::text(name), yes_no(set.contains(option))]);
        rows.push(row);
    }
}

fn user_privileges(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for account in accounts(ctx) {
        let dynamic = account.grants.global.dynamic();
        privilege_rows(&mut rows, &account, account.grants.global.minus(dynamic), &[]);
        for privilege in dynamic.iter() {
            let option = account
                .grants
                .passed_on
                .has(privilege)
                .then_some(Privilege::GrantOption);
            let set = PrivilegeSet::of([privilege].into_iter().chain(option));
            privilege_rows(&mut rows, &account, set, &[]);
        }
    }
    Ok(rows)
}

fn schema_privileges(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for account in accounts(ctx) {
        for (database, set) in &account.grants.databases {
            privilege_rows(&mut rows, &account, *set, &[database]);
        }
    }
    Ok(rows)
}

fn table_privileges(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for account in accounts(ctx) {
        for (database, tables) in &account.grants.tables {
            for (table, set) in tables {
                privilege_rows(&mut rows, &account, *set, &[database, table]);
            }
        }
    }
    Ok(rows)
}

fn column_privileges(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for account in accounts(ctx) {
        for (database, table, column, set) in account.grants.each_column() {
            privilege_rows(&mut rows, &account, set, &[database, table, column]);
        }
    }
    Ok(rows)
}

fn user_attributes(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let accounts = accounts(ctx).into_iter();
    let row = |account: Account| {
        let attribute = maybe_text(account.attributes_text());
        vec![Datum::text(account.user), Datum::text(account.host), attribute]
    };
    Ok(accounts.map(row).collect())
}

/// Returns the current state of the session's account.
fn own(ctx: &SessionContext) -> Option<Account> {
    ctx.engine
        .find_account(&ctx.privileges.user, &ctx.privileges.account_host)
}

/// Lists every role that the user can activate, with the account or role through which it is granted.
fn applicable_roles(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let Some(own) = own(ctx) else {
        return Ok(Vec::new());
    };
    let accounts = ctx.engine.accounts();
    let roles = accounts.roles_of(&own);
    let mut rows = Vec::new();
    let mut add = |holder: &Account, role: &AccountKey, admin: bool| {
        let names = [&own.user, &own.host, &holder.user, &holder.host, &role.0, &role.1];
        let mut row: Row = texts(names.map(String::as_str)).collect();
        row.extend([
            yes_no(admin),
            yes_no(own.default_roles.contains(role)),
            yes_no(accounts.is_mandatory(role)),
        ]);
        rows.push(row);
    };
    for role in &roles {
        add(
            &own,
            role,
            own.granted_role(role).is_some_and(|granted| granted.admin),
        );
    }
    for holder in accounts.reach(&roles) {
        for granted in &holder.roles {
            add(holder, &granted.role, granted.admin);
        }
    }
    Ok(rows)
}

fn enabled_roles(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let accounts = ctx.engine.accounts();
    let defaults = own(ctx).map(|own| own.default_roles).unwrap_or_default();
    let rows = accounts.reach(&ctx.privileges.roles).into_iter().map(|role| {
        let key = role.key();
        let mut row: Row = texts([role.user.as_str(), role.host.as_str()]).collect();
        row.extend([
            yes_no(defaults.contains(&key)),
            yes_no(accounts.is_mandatory(&key)),
        ]);
        row
    });
    Ok(rows.collect())
}

/// Builds the row that lists one role's privileges on one object.
pub(crate) fn role_grant(role: &Account, object: &[&str], set: PrivilegeSet) -> Row {
    let option = PrivilegeSet::of([Privilege::GrantOption]);
    let names: Vec<&str> = set.minus(option).iter().map(Privilege::as_str).collect();
    let mut row: Row = vec![Datum::Null, Datum::Null];
    row.extend(texts([role.user.as_str(), role.host.as_str(), "def"]));
    row.extend(texts(object.iter().copied()));
    row.extend([Datum::text(names.join(",")), yes_no(set.contains(option))]);
    row
}

fn role_table_grants(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let accounts = ctx.engine.accounts();
    let mut rows = Vec::new();
    for role in accounts.reach(&ctx.privileges.roles) {
        for (database, tables) in &role.grants.tables {
            for (table, set) in tables {
                rows.push(role_grant(role, &[database, table], *set));
            }
        }
    }
    Ok(rows)
}

fn role_column_grants(ctx: &SessionContext, _: &VirtualFilter) -> Result<Vec<Row>> {
    let accounts = ctx.engine.accounts();
    let mut rows = Vec::new();
    for role in accounts.reach(&ctx.privileges.roles) {
        for (database, table, column, set) in role.grants.each_column() {
            rows.push(role_grant(role, &[database, table, column], set));
        }
    }
    Ok(rows)
}
