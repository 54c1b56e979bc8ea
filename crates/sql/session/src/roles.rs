//! Determines the roles and privileges with which an account starts, at login or as a definer.

use ilmenite_auth::{Account, AccountKey, Accounts, UserPrivileges};

use crate::node_services::NodeServices;

/// Returns the privileges of a definer: an account on whose behalf something runs without the account being
/// logged in.
pub fn definer_privileges(engine: &NodeServices, user: &str, host: &str) -> Option<UserPrivileges> {
    let accounts = engine.accounts();
    let account = accounts.definer(user, host)?;
    let roles = first_roles(engine, &accounts, account);
    Some(UserPrivileges::new(&accounts, account, host, roles))
}

/// Returns the roles that are active immediately after login.
pub fn first_roles(engine: &NodeServices, accounts: &Accounts, account: &Account) -> Vec<AccountKey> {
    let mut roles = accounts.roles_of(account);
    if !engine.globals.flag("activate_all_roles_on_login") {
        roles.retain(|role| account.default_roles.contains(role));
    }
    roles
}
