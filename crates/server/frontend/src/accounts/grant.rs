//! GRANT and REVOKE of privileges.

use ilmenite_auth::{AccountChange, ColumnGrants, Grants, PrivilegeSet};
use ilmenite_error::{Error, Result, code};
use ilmenite_parser::{AccountName, GrantLevel, PrivilegeName};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;

use super::routine_grants::GrantedRoutine;
use super::{check_may_change, check_may_grant, resolve};
use crate::schema_change::routine_kind;

/// A grant level with the current database resolved, and with names in lowercase as grants store them.
enum ResolvedGrantLevel {
    Global,
    Database(String),
    Table(String, String),
}

fn level_of(ctx: &SessionContext, level: &GrantLevel) -> Result<ResolvedGrantLevel> {
    let current = || ctx.current_database().map(str::to_lowercase);
    Ok(match level {
        GrantLevel::Global => ResolvedGrantLevel::Global,
        GrantLevel::Database(Some(name)) => ResolvedGrantLevel::Database(name.to_lowercase()),
        GrantLevel::Database(None) => ResolvedGrantLevel::Database(current()?),
        GrantLevel::Routine(..) => return Err(Error::illegal_grant()),
        GrantLevel::Table(table) => {
            let database = match &table.database {
                Some(database) => database.to_lowercase(),
                None => current()?,
            };
            ResolvedGrantLevel::Table(database, table.name.to_lowercase())
        }
    })
}

/// The privileges listed in a GRANT or REVOKE statement.
#[derive(Default)]
struct NamedPrivileges {
    /// The privileges on the whole object.
    whole: PrivilegeSet,
    /// The privileges on individual columns.
    columns: ColumnGrants,
    /// Whether the list includes ALL PRIVILEGES.
    all: bool,
}

impl NamedPrivileges {
    /// Resolves privilege names, and rejects privileges that are invalid at `level`.
    fn read(names: &[PrivilegeName], level: &ResolvedGrantLevel) -> Result<NamedPrivileges> {
        let mut named = NamedPrivileges::default();
        for PrivilegeName { name, columns } in names {
            let set = match name.as_str() {
                "USAGE" => PrivilegeSet::NONE,
                "ALL" => {
                    named.all = true;
                    match level {
                        ResolvedGrantLevel::Global => PrivilegeSet::all_global(),
                        ResolvedGrantLevel::Database(_) => PrivilegeSet::all_database(),
                        ResolvedGrantLevel::Table(..) => PrivilegeSet::all_table(),
                    }
                }
                name => PrivilegeSet::of([one(name, level)?]),
            };
            if columns.is_empty() {
                named.whole = named.whole.union(set);
                continue;
            }
            if !matches!(level, ResolvedGrantLevel::Table(..)) {
                return Err(Error::illegal_grant());
            }
            if set.is_empty() || !set.iter().all(Privilege::applies_to_column) {
                return Err(Error::wrong_usage("COLUMN GRANT", "NON-COLUMN PRIVILEGES"));
            }
            for column in columns {
                let held = named.columns.entry(column.to_lowercase()).or_default();
                *held = held.union(set);
            }
        }
        Ok(named)
    }
}

fn one(name: &str, level: &ResolvedGrantLevel) -> Result<Privilege> {
    let privilege = Privilege::parse(name).ok_or_else(|| Error::dynamic_privilege_not_registered(name))?;
    match level {
        ResolvedGrantLevel::Database(_) if privilege.is_administrative() => {
            Err(Error::wrong_usage("DB GRANT", "GLOBAL PRIVILEGES"))
        }
        ResolvedGrantLevel::Table(..) if !privilege.applies_to_table() => Err(Error::illegal_grant()),
        _ => Ok(privilege),
    }
}

