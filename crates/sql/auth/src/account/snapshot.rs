//! A snapshot of all accounts, which resolves their roles and effective privileges.

use std::ops::Deref;

use super::{Account, AccountChange, AccountKey, choose};
use crate::privilege::EffectivePrivileges;
use ilmenite_error::Result;
use ilmenite_parser::parse_roles;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Accounts {
    accounts: Vec<Account>,
    /// The roles that every account has, from `mandatory_roles`.
    mandatory: Vec<AccountKey>,
}

impl Deref for Accounts {
    type Target = [Account];

    fn deref(&self) -> &[Account] {
        &self.accounts
    }
}

impl Accounts {
    pub fn new(accounts: Vec<Account>, mandatory: Vec<AccountKey>) -> Self {
        Accounts { accounts, mandatory }
    }

    /// Returns the account with exactly this user name and host, without wildcard matching.
    pub fn find(&self, user: &str, host: &str) -> Option<&Account> {
        let mut accounts = self.iter();
        accounts.find(|a| a.user == user && a.host.eq_ignore_ascii_case(host))
    }

    /// Returns the account whose privileges apply for a DEFINER clause: the exact account, or else the
    /// account that `user` would log in to from `host`. The fallback exists because dumps from other servers
    /// name `'root'@'localhost'`.
    pub fn definer(&self, user: &str, host: &str) -> Option<&Account> {
        self.find(user, host).or_else(|| choose(self, user, host))
    }

    fn get(&self, (user, host): &AccountKey) -> Option<&Account> {
        self.find(user, host)
    }

    pub fn is_mandatory(&self, role: &AccountKey) -> bool {
        self.mandatory.contains(role)
    }

    /// Returns whether the account is a mandatory role or is granted to any account as a role.
    pub fn is_role(&self, key: &AccountKey) -> bool {
        self.is_mandatory(key) || self.iter().any(|account| account.granted_role(key).is_some())
    }

    /// Returns the roles that an account may activate: its granted roles and the mandatory roles.
    pub fn roles_of(&self, account: &Account) -> Vec<AccountKey> {
        let own = account.roles.iter().map(|granted| &granted.role);
        let also = self.mandatory.iter();
        let also = also.filter(|role| account.granted_role(role).is_none() && **role != account.key());
        let there = own.chain(also).filter(|role| self.get(role).is_some());
        there.cloned().collect()
    }

    /// Returns the transitive closure of `roles`, without duplicates and without dropped roles.
    pub fn reach(&self, roles: &[AccountKey]) -> Vec<&Account> {
        let mut found: Vec<&Account> = Vec::new();
        let mut next: Vec<&AccountKey> = roles.iter().collect();
        while let Some(role) = next.pop() {
            let Some(account) = self.get(role) else { continue };
            if !found.iter().any(|known| std::ptr::eq(*known, account)) {
                found.push(account);
                next.extend(account.roles.iter().map(|granted| &granted.role));
            }
        }
        found
    }

    /// Returns the account's effective privileges while `roles` are active.
    pub(crate) fn rights(&self, account: &Account, roles: &[AccountKey]) -> EffectivePrivileges {
        let others = self.reach(roles).into_iter();
        let others = others.filter(|role| role.key() != account.key());
        let grants = std::iter::once(account).chain(others);
        grants.map(|account| account.grants.clone()).collect()
    }

    /// Returns the account's privileges with all of its granted roles active.
    pub fn privileges_with_all_roles(&self, account: &Account) -> EffectivePrivileges {
        let roles: Vec<AccountKey> = account.roles.iter().map(|granted| granted.role.clone()).collect();
        self.rights(account, &roles)
    }

    /// Returns the accounts that would result from applying `changes`.
    pub fn after(&self, changes: &[AccountChange]) -> Accounts {
        let is_among = |account: &Account, changes: &[AccountChange]| {
            let is = |(user, host, _): &AccountChange| {
                *user == account.user && host.eq_ignore_ascii_case(&account.host)
            };
            changes.iter().any(is)
        };
        let kept = self.iter().filter(|account| !is_among(account, changes));
        // If an account is changed several times, the last change wins.
        let made = changes.iter().zip(1..).filter_map(|((.., account), next)| {
            account
                .as_ref()
                .filter(|account| !is_among(account, &changes[next..]))
        });
        Accounts::new(kept.chain(made).cloned().collect(), self.mandatory.clone())
    }
}

/// Parses the value of `mandatory_roles` into a list of roles.
pub fn mandatory_roles(text: &str) -> Result<Vec<AccountKey>> {
    let names = parse_roles(text)?.into_iter();
    Ok(names.map(|name| (name.user, name.host)).collect())
}
