//! CREATE USER, ALTER USER, DROP USER, RENAME USER and SET PASSWORD, and the logic shared by all account
//! changes.
//!
//! `grant` and `routine_grants` implement GRANT and REVOKE of privileges, and `roles` implements the role
//! statements.

mod grant;
pub(crate) mod roles;
pub(crate) mod routine_grants;

use std::time::Duration;

use ilmenite_auth::quote::grantee;
use ilmenite_auth::{
    Account, AccountChange, AccountKey, Accounts, CACHING_SHA2, Credential, NATIVE, Requirement,
};
use ilmenite_base::RetryPolicy;
use ilmenite_error::{Error, Result};
use ilmenite_executor::StatementOutcome;
use ilmenite_parser::{Account as Statement, AccountName, AuthSpec, RoleChoice, UserAttribute, UserOptions};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use serde_json::{Map, Value, json};

/// The retry policy for an account change that conflicts with a concurrent change.
const CHANGE: RetryPolicy = RetryPolicy {
    max_attempts: 20,
    max_elapsed: Duration::from_secs(30),
    base_delay: Duration::from_millis(5),
    max_delay: Duration::from_millis(500),
};

pub(crate) async fn run_account(ctx: &mut SessionContext, statement: &Statement) -> Result<StatementOutcome> {
    change(ctx, |ctx, now_ms| changes_of(ctx, statement, now_ms)).await?;
    Ok(StatementOutcome::default())
}

