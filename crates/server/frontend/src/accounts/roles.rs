//! Roles, which are accounts granted to other accounts. Implements CREATE ROLE, GRANT and REVOKE of roles,
//! SET ROLE and SET DEFAULT ROLE.

use ilmenite_auth::quote::{authorization, grantee};
use ilmenite_auth::{
    Account, AccountChange, AccountKey, Accounts, CACHING_SHA2, Credential, UserPrivileges, roles_named,
};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{AccountName, RoleChoice};
use ilmenite_plan::Privilege;
use ilmenite_session::{SessionContext, first_roles};

use super::{check_may_grant, check_name, existing_accounts, missing_users, own, resolve};

/// Runs SET ROLE.
pub(crate) fn set_role(ctx: &mut SessionContext, choice: &RoleChoice) -> Result<()> {
    activate(ctx, |accounts, account| roles_named(accounts, account, choice))
}

/// Resets the active roles to those of a fresh login.
pub(crate) fn reset_roles(ctx: &mut SessionContext) -> Result<()> {
    let engine = ctx.engine.clone();
    activate(ctx, |accounts, account| {
        Ok(first_roles(&engine.globals, accounts, account))
    })
}

fn activate(
    ctx: &mut SessionContext,
    choose: impl FnOnce(&Accounts, &Account) -> Result<Vec<AccountKey>>,
) -> Result<()> {
    let accounts = ctx.engine.accounts();
    let before = ctx.privileges.clone();
    let account = accounts.find(&before.user, &before.account_host);
    let account = account.ok_or_else(|| Error::account_gone(&before.user, &before.host))?;
    let roles = choose(&accounts, account)?;
    ctx.act_as(UserPrivileges::new(&accounts, account, &before.host, roles));
    Ok(())
}

/// Checks that the user has either the role-specific `privilege` or CREATE USER.
pub(crate) fn check_either(ctx: &SessionContext, privilege: Privilege) -> Result<()> {
    if ctx.check(privilege, "", "").is_ok() || ctx.check(Privilege::CreateUser, "", "").is_ok() {
        return Ok(());
    }
    let names = format!("CREATE USER, {}", privilege.as_str());
    Err(Error::specific_access_denied(names))
}

/// Fails with error 3628 if the role is in `mandatory_roles`.
pub(crate) fn check_not_mandatory(accounts: &Accounts, role: &AccountKey) -> Result<()> {
    if accounts.is_mandatory(role) {
        return Err(Error::mandatory_role(authorization(&role.0, &role.1)));
    }
    Ok(())
}

/// Runs CREATE ROLE. A role is a locked account, so it cannot be used to log in.
pub(crate) fn create(
    ctx: &mut SessionContext,
    names: &[AccountName],
    if_not_exists: bool,
) -> Result<Vec<AccountChange>> {
    check_either(ctx, Privilege::CreateRole)?;
    let (mut changes, mut existing) = (Vec::new(), Vec::new());
    for name in names {
        check_name(&name.user)?;
        if super::is_taken(ctx, &changes, &name.user, &name.host) {
            existing.push(grantee(&name.user, &name.host));
            continue;
        }
        let nothing = Credential::new(CACHING_SHA2, "")?;
        let mut role = Account::new(name.user.clone(), name.host.clone(), nothing);
        role.locked = true;
        role.password.expired = true;
        changes.push(role.written());
    }
    existing_accounts(ctx, "CREATE ROLE", existing, if_not_exists)?;
    Ok(changes)
}

/// Resolves role names, and checks that the session's user may grant and revoke each role.
pub(crate) fn grantable(ctx: &SessionContext, names: &[AccountName]) -> Result<Vec<AccountKey>> {
    let accounts = ctx.engine.accounts();
    let (user, host) = own(ctx);
    let mut active = accounts.reach(&ctx.privileges.roles);
    active.extend(accounts.find(&user, &host));
    let may_all = ctx.privileges.grants.has(Privilege::RoleAdmin, "", "");
    let mut roles = Vec::with_capacity(names.len());
    for name in names {
        let role = find(&accounts, name)?;
        let key = role.key();
        let has_admin = |account: &&Account| account.granted_role(&key).is_some_and(|own| own.admin);
        if !may_all && !active.iter().any(has_admin) {
            return Err(Error::specific_access_denied("WITH ADMIN, ROLE_ADMIN, SUPER"));
        }
        check_may_grant(ctx, role)?;
        roles.push(key);
    }
    Ok(roles)
}