/// Checks that the user holds each named privilege, and GRANT OPTION, at `level`.
fn check_granter(ctx: &SessionContext, level: &ResolvedGrantLevel, named: &NamedPrivileges) -> Result<()> {
    let (database, table) = match level {
        ResolvedGrantLevel::Global => ("", ""),
        ResolvedGrantLevel::Database(database) => (database.as_str(), ""),
        ResolvedGrantLevel::Table(database, table) => (database.as_str(), table.as_str()),
    };
    let grants = &ctx.privileges.grants;
    let dynamic = named.whole.dynamic();
    if !dynamic.iter().all(|privilege| grants.passes_on(privilege)) {
        return Err(Error::specific_access_denied("GRANT OPTION"));
    }
    let others = named.whole.minus(dynamic);
    if others.is_empty() && !dynamic.is_empty() {
        return Ok(());
    }
    let mut needed = others.iter().chain([Privilege::GrantOption]);
    let mut columns = named.columns.iter();
    let has_column = |(column, set): (&String, &PrivilegeSet)| {
        set.iter().all(|p| grants.has_column(p, database, table, column))
    };
    let has = |privilege| match level {
        ResolvedGrantLevel::Database(pattern) => grants.has_on_all(privilege, pattern),
        _ => grants.has(privilege, database, table),
    };
    if needed.all(has) && columns.all(has_column) {
        return Ok(());
    }
    Err(match level {
        ResolvedGrantLevel::Global => Error::access_denied(&ctx.user, &ctx.host, "YES"),
        ResolvedGrantLevel::Database(database) => Error::db_access_denied(&ctx.user, &ctx.host, database),
        ResolvedGrantLevel::Table(_, table) => {
            Error::table_access_denied("GRANT", &ctx.user, &ctx.host, table)
        }
    })
}

/// Checks that the table (error 1146) and its named columns (error 1054) exist. CREATE may be granted on a
/// table that does not exist yet.
fn check_objects(ctx: &SessionContext, level: &ResolvedGrantLevel, named: &NamedPrivileges) -> Result<()> {
    let ResolvedGrantLevel::Table(database, table) = level else {
        return Ok(());
    };
    let view = ctx.engine.catalog.view();
    let Some(found) = view.table(database, table) else {
        let known = ilmenite_infoschema::resolve(database, table).is_some();
        let later = named.columns.is_empty() && named.whole.has(Privilege::Create);
        return if known || later {
            Ok(())
        } else {
            Err(Error::no_such_table(database, table))
        };
    };
    let is_there = |name: &&String| found.public_columns().any(|column| column.name.lower == **name);
    match named.columns.keys().find(|name| !is_there(name)) {
        Some(missing) => Err(Error::unknown_column(missing, &found.name.original)),
        None => Ok(()),
    }
}

pub(crate) fn grant(
    ctx: &SessionContext,
    privileges: &[PrivilegeName],
    level: &GrantLevel,
    users: &[AccountName],
    with_grant_option: bool,
) -> Result<Vec<AccountChange>> {
    if let GrantLevel::Routine(kind, name) = level {
        let database = ctx.database_of(name)?.to_owned();
        let routine = GrantedRoutine {
            database: &database,
            kind: routine_kind(*kind),
            name: &name.name,
        };
        return routine.grant(ctx, privileges, users, with_grant_option);
    }
    let level = level_of(ctx, level)?;
    let mut named = NamedPrivileges::read(privileges, &level)?;
    check_granter(ctx, &level, &named)?;
    check_objects(ctx, &level, &named)?;
    let dynamic = named.whole.dynamic();
    if with_grant_option && (dynamic.is_empty() || dynamic != named.whole) {
        named.whole = named.whole.union(PrivilegeSet::of([Privilege::GrantOption]));
    }
    let add = |held: &mut PrivilegeSet, set: PrivilegeSet| *held = held.union(set);
    let mut changes = Vec::new();
    for name in users {
        let (user, host) = resolve(ctx, name);
        let found = ctx.engine.find_account(&user, &host);
        let mut account = found.ok_or_else(Error::cannot_create_with_grant)?;
        check_may_grant(ctx, &account)?;
        let grants = &mut account.grants;
        match &level {
            ResolvedGrantLevel::Global => {
                add(&mut grants.global, named.whole);
                if with_grant_option {
                    add(&mut grants.passed_on, dynamic);
                }
            }
            ResolvedGrantLevel::Database(database) => {
                add(grants.databases.entry(database.clone()).or_default(), named.whole);
            }
            ResolvedGrantLevel::Table(database, table) => {
                let tables = grants.tables.entry(database.clone()).or_default();
                add(tables.entry(table.clone()).or_default(), named.whole);
                let tables = grants.columns.entry(database.clone()).or_default();
                let columns = tables.entry(table.clone()).or_default();
                for (column, set) in &named.columns {
                    add(columns.entry(column.clone()).or_default(), *set);
                }
            }
        }
        grants.tidy();
        changes.push(account.written());
    }
    Ok(changes)
}