/// Stores the account changes that `compute` returns. The changes depend on the state of all accounts, so
/// they are recomputed if any account changes before they are written.
async fn change(
    ctx: &mut SessionContext,
    mut compute: impl FnMut(&mut SessionContext, u64) -> Result<(&'static str, Vec<AccountChange>)>,
) -> Result<()> {
    ctx.table_locks.check_unfrozen()?;
    let engine = ctx.engine.clone();
    let now_ms = engine.store.timestamp().await?.millis();
    let mut attempts = CHANGE.begin();
    loop {
        // Always reload the accounts first. Even a statement that fails or changes nothing must base that
        // outcome on changes that another node has just made.
        engine.load_settings().await?;
        let mark = engine.accounts_mark();
        let (operation, changes) = compute(ctx, now_ms)?;
        check_administrator_left(ctx, operation, &changes)?;
        let done = changes.is_empty() || Account::store(&engine.catalog, Some(&mark), changes).await?;
        if done {
            return ctx.spread_settings().await;
        }
        if !attempts.wait_for_retry().await {
            return Err(Error::lock_wait_timeout());
        }
        ctx.warnings.clear();
    }
}

fn changes_of(
    ctx: &mut SessionContext,
    statement: &Statement,
    now_ms: u64,
) -> Result<(&'static str, Vec<AccountChange>)> {
    Ok(match statement {
        Statement::Create {
            users,
            if_not_exists,
            default_roles,
            options,
        } => {
            let changes = create(
                ctx,
                users,
                *if_not_exists,
                default_roles.as_ref(),
                options,
                now_ms,
            )?;
            ("CREATE USER", changes)
        }
        Statement::Alter {
            users,
            if_exists,
            options,
        } => ("ALTER USER", alter(ctx, users, *if_exists, options, now_ms)?),
        Statement::Drop { users, if_exists } => {
            ctx.check(Privilege::CreateUser, "", "")?;
            ("DROP USER", drop_accounts(ctx, "DROP USER", users, *if_exists)?)
        }
        Statement::Rename(renames) => ("RENAME USER", rename(ctx, renames)?),
        Statement::Grant {
            privileges,
            level,
            users,
            with_grant_option,
        } => (
            "GRANT",
            grant::grant(ctx, privileges, level, users, *with_grant_option)?,
        ),
        Statement::Revoke {
            privileges,
            level,
            users,
            if_exists,
        } => (
            "REVOKE",
            grant::revoke(ctx, privileges, level, users, *if_exists)?,
        ),
        Statement::RevokeAll { users } => ("REVOKE", grant::revoke_all(ctx, users)?),
        Statement::CreateRoles { roles, if_not_exists } => {
            ("CREATE ROLE", roles::create(ctx, roles, *if_not_exists)?)
        }
        Statement::DropRoles { roles, if_exists } => {
            roles::check_either(ctx, Privilege::DropRole)?;
            ("DROP ROLE", drop_accounts(ctx, "DROP ROLE", roles, *if_exists)?)
        }
        Statement::GrantRoles {
            roles,
            users,
            with_admin_option,
        } => ("GRANT", roles::grant(ctx, roles, users, *with_admin_option)?),
        Statement::RevokeRoles {
            roles,
            users,
            if_exists,
        } => ("REVOKE", roles::revoke(ctx, roles, users, *if_exists)?),
        Statement::SetDefaultRoles {
            roles,
            users,
            if_exists,
        } => (
            "SET DEFAULT ROLE",
            roles::set_default(ctx, roles, users, *if_exists)?,
        ),
    })
}

/// Runs SET PASSWORD. An `account` of `None` means the session's own account.
pub(crate) async fn set_password(
    ctx: &mut SessionContext,
    account: Option<&AccountName>,
    password: &str,
    current_password: Option<&str>,
) -> Result<()> {
    change(ctx, |ctx, now_ms| {
        let (user, host) = match account {
            Some(name) => resolve(ctx, name),
            None => own(ctx),
        };
        let is_own = (user.clone(), host.clone()) == own(ctx);
        if !is_own {
            ctx.check(Privilege::CreateUser, "", "")?;
        }
        let found = ctx.engine.find_account(&user, &host);
        let mut found = found.ok_or_else(|| Error::no_such_grant(&user, &host))?;
        if !is_own {
            check_may_change(ctx, &found)?;
        }
        check_current_password(ctx, &found, current_password)?;
        found.credential = Credential::new(found.credential.plugin(), password)?;
        found.password.changed(now_ms);
        Ok(("SET PASSWORD", vec![found.written()]))
    })
    .await
}

/// Checks the password of a REPLACE clause, if there is one. The clause is allowed only for the session's own
/// account, so that it cannot be used to guess the passwords of others.
fn check_current_password(ctx: &SessionContext, account: &Account, password: Option<&str>) -> Result<()> {
    match password {
        Some(_) if account.key() != own(ctx) => Err(Error::current_password_of_other_user()),
        Some(password) if !account.credential.accepts(password.as_bytes()) => {
            Err(Error::incorrect_current_password())
        }
        _ => Ok(()),
    }
}

/// Checks that the session's user may alter or drop `account`. This is never allowed if the account has a
/// privilege that the user lacks.
pub(crate) fn check_may_change(ctx: &SessionContext, account: &Account) -> Result<()> {
    let rights = ctx.engine.accounts().privileges_with_all_roles(account);
    if !ctx.privileges.grants.cover(&rights) {
        return Err(Error::specific_access_denied("SYSTEM_USER"));
    }
    Ok(())
}

/// Checks that the session's user may grant to `account`, revoke from it, or grant it as a role.
pub(crate) fn check_may_grant(ctx: &SessionContext, account: &Account) -> Result<()> {
    let rights = ctx.engine.accounts().privileges_with_all_roles(account);
    if rights.has(Privilege::SystemUser, "", "") {
        ctx.check(Privilege::SystemUser, "", "")?;
    }
    Ok(())
}

/// Rejects changes that would leave no unlocked account able to administer accounts.
fn check_administrator_left(ctx: &SessionContext, operation: &str, changes: &[AccountChange]) -> Result<()> {
    let administered = |accounts: &Accounts| {
        let mut unlocked = accounts.iter().filter(|account| !account.locked);
        unlocked.any(|account| accounts.privileges_with_all_roles(account).administer())
    };
    let accounts = ctx.engine.accounts();
    if administered(&accounts) && !administered(&accounts.after(changes)) {
        let names: Vec<String> = changes
            .iter()
            .map(|(user, host, _)| grantee(user, host))
            .collect();
        return Err(Error::last_administrator(operation, names.join(",")));
    }
    Ok(())
}

/// Returns the key of the session's own account.
pub(crate) fn own(ctx: &SessionContext) -> AccountKey {
    (ctx.privileges.user.clone(), ctx.privileges.account_host.clone())
}

pub(crate) fn resolve(ctx: &SessionContext, name: &AccountName) -> AccountKey {
    if name.current {
        own(ctx)
    } else {
        (name.user.clone(), name.host.clone())
    }
}

/// Returns error 1396, which lists every account that the operation failed for. The statement then changes no
/// account at all.
pub(crate) fn failed(operation: &str, names: &[String]) -> Error {
    Error::cannot_user(operation, names.join(","))
}

fn credential(ctx: &SessionContext, auth: &AuthSpec, before: Option<&Credential>) -> Result<Credential> {
    let default = ctx.engine.globals.get("default_authentication_plugin");
    let plugin = match (&auth.plugin, before) {
        (Some(plugin), _) => plugin.as_str(),
        (None, Some(before)) => before.plugin(),
        (None, None) => &default,
    };
    match &auth.hash {
        Some(hash) => credential_of_hash(plugin, hash),
        None => Credential::new(plugin, auth.password.as_deref().unwrap_or("")),
    }
}

/// Parses a password hash in the format of `mysql.user.authentication_string`.
fn credential_of_hash(plugin: &str, hash: &str) -> Result<Credential> {
    let wrong = || Error::password_format();
    match plugin {
        _ if hash.is_empty() => Credential::new(plugin, ""),
        NATIVE => {
            let digits = hash.strip_prefix('*').ok_or_else(wrong)?;
            if digits.len() != 40 || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
                return Err(wrong());
            }
            Ok(Credential::Native {
                hash: hash.to_ascii_uppercase(),
            })
        }
        CACHING_SHA2 if hash.starts_with("$A$") => Credential::of_mysql_sha2(hash).ok_or_else(wrong),
        CACHING_SHA2 => {
            let parts: Vec<&str> = hash.split('$').collect();
            let rounds = Credential::CachingSha2 {
                salt: "s".into(),
                hash: "h".into(),
            }
            .text();
            let expected: Vec<&str> = rounds.split('$').collect();
            match parts[..] {
                ["", kind, count, salt, hash] if kind == expected[1] && count == expected[2] => {
                    Ok(Credential::CachingSha2 {
                        salt: salt.into(),
                        hash: hash.into(),
                    })
                }
                _ => Err(wrong()),
            }
        }
        other => Err(Error::plugin_not_loaded(other)),
    }
}