/// Returns the named account, or error 3523 if it does not exist.
fn find<'a>(accounts: &'a Accounts, name: &AccountName) -> Result<&'a Account> {
    accounts
        .find(&name.user, &name.host)
        .ok_or_else(|| Error::unknown_authorization(authorization(&name.user, &name.host)))
}

/// Runs `GRANT role TO user`. A grant that would create a cycle of roles is rejected.
pub(crate) fn grant(
    ctx: &SessionContext,
    names: &[AccountName],
    users: &[AccountName],
    with_admin_option: bool,
) -> Result<Vec<AccountChange>> {
    let accounts = ctx.engine.accounts();
    let roles = grantable(ctx, names)?;
    let mut changes: Vec<AccountChange> = Vec::new();
    for name in users {
        let (user, host) = resolve(ctx, name);
        let missing = || Error::unknown_authorization(authorization(&user, &host));
        let account = accounts.find(&user, &host).ok_or_else(missing)?;
        check_may_grant(ctx, account)?;
        // The check for role cycles must also see the roles that this statement has granted to the users
        // listed earlier.
        let accounts = accounts.after(&changes);
        for role in &roles {
            let reached = accounts.reach(std::slice::from_ref(role));
            if reached.iter().any(|reached| reached.key() == account.key()) {
                return Err(Error::role_granted_to_itself(
                    authorization(&user, &host),
                    authorization(&role.0, &role.1),
                ));
            }
        }
        let mut account = account.clone();
        account.gain_roles(&roles, with_admin_option);
        changes.push(account.written());
    }
    Ok(changes)
}

/// Runs `REVOKE role FROM user`. Revoking a role that the user does not have is not an error.
pub(crate) fn revoke(
    ctx: &mut SessionContext,
    names: &[AccountName],
    users: &[AccountName],
    if_exists: bool,
) -> Result<Vec<AccountChange>> {
    let accounts = ctx.engine.accounts();
    let mut there: Vec<AccountName> = Vec::new();
    for name in names {
        match find(&accounts, name) {
            Ok(_) => there.push(name.clone()),
            Err(missing) if if_exists => ctx.warnings.warn(&missing),
            Err(missing) => return Err(missing),
        }
    }
    let roles = grantable(ctx, &there)?;
    roles
        .iter()
        .try_for_each(|role| check_not_mandatory(&accounts, role))?;
    let mut changes = Vec::new();
    for name in users {
        let (user, host) = resolve(ctx, name);
        let missing = || Error::unknown_authorization(authorization(&user, &host));
        let mut account = accounts.find(&user, &host).ok_or_else(missing)?.clone();
        check_may_grant(ctx, &account)?;
        account.lose_roles(&roles);
        changes.push(account.written());
    }
    Ok(changes)
}

/// Runs SET DEFAULT ROLE. Users need no privilege to choose their own default roles.
pub(crate) fn set_default(
    ctx: &mut SessionContext,
    choice: &RoleChoice,
    users: &[AccountName],
    if_exists: bool,
) -> Result<Vec<AccountChange>> {
    let accounts = ctx.engine.accounts();
    let (mut changes, mut missing) = (Vec::new(), Vec::new());
    for name in users {
        let (user, host) = resolve(ctx, name);
        let is_own = (user.clone(), host.clone()) == own(ctx);
        if !is_own {
            ctx.check(Privilege::CreateUser, "", "")?;
        }
        let Some(account) = accounts.find(&user, &host) else {
            missing.push(grantee(&user, &host));
            continue;
        };
        if !is_own {
            check_may_grant(ctx, account)?;
        }
        if let RoleChoice::These(names) = choice {
            names
                .iter()
                .try_for_each(|name| find(&accounts, name).map(|_| ()))?;
        }
        let mut account = account.clone();
        account.default_roles = roles_named(&accounts, &account, choice)?;
        changes.push(account.written());
    }
    missing_users(ctx, "SET DEFAULT ROLE", missing, if_exists)?;
    Ok(changes)
}