pub(crate) fn revoke(
    ctx: &mut SessionContext,
    privileges: &[PrivilegeName],
    level: &GrantLevel,
    users: &[AccountName],
    if_exists: bool,
) -> Result<Vec<AccountChange>> {
    if let GrantLevel::Routine(kind, name) = level {
        let database = ctx.database_of(name)?.to_owned();
        let routine = GrantedRoutine {
            database: &database,
            kind: routine_kind(*kind),
            name: &name.name,
        };
        return routine.revoke(ctx, privileges, users, if_exists);
    }
    let level = level_of(ctx, level)?;
    let named = NamedPrivileges::read(privileges, &level)?;
    check_granter(ctx, &level, &named)?;
    let mut changes = Vec::new();
    for name in users {
        let (user, host) = resolve(ctx, name);
        let account = ctx.engine.find_account(&user, &host);
        let taken = account
            .ok_or_else(|| Error::no_such_grant(&user, &host))
            .and_then(|mut account| {
                check_may_grant(ctx, &account)?;
                take(&mut account.grants, &level, &named, (&user, &host))?;
                Ok(account)
            });
        match taken {
            Ok(account) => changes.push(account.written()),
            Err(error) if if_exists && is_missing(&error) => ctx.warnings.warn(&error),
            Err(error) => return Err(error),
        }
    }
    Ok(changes)
}

fn is_missing(error: &Error) -> bool {
    error.code == code::no_such_grant || error.code == code::no_such_table_grant
}

/// Revokes the named privileges from one account's grants. Fails with error 1141 or 1147 if the account has
/// no grant on the object.
fn take(
    grants: &mut Grants,
    level: &ResolvedGrantLevel,
    named: &NamedPrivileges,
    (user, host): (&str, &str),
) -> Result<()> {
    match level {
        // As in MySQL 8, a global REVOKE ALL removes the grants at every level.
        ResolvedGrantLevel::Global if named.all => *grants = Grants::default(),
        ResolvedGrantLevel::Global => {
            let dynamic = named.whole.dynamic();
            grants.global = grants.global.minus(named.whole).minus(dynamic);
            grants.passed_on = match named.whole.has(Privilege::GrantOption) {
                true => PrivilegeSet::NONE,
                false => grants.passed_on.minus(dynamic),
            };
        }
        ResolvedGrantLevel::Database(database) => {
            let missing = || Error::no_such_grant(user, host);
            let held = grants.databases.get_mut(database).ok_or_else(missing)?;
            *held = held.minus(named.whole);
        }
        ResolvedGrantLevel::Table(database, table) => {
            let set = grants
                .tables
                .get_mut(database)
                .and_then(|tables| tables.get_mut(table));
            let columns = grants.columns.get_mut(database);
            let columns = columns.and_then(|tables| tables.get_mut(table));
            if columns.is_none() && (set.is_none() || !named.columns.is_empty()) {
                return Err(Error::no_such_table_grant(user, host, table));
            }
            if let Some(held) = set {
                *held = held.minus(named.whole);
            }
            // Revoking a privilege on the whole table also revokes it on each column.
            for (column, held) in columns.into_iter().flatten() {
                let also = named.columns.get(column).copied().unwrap_or_default();
                *held = held.minus(named.whole).minus(also);
            }
        }
    }
    grants.tidy();
    Ok(())
}

pub(crate) fn revoke_all(ctx: &SessionContext, users: &[AccountName]) -> Result<Vec<AccountChange>> {
    ctx.check(Privilege::CreateUser, "", "")?;
    let mut changes = Vec::new();
    for name in users {
        let (user, host) = resolve(ctx, name);
        let found = ctx.engine.find_account(&user, &host);
        let mut account = found.ok_or_else(Error::cannot_revoke_all)?;
        check_may_change(ctx, &account)?;
        account.grants = Grants::default();
        changes.push(account.written());
    }
    Ok(changes)
}
