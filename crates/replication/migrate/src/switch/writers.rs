//! Finds the accounts that can write to an old server on which only `read_only` is on. That is the case for
//! MariaDB, and for a hosted MySQL whose administrator cannot set `super_read_only`.

use std::collections::BTreeSet;
use std::time::Duration;

use ilmenite_auth::AccountKey;
use ilmenite_error::Result;
use mysql_async::Conn;

use crate::check::has_global_privilege;
use crate::context::JobContext;
use crate::findings::Findings;
use crate::job::Severity;
use crate::settings::database_list;
use crate::source_server::{Flavor, cell, query, value};

/// The job closes its own connections in the background, so it polls this often until they have gone.
const CLOSING_POLLS: u32 = 20;
const CLOSING_INTERVAL: Duration = Duration::from_millis(50);

/// The parts of the old server's grant tables that decide which accounts `read_only` does not stop.
struct GrantTables {
    all: BTreeSet<AccountKey>,
    /// The accounts that clients can log in to, directly or as a proxy.
    usable: BTreeSet<AccountKey>,
    /// The accounts that are exempt from `read_only`, directly or through a role.
    exempt: BTreeSet<AccountKey>,
}

async fn keys(old: &mut Conn, sql: &str) -> Result<BTreeSet<AccountKey>> {
    let rows = query(old, sql).await?;
    Ok(rows.iter().map(|row| (cell(row, 0), cell(row, 1))).collect())
}

impl GrantTables {
    async fn read(context: &JobContext, old: &mut Conn) -> Result<GrantTables> {
        let source = &context.source;
        let is_mariadb = source.flavor == Flavor::MariaDb;
        let all = keys(old, "SELECT User, Host FROM mysql.user").await?;
        let unlocked = match is_mariadb {
            true if source.version < (10, 4, 2) => "SELECT User, Host FROM mysql.user WHERE is_role = 'N'",
            true => {
                "SELECT User, Host FROM mysql.global_priv WHERE Host <> '' \
                 AND IFNULL(JSON_VALUE(Priv, '$.account_locked'), '0') IN ('0', 'false')"
            }
            false => "SELECT User, Host FROM mysql.user WHERE account_locked = 'N'",
        };
        let mut usable = keys(old, unlocked).await?;
        if source.flavor != Flavor::Ilmenite {
            usable.extend(keys(old, "SELECT Proxied_user, Proxied_host FROM mysql.proxies_priv").await?);
        }
        let mut exempt = keys(old, "SELECT User, Host FROM mysql.user WHERE Super_priv = 'Y'").await?;
        let (mut edges, mut common_roles) = (Vec::new(), Vec::new());
        if is_mariadb {
            if source.version >= (10, 5, 2) {
                exempt = exempt_on_mariadb(context, old, &all).await?;
            }
            edges = query(old, "SELECT Role, '', User, Host FROM mysql.roles_mapping").await?;
            common_roles.push(("PUBLIC".to_owned(), String::new()));
        } else if source.version >= (8, 0, 0) {
            let sql = "SELECT USER, HOST FROM mysql.global_grants WHERE PRIV = 'CONNECTION_ADMIN'";
            exempt.extend(keys(old, sql).await?);
            edges = query(
                old,
                "SELECT FROM_USER, FROM_HOST, TO_USER, TO_HOST FROM mysql.role_edges",
            )
            .await?;
            common_roles =
                ilmenite_auth::mandatory_roles(&value(old, "SELECT @@GLOBAL.mandatory_roles").await?)?;
        }
        let mut pending: Vec<AccountKey> = exempt.iter().cloned().collect();
        while let Some(role) = pending.pop() {
            for edge in edges.iter().filter(|edge| (cell(edge, 0), cell(edge, 1)) == role) {
                let holder = (cell(edge, 2), cell(edge, 3));
                if exempt.insert(holder.clone()) {
                    pending.push(holder);
                }
            }
        }
        if common_roles.iter().any(|role| exempt.contains(role)) {
            exempt.clone_from(&all);
        }
        Ok(GrantTables { all, usable, exempt })
    }
}

/// Returns the accounts and roles with READ_ONLY ADMIN, which has no column in `mysql.user`.
async fn exempt_on_mariadb(
    context: &JobContext,
    old: &mut Conn,
    all: &BTreeSet<AccountKey>,
) -> Result<BTreeSet<AccountKey>> {
    let mut exempt = BTreeSet::new();
    for key in all {
        let grants = crate::accounts::shown_grants(context, old, key).await?;
        if has_global_privilege(&grants, exempting_privileges(context)) {
            exempt.insert(key.clone());
        }
    }
    Ok(exempt)
}

