//! Selects the roles that a clause such as `ALL EXCEPT …` or `DEFAULT` refers to.

use ilmenite_error::{Error, Result};
use ilmenite_parser::{AccountName, RoleChoice};

use crate::account::snapshot::Accounts;
use crate::account::{Account, AccountKey};
use crate::quote::authorization;

/// Returns the account's roles that `choice` selects. Fails with error 3530 if it names a role that the
/// account does not have.
pub fn roles_named(accounts: &Accounts, account: &Account, choice: &RoleChoice) -> Result<Vec<AccountKey>> {
    let mut own = accounts.roles_of(account);
    let is = |role: &AccountKey, name: &AccountName| role.0 == name.user && role.1 == name.host;
    match choice {
        RoleChoice::None => own.clear(),
        RoleChoice::All => {}
        RoleChoice::Default => own.retain(|role| account.default_roles.contains(role)),
        RoleChoice::AllExcept(names) => own.retain(|role| !names.iter().any(|name| is(role, name))),
        RoleChoice::These(names) => {
            if let Some(name) = names.iter().find(|name| !own.iter().any(|role| is(role, name))) {
                return Err(Error::role_not_granted(
                    authorization(&name.user, &name.host),
                    authorization(&account.user, &account.host),
                ));
            }
            own.retain(|role| names.iter().any(|name| is(role, name)));
        }
    }
    Ok(own)
}
