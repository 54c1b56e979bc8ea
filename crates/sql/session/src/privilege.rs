//! Privileges: what a user may do, globally, to a database, to a table, to columns.
//!
//! `set` and `grants` are what one account was granted; `grant` gives and takes it. `roles` are accounts that others have:
//! what a session may do is its account's grants and those of its active roles. `accounts` creates, changes and drops.

mod accounts;
mod grant;
mod grants;
mod roles;
mod set;

use crate::account::{Account, AccountKey, Accounts};
pub(crate) use accounts::{run_account, set_password};
pub(crate) use grants::Grants;
use ilmenite_catalog::ReadOnly;
use ilmenite_error::{Error, Result};
use ilmenite_planner::{Extent, Privilege, virtual_schema};
pub(crate) use roles::{first_roles, reset_roles, roles_named, set_role};
pub(crate) use set::PrivilegeSet;

/// What an account and some roles have together.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Rights(Vec<Grants>);

impl FromIterator<Grants> for Rights {
    fn from_iter<I: IntoIterator<Item = Grants>>(grants: I) -> Self {
        Rights(grants.into_iter().collect())
    }
}

impl Rights {
    /// Granted for this object by any level that covers it. `table` empty: the database as a whole.
    pub(crate) fn has(&self, privilege: Privilege, database: &str, table: &str) -> bool {
        self.0.iter().any(|grants| grants.has(privilege, database, table))
    }

    /// Granted on every database that a pattern stands for.
    pub(crate) fn has_on_all(&self, privilege: Privilege, databases: &str) -> bool {
        self.0
            .iter()
            .any(|grants| grants.has_on_all(privilege, databases))
    }

    /// Granted for this column of a table, or for all of them.
    pub(crate) fn has_column(&self, privilege: Privilege, database: &str, table: &str, column: &str) -> bool {
        let column = column.to_lowercase();
        self.has(privilege, database, table)
            || self.0.iter().any(|grants| {
                let columns = grants.on_columns(database, table);
                columns.is_some_and(|columns| columns.get(&column).is_some_and(|set| set.has(privilege)))
            })
    }

    /// Granted for some of the table's columns at least.
    pub(crate) fn has_some_column(&self, privilege: Privilege, database: &str, table: &str) -> bool {
        self.0.iter().any(|grants| {
            let columns = grants.on_columns(database, table);
            columns.is_some_and(|columns| columns.values().any(|set| set.has(privilege)))
        })
    }

    /// Whether a dynamic privilege may be granted to others.
    pub(crate) fn passes_on(&self, privilege: Privilege) -> bool {
        self.0.iter().any(|grants| grants.passes_on(privilege))
    }

    pub(crate) fn sees_database(&self, database: &str) -> bool {
        self.0.iter().any(|grants| grants.sees_database(database))
    }

    /// Any privilege on the table or a column of it: is it visible?
    pub(crate) fn sees_table(&self, database: &str, table: &str) -> bool {
        self.sees_all_of(database, table) || self.has_columns_of(database, table)
    }

    /// Any privilege on the table as a whole: are all of its columns visible?
    pub(crate) fn sees_all_of(&self, database: &str, table: &str) -> bool {
        self.0.iter().any(|grants| grants.sees_all_of(database, table))
    }

    /// Whether there are grants on single columns of the table.
    pub(crate) fn has_columns_of(&self, database: &str, table: &str) -> bool {
        self.0
            .iter()
            .any(|grants| grants.on_columns(database, table).is_some())
    }

