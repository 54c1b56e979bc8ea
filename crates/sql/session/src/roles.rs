//! Determines the roles and privileges with which an account starts, at login or as a definer.

use ilmenite_auth::{Account, AccountKey, Accounts, UserPrivileges, mandatory_roles};
use ilmenite_vars::Globals;

/// Returns the privileges of a definer: an account on whose behalf something runs without the account being
/// logged in.
pub(crate) fn definer_privileges(
    globals: &Globals,
    accounts: &Accounts,
    user: &str,
    host: &str,
) -> Option<UserPrivileges> {
    let account = accounts.definer(user, host)?;
    let roles = first_roles(globals, accounts, account);
    Some(UserPrivileges::new(accounts, account, host, roles))
}

/// Builds a snapshot of the accounts in which each one has the roles in `mandatory_roles`.
pub(crate) fn with_mandatory_roles(globals: &Globals, accounts: Vec<Account>) -> Accounts {
    // SET validates `mandatory_roles`. If the stored value nevertheless cannot be parsed, treat it as empty.
    let roles = mandatory_roles(&globals.get("mandatory_roles")).unwrap_or_default();
    Accounts::new(accounts, roles)
}

/// Returns the roles that are active immediately after login.
pub fn first_roles(globals: &Globals, accounts: &Accounts, account: &Account) -> Vec<AccountKey> {
    let mut roles = accounts.roles_of(account);
    if !globals.flag("activate_all_roles_on_login") {
        roles.retain(|role| account.default_roles.contains(role));
    }
    roles
}