/// Returns the statement's REQUIRE clause, if any. A clause that needs a client certificate is rejected if no
/// CA is configured, because no client could satisfy it.
fn requirement(ctx: &SessionContext, options: &UserOptions) -> Result<Option<Requirement>> {
    let required = options.required.as_ref().map(Requirement::from);
    let needs_certificate = required.as_ref().is_some_and(Requirement::needs_certificate);
    if needs_certificate && ctx.engine.globals.get("ssl_ca").is_empty() {
        return Err(Error::client_certificates_unchecked());
    }
    Ok(required)
}

fn create(
    ctx: &mut SessionContext,
    users: &[(AccountName, AuthSpec)],
    if_not_exists: bool,
    default_roles: Option<&RoleChoice>,
    options: &UserOptions,
    now_ms: u64,
) -> Result<Vec<AccountChange>> {
    ctx.check(Privilege::CreateUser, "", "")?;
    let required = requirement(ctx, options)?.unwrap_or_default();
    let roles = match default_roles {
        None | Some(RoleChoice::None) => Vec::new(),
        Some(RoleChoice::These(roles)) => roles::grantable(ctx, roles)?,
        Some(_) => return Err(Error::wrong_usage("CREATE USER", "DEFAULT ROLE ALL")),
    };
    let (mut changes, mut existing) = (Vec::new(), Vec::new());
    for (name, auth) in users {
        let (user, host) = resolve(ctx, name);
        check_name(&user)?;
        if is_taken(ctx, &changes, &user, &host) {
            existing.push(grantee(&user, &host));
            continue;
        }
        let mut account = Account::new(user, host, credential(ctx, auth, None)?);
        account.id = u64::from_le_bytes(ilmenite_base::rng::bytes());
        account.password.changed(now_ms);
        account.required = required.clone();
        apply(&mut account, options, now_ms)?;
        // The roles in CREATE USER … DEFAULT ROLE are also granted to the new user.
        account.gain_roles(&roles, false);
        account.default_roles.clone_from(&roles);
        changes.push(account.written());
    }
    existing_accounts(ctx, "CREATE USER", existing, if_not_exists)?;
    Ok(changes)
}