/// Returns the privileges that allow writes despite `read_only`.
pub(super) fn exempting_privileges(context: &JobContext) -> &'static [&'static str] {
    match context.source.flavor {
        Flavor::MariaDb if context.source.version >= (10, 11, 0) => &["READ_ONLY ADMIN"],
        Flavor::MariaDb => &["SUPER", "READ_ONLY ADMIN"],
        _ => &["SUPER", "CONNECTION_ADMIN"],
    }
}

/// Returns the user names of the other connections that can send statements.
async fn connected_users(old: &mut Conn, own_user: &str) -> Result<BTreeSet<String>> {
    let sql = "SELECT USER FROM information_schema.PROCESSLIST WHERE ID <> CONNECTION_ID() \
         AND COMMAND NOT IN ('Binlog Dump', 'Binlog Dump GTID', 'Daemon', 'Connect') \
         AND USER NOT IN ('system user', 'unauthenticated user')";
    let mut users = BTreeSet::new();
    for _ in 0..CLOSING_POLLS {
        users = query(old, sql).await?.iter().map(|row| cell(row, 0)).collect();
        if !users.contains(own_user) {
            break;
        }
        tokio::time::sleep(CLOSING_INTERVAL).await;
    }
    Ok(users)
}

/// Returns the definers of the programs that can write without a login of their definer.
async fn active_definers(context: &JobContext, old: &mut Conn) -> Result<Vec<String>> {
    let databases = database_list(context);
    let sql = format!(
        "SELECT DEFINER FROM information_schema.ROUTINES WHERE SECURITY_TYPE = 'DEFINER' \
         AND ROUTINE_SCHEMA IN ({databases})"
    );
    let mut rows = query(old, &sql).await?;
    // A cut-over turns MariaDB's scheduler off, but not that of a hosted server.
    if context.source.flavor != Flavor::MariaDb && super::events::is_scheduler_on(old).await? {
        rows.extend(
            query(
                old,
                "SELECT DEFINER FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'",
            )
            .await?,
        );
    }
    Ok(rows.iter().map(|row| cell(row, 0)).collect())
}

/// Reports each account that could write despite `read_only`. It is an obstacle unless it is `trusted`.
pub(super) async fn check(
    context: &JobContext,
    old: &mut Conn,
    trusted: &[String],
    findings: &mut Findings,
) -> Result<()> {
    let problem = "cannot prove that read_only stops every account of the source; grant SELECT on mysql.* to the \
         source account";
    let read = GrantTables::read(context, old).await;
    let Some(tables) = findings.attempt(read, Severity::Obstacle, "", problem)? else {
        return Ok(());
    };
    let own = value(old, "SELECT CURRENT_USER()").await?;
    let own_user = own
        .rsplit_once('@')
        .filter(|_| !trusted.contains(&own))
        .map_or("", |(user, _)| user);
    let (connected, definers) = (
        connected_users(old, own_user).await?,
        active_definers(context, old).await?,
    );
    let mut writers = Vec::new();
    for key @ (user, host) in &tables.exempt {
        let account = format!("{user}@{host}");
        let reason = if connected.contains(user) {
            "has open connections"
        } else if definers.contains(&account) {
            "is the definer of a routine or an event"
        } else if !tables.usable.contains(key) {
            continue;
        }
        // MariaDB requires the same privilege for changing read_only.
        else if account == own && context.source.flavor == Flavor::MariaDb {
            findings.warning(format!(
                "the migration's account {own} can write to the read-only source; use it for nothing else"
            ));
            continue;
        } else {
            "is not locked"
        };
        match trusted.contains(&account) {
            true => findings.warning(format!(
                "the trusted account {account} can write to the read-only source"
            )),
            false => writers.push((format!("{account} {reason}"), account)),
        }
    }
    let privileges = exempting_privileges(context).join(" or ");
    if !writers.is_empty() {
        let (reasons, accounts): (Vec<String>, Vec<String>) = writers.into_iter().unzip();
        findings.obstacle(format!(
            "accounts with {privileges} could still write to the read-only source: {}. Lock them or revoke \
             the privilege, and then close their connections. If nothing writes through them, cut over with \
             --trust-accounts {}",
            reasons.join(", "),
            accounts.join(",")
        ));
    }
    for user in connected {
        if !tables.all.iter().any(|(known, _)| *known == user) {
            findings.obstacle(format!(
                "the user {user} is connected to the source but has no account there, so its privileges are \
                 unknown; close its connections"
            ));
        }
    }
    findings.warning(format!(
        "a connection to the source can keep {privileges} after a REVOKE, which cannot be detected; close \
         the connections that are older than such a REVOKE"
    ));
    Ok(())
}