    /// Whether whoever has these rights may do everything that one with the `others` may.
    pub(crate) fn cover(&self, others: &Rights) -> bool {
        let all = |set: PrivilegeSet, database: &str, table: &str| {
            set.iter().all(|privilege| self.has(privilege, database, table))
        };
        others.0.iter().all(|other| {
            all(other.global, "", "")
                && other.passed_on.iter().all(|privilege| self.passes_on(privilege))
                && other
                    .databases
                    .iter()
                    .all(|(databases, set)| set.iter().all(|p| self.has_on_all(p, databases)))
                && other
                    .tables
                    .iter()
                    .all(|(database, tables)| tables.iter().all(|(table, set)| all(*set, database, table)))
                && other.each_column().all(|(database, table, column, set)| {
                    set.iter().all(|p| self.has_column(p, database, table, column))
                })
        })
    }

    /// Whether accounts and their rights can be administered with these.
    pub(crate) fn administer(&self) -> bool {
        let needed = PrivilegeSet::all_global();
        let mut needed = needed.iter().chain([Privilege::GrantOption]);
        needed.all(|privilege| self.has(privilege, "", ""))
    }
}

/// The account a session acts as, and what it may do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UserPrivileges {
    pub user: String,
    /// The host part of the account that matched, e.g. `%`.
    pub account_host: String,
    /// Where the client connects from: what messages name.
    pub host: String,
    /// The roles that are active.
    pub roles: Vec<AccountKey>,
    /// Those of the account itself and of its active roles.
    pub grants: Rights,
}

impl UserPrivileges {
    /// Of an account that is gone.
    pub(crate) fn none() -> Self {
        UserPrivileges {
            grants: Rights::default(),
            ..UserPrivileges::internal()
        }
    }

    /// Those of a client from `host` that was let in as `account`.
    pub(crate) fn new(accounts: &Accounts, account: &Account, host: &str, roles: Vec<AccountKey>) -> Self {
        UserPrivileges {
            user: account.user.clone(),
            account_host: account.host.clone(),
            host: host.to_string(),
            grants: accounts.rights(account, &roles),
            roles,
        }
    }

    /// An account that may do everything: for work of the server's own.
    pub(crate) fn internal() -> Self {
        UserPrivileges {
            user: "root".into(),
            account_host: "%".into(),
            host: "localhost".into(),
            roles: Vec::new(),
            grants: [Grants::everything()].into_iter().collect(),
        }
    }

    /// 1142, 1044 or 1227 when the privilege is missing.
    pub(crate) fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()> {
        if self.grants.has(privilege, database, table) {
            return Ok(());
        }
        if database.is_empty() {
            return Err(match privilege {
                Privilege::Super | Privilege::Config => {
                    Error::specific_access_denied("SUPER or SYSTEM_VARIABLES_ADMIN")
                }
                Privilege::SystemUser => Error::specific_access_denied(privilege.as_str()),
                part if part.is_dynamic() => {
                    Error::specific_access_denied(format!("SUPER or {}", part.as_str()))
                }
                other => Error::specific_access_denied(other.as_str()),
            });
        }
        if table.is_empty() {
            return Err(Error::db_access_denied(&self.user, &self.host, database));
        }
        let command = privilege.as_str();
        Err(Error::table_access_denied(command, &self.user, &self.host, table))
    }

    /// 1143 when the privilege is missing for the column.
    pub(crate) fn check_column(
        &self,
        privilege: Privilege,
        database: &str,
        table: &str,
        column: &str,
    ) -> Result<()> {
        if self.grants.has_column(privilege, database, table, column) {
            return Ok(());
        }
        let command = privilege.as_str();
        Err(Error::column_access_denied(
            command, &self.user, &self.host, column, table,
        ))
    }
}

impl UserPrivileges {
    pub(crate) fn is_administrator(&self) -> bool {
        self.check(Privilege::ConnectionAdmin, "", "").is_ok()
    }

    /// 1290 while the server is read-only.
    pub(crate) fn check_may_write(&self, read_only: ReadOnly) -> Result<()> {
        match read_only {
            ReadOnly::Off => Ok(()),
            ReadOnly::Users if self.is_administrator() => Ok(()),
            ReadOnly::Users => Err(Error::read_only_server("read-only")),
            ReadOnly::Everybody => Err(Error::read_only_server("super-read-only")),
        }
    }
}