/// Returns whether the account exists or is created earlier in the same statement.
pub(crate) fn is_taken(ctx: &SessionContext, made: &[AccountChange], user: &str, host: &str) -> bool {
    let is = |(of, at, _): &AccountChange| of == user && at.eq_ignore_ascii_case(host);
    ctx.engine.find_account(user, host).is_some() || made.iter().any(is)
}

/// Applies a statement's account options. The caller must already have set the password.
fn apply(account: &mut Account, options: &UserOptions, now_ms: u64) -> Result<()> {
    account.password.apply(&options.password, now_ms);
    if let Some(locked) = options.locked {
        account.locked = locked;
        account.password.counts_since_ms = now_ms;
    }
    let patch = match &options.attribute {
        None => return Ok(()),
        Some(UserAttribute::Comment(text)) => json!({ "comment": text }),
        Some(UserAttribute::Json(text)) => serde_json::from_str(text).unwrap_or_default(),
    };
    let Value::Object(patch) = patch else {
        return Err(Error::invalid_user_attribute());
    };
    merge(&mut account.attributes, patch);
    Ok(())
}

/// Merges `patch` into `object` as JSON_MERGE_PATCH does: a null value removes the member.
fn merge(object: &mut Map<String, Value>, patch: Map<String, Value>) {
    for (name, value) in patch {
        match value {
            Value::Null => {
                object.remove(&name);
            }
            Value::Object(patch) => {
                let member = object.entry(name).or_insert_with(|| json!({}));
                if !member.is_object() {
                    *member = json!({});
                }
                if let Value::Object(member) = member {
                    merge(member, patch);
                }
            }
            value => {
                object.insert(name, value);
            }
        }
    }
}

pub(crate) fn check_name(user: &str) -> Result<()> {
    if user.chars().count() > ilmenite_auth::USER_CHARS_MAX {
        return Err(Error::user_name_too_long(user));
    }
    Ok(())
}

pub(crate) fn existing_accounts(
    ctx: &mut SessionContext,
    operation: &str,
    existing: Vec<String>,
    if_not_exists: bool,
) -> Result<()> {
    if !existing.is_empty() && !if_not_exists {
        return Err(failed(operation, &existing));
    }
    for name in existing {
        ctx.warnings.note(&Error::user_already_exists(name));
    }
    Ok(())
}

