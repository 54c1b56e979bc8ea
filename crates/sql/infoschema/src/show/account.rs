//! Implements SHOW GRANTS and SHOW CREATE USER.

use ilmenite_auth::quote::{authorization, grantee, quoted};
use ilmenite_auth::{Account, AccountKey, Accounts, roles_named};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{AccountName, RoleChoice};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::rowset::RowSet;
use ilmenite_types::Datum;

use super::columns;

/// Resolves an account name to its user and host. Naming another account requires SELECT on `mysql`.
fn resolve(ctx: &SessionContext, name: Option<&AccountName>) -> Result<(String, String)> {
    let own = &ctx.privileges;
    let name = match name {
        Some(name) if !name.current => name,
        _ => return Ok((own.user.clone(), own.account_host.clone())),
    };
    if name.user != own.user || !name.host.eq_ignore_ascii_case(&own.account_host) {
        own.check(Privilege::Select, "mysql", "")?;
    }
    Ok((name.user.clone(), name.host.clone()))
}

/// Executes SHOW GRANTS. The result includes the privileges of the roles in `using` or, if no account is
/// named, of the session's active roles.
pub(super) fn grants(
    ctx: &SessionContext,
    name: Option<&AccountName>,
    using: &[AccountName],
) -> Result<RowSet> {
    let (user, host) = resolve(ctx, name)?;
    let accounts = ctx.engine.accounts();
    let account = accounts.find(&user, &host);
    let account = account.ok_or_else(|| Error::no_such_grant(&user, &host))?;
    let roles = match name {
        None => ctx.privileges.roles.clone(),
        Some(_) => roles_named(&accounts, account, &RoleChoice::These(using.to_vec()))?,
    };
    let mut grants = account.grants.clone();
    for role in accounts.reach(&roles) {
        grants.add(&role.grants);
    }
    let title = format!("Grants for {user}@{host}");
    let mut found = RowSet::new(columns(&[(&title, "varchar(1024) not null")]));
    let lines = grants.statements(&account.user, &account.host).into_iter();
    found.rows = lines
        .chain(role_lines(&accounts, account))
        .map(|text| vec![Datum::text(text)])
        .collect();
    Ok(found)
}

/// Returns the GRANT statements for the account's roles.
fn role_lines(accounts: &Accounts, account: &Account) -> Vec<String> {
    let to = authorization(&account.user, &account.host);
    let roles = accounts.roles_of(account);
    let is_admin = |role: &&AccountKey| account.granted_role(role).is_some_and(|granted| granted.admin);
    let (admin, plain): (Vec<_>, Vec<_>) = roles.iter().partition(is_admin);
    let mut lines = Vec::new();
    for (roles, with) in [(plain, ""), (admin, " WITH ADMIN OPTION")] {
        if !roles.is_empty() {
            let names: Vec<String> = roles
                .iter()
                .map(|(user, host)| authorization(user, host))
                .collect();
            lines.push(format!("GRANT {} TO {to}{with}", names.join(",")));
        }
    }
    lines
}

pub(super) fn create_user(ctx: &SessionContext, name: &AccountName) -> Result<RowSet> {
    let (user, host) = resolve(ctx, Some(name))?;
    let account = ctx
        .engine
        .find_account(&user, &host)
        .ok_or_else(|| Error::cannot_user("SHOW CREATE USER", grantee(&user, &host)))?;
    let title = format!("CREATE USER for {user}@{host}");
    let mut found = RowSet::new(columns(&[(&title, "varchar(2048) not null")]));
    found.rows.push(vec![Datum::text(create_user_text(&account))]);
    Ok(found)
}

fn create_user_text(account: &Account) -> String {
    let proof = account.credential.text();
    let proof = if proof.is_empty() {
        String::new()
    } else {
        format!(" AS {}", quoted(&proof))
    };
    let rules = &account.password;
    let expiry = match rules.lifetime_days {
        _ if rules.expired => String::new(),
        None => " DEFAULT".into(),
        Some(0) => " NEVER".into(),
        Some(days) => format!(" INTERVAL {days} DAY"),
    };
    let mut attempts = String::new();
    if rules.attempts > 0 || rules.lock_days != 0 {
        let days = match rules.lock_days {
            -1 => "UNBOUNDED".to_string(),
            days => days.to_string(),
        };
        attempts = format!(
            " FAILED_LOGIN_ATTEMPTS {} PASSWORD_LOCK_TIME {days}",
            rules.attempts
        );
    }
    let attribute = account
        .attributes_text()
        .map_or(String::new(), |text| format!(" ATTRIBUTE {}", quoted(&text)));
    let roles = account.default_roles.iter();
    let roles: Vec<String> = roles.map(|(user, host)| authorization(user, host)).collect();
    let roles = if roles.is_empty() {
        String::new()
    } else {
        format!(" DEFAULT ROLE {}", roles.join(","))
    };
    format!(
        "CREATE USER {} IDENTIFIED WITH {}{proof}{roles} REQUIRE {} PASSWORD EXPIRE{expiry} ACCOUNT {} \
         PASSWORD HISTORY DEFAULT PASSWORD REUSE INTERVAL DEFAULT PASSWORD REQUIRE CURRENT DEFAULT{attempts}{attribute}",
        authorization(&account.user, &account.host),
        quoted(account.credential.plugin()),
        account.required.text(),
        if account.locked { "LOCK" } else { "UNLOCK" },
    )
}