/// Of the database `mysql`.
const OPEN_TABLES: [&str; 3] = ["help_topic", "tidb_import_jobs", "time_zone_name"];

impl ilmenite_planner::Rights for UserPrivileges {
    /// What the server makes up may be read by anybody, but for accounts and their rights.
    fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()> {
        let is_open = match virtual_schema(database) {
            Some("mysql") => OPEN_TABLES.iter().any(|open| open.eq_ignore_ascii_case(table)),
            schema => schema.is_some(),
        };
        if is_open && privilege == Privilege::Select {
            return Ok(());
        }
        self.check(privilege, database, table)
    }

    fn extent(&self, privilege: Privilege, database: &str, table: &str) -> Result<Extent> {
        match ilmenite_planner::Rights::check(self, privilege, database, table) {
            Ok(()) => Ok(Extent::Table),
            Err(_) if self.grants.has_some_column(privilege, database, table) => Ok(Extent::Columns),
            Err(error) => Err(error),
        }
    }

    fn check_column(&self, privilege: Privilege, database: &str, table: &str, column: &str) -> Result<()> {
        self.check_column(privilege, database, table, column)
    }

    fn user(&self) -> (&str, &str) {
        (&self.user, &self.host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(grants: Grants) -> UserPrivileges {
        UserPrivileges {
            user: "u".into(),
            account_host: "%".into(),
            host: "10.0.0.1".into(),
            roles: Vec::new(),
            grants: [grants].into_iter().collect(),
        }
    }

    #[test]
    fn levels_add_up_and_names_are_case_insensitive() {
        let mut grants = Grants::default();
        grants
            .databases
            .insert("shop".into(), PrivilegeSet::of([Privilege::Select]));
        grants
            .tables
            .entry("shop".into())
            .or_default()
            .insert("orders".into(), PrivilegeSet::of([Privilege::Insert]));
        let user = user(grants);
        assert!(user.check(Privilege::Select, "Shop", "items").is_ok());
        assert!(user.check(Privilege::Insert, "shop", "ORDERS").is_ok());
        assert_eq!(
            user.check(Privilege::Insert, "shop", "items").map_err(|e| e.code),
            Err(1142)
        );
        assert_eq!(
            user.check(Privilege::Select, "hr", "").map_err(|e| e.code),
            Err(1044)
        );
        assert_eq!(
            user.check(Privilege::Super, "", "").map_err(|e| e.code),
            Err(1227)
        );
        assert!(user.grants.sees_database("SHOP"));
        assert!(!user.grants.sees_database("hr"));
    }

    #[test]
    fn grants_read_as_the_statements_that_made_them() {
        let mut grants = Grants::default();
        assert_eq!(grants.statements("u", "%"), ["GRANT USAGE ON *.* TO `u`@`%`"]);
        grants.databases.insert("d".into(), PrivilegeSet::all_database());
        let select = PrivilegeSet::of([Privilege::Select, Privilege::GrantOption]);
        grants
            .tables
            .entry("e".into())
            .or_default()
            .insert("t".into(), select);
        assert_eq!(
            grants.statements("u", "%")[1..],
            [
                "GRANT ALL PRIVILEGES ON `d`.* TO `u`@`%`",
                "GRANT SELECT ON `e`.`t` TO `u`@`%` WITH GRANT OPTION"
            ]
        );
        assert_eq!(
            Grants::everything().statements("root", "%"),
            ["GRANT ALL PRIVILEGES ON *.* TO `root`@`%` WITH GRANT OPTION"]
        );
    }

    #[test]
    fn everything_contains_all() {
        let all = Grants::everything();
        for p in Privilege::ALL {
            assert!(all.has(*p, "", ""), "{}", p.as_str());
            assert_eq!(Privilege::parse(&p.as_str().to_lowercase()), Some(*p));
        }
    }
}