fn alter(
    ctx: &mut SessionContext,
    users: &[(AccountName, AuthSpec)],
    if_exists: bool,
    options: &UserOptions,
    now_ms: u64,
) -> Result<Vec<AccountChange>> {
    let required = requirement(ctx, options)?;
    let (mut changes, mut missing) = (Vec::new(), Vec::new());
    for (name, auth) in users {
        let (user, host) = resolve(ctx, name);
        // IDENTIFIED WITH without a password or a hash clears the password.
        let loses_password = auth.plugin.is_some() && auth.password.is_none() && auth.hash.is_none();
        let only_own_password =
            (user.clone(), host.clone()) == own(ctx) && *options == UserOptions::default() && !loses_password;
        if !only_own_password {
            ctx.check(Privilege::CreateUser, "", "")?;
        }
        let Some(mut account) = ctx.engine.accounts().after(&changes).find(&user, &host).cloned() else {
            missing.push(grantee(&user, &host));
            continue;
        };
        if !only_own_password {
            check_may_change(ctx, &account)?;
        }
        check_current_password(ctx, &account, auth.current_password.as_deref())?;
        if *auth != AuthSpec::default() {
            account.credential = credential(ctx, auth, Some(&account.credential))?;
            account.password.changed(now_ms);
            account.password.expired = loses_password;
        }
        if let Some(required) = &required {
            account.required = required.clone();
        }
        apply(&mut account, options, now_ms)?;
        changes.push(account.written());
    }
    missing_users(ctx, "ALTER USER", missing, if_exists)?;
    Ok(changes)
}

pub(crate) fn missing_users(
    ctx: &mut SessionContext,
    operation: &str,
    missing: Vec<String>,
    if_exists: bool,
) -> Result<()> {
    if missing.is_empty() {
        return Ok(());
    }
    if !if_exists {
        return Err(failed(operation, &missing));
    }
    for name in missing {
        ctx.warnings.note(&Error::no_such_user(name));
    }
    Ok(())
}

/// Drops accounts, and revokes them from every account that has them as a role.
fn drop_accounts(
    ctx: &mut SessionContext,
    operation: &str,
    names: &[AccountName],
    if_exists: bool,
) -> Result<Vec<AccountChange>> {
    let accounts = ctx.engine.accounts();
    let (mut gone, mut missing) = (Vec::new(), Vec::new());
    for name in names {
        let (user, host) = resolve(ctx, name);
        let Some(account) = accounts.find(&user, &host) else {
            missing.push(grantee(&user, &host));
            continue;
        };
        if !account.locked {
            // The DROP ROLE privilege is not sufficient to drop an account that can log in.
            ctx.check(Privilege::CreateUser, "", "")?;
        }
        roles::check_not_mandatory(&accounts, &account.key())?;
        check_may_change(ctx, account)?;
        gone.push(account.key());
    }
    missing_users(ctx, operation, missing, if_exists)?;
    let mut changes = Vec::new();
    for account in accounts.iter().filter(|account| !gone.contains(&account.key())) {
        let mut left = account.clone();
        left.lose_roles(&gone);
        if left != *account {
            changes.push(left.written());
        }
    }
    changes.extend(gone.into_iter().map(|(user, host)| (user, host, None)));
    Ok(changes)
}

fn rename(ctx: &SessionContext, renames: &[(AccountName, AccountName)]) -> Result<Vec<AccountChange>> {
    ctx.check(Privilege::CreateUser, "", "")?;
    let mut changes = Vec::new();
    for (from, to) in renames {
        let (user, host) = resolve(ctx, from);
        let (new_user, new_host) = resolve(ctx, to);
        check_name(&new_user)?;
        let accounts = ctx.engine.accounts().after(&changes);
        let taken = accounts.find(&new_user, &new_host).is_some();
        let Some(mut account) = accounts.find(&user, &host).filter(|_| !taken).cloned() else {
            return Err(failed("RENAME USER", &[grantee(&user, &host)]));
        };
        if accounts.is_role(&account.key()) {
            return Err(Error::cannot_rename_role());
        }
        check_may_change(ctx, &account)?;
        changes.push((account.user.clone(), account.host.clone(), None));
        account.user = new_user;
        account.host = new_host;
        changes.push(account.written());
    }
    Ok(changes)
}
