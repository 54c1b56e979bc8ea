//! Privilege checks at global, database, table and column level. A session's privileges are the union of its
//! account's grants and those of its active roles.
//!
//! - `set` and `grants` represent the privileges granted to one account.
//! - `routines` adds the grants on stored procedures and functions.
//! - `role_choice` selects the roles that a statement names.

pub(crate) mod grants;
pub(crate) mod role_choice;
mod routines;
pub(crate) mod set;

use ilmenite_catalog::{ReadOnly, RoutineKind};
use ilmenite_error::{Error, Result};
use ilmenite_plan::{Privilege, PrivilegeExtent, virtual_schema};

use crate::account::snapshot::Accounts;
use crate::account::{Account, AccountKey};

pub(crate) use grants::Grants;
pub(crate) use set::PrivilegeSet;

/// The combined privileges of an account and a set of roles.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EffectivePrivileges(Vec<Grants>);

impl FromIterator<Grants> for EffectivePrivileges {
    fn from_iter<I: IntoIterator<Item = Grants>>(grants: I) -> Self {
        EffectivePrivileges(grants.into_iter().collect())
    }
}

impl EffectivePrivileges {
    /// Returns whether `privilege` is granted on the object at any level that covers it. An empty `table`
    /// means the whole database.
    pub fn has(&self, privilege: Privilege, database: &str, table: &str) -> bool {
        self.0.iter().any(|grants| grants.has(privilege, database, table))
    }

    /// Returns whether `privilege` is granted on every database that matches the pattern `databases`.
    pub fn has_on_all(&self, privilege: Privilege, databases: &str) -> bool {
        self.0
            .iter()
            .any(|grants| grants.has_on_all(privilege, databases))
    }

    /// Returns whether `privilege` is granted on this column or on the whole table.
    pub fn has_column(&self, privilege: Privilege, database: &str, table: &str, column: &str) -> bool {
        let column = column.to_lowercase();
        self.has(privilege, database, table)
            || self.0.iter().any(|grants| {
                let columns = grants.on_columns(database, table);
                columns.is_some_and(|columns| columns.get(&column).is_some_and(|set| set.has(privilege)))
            })
    }

    /// Returns whether `privilege` is granted at column level on at least one of the table's columns.
    pub(crate) fn has_some_column(&self, privilege: Privilege, database: &str, table: &str) -> bool {
        self.0.iter().any(|grants| {
            let columns = grants.on_columns(database, table);
            columns.is_some_and(|columns| columns.values().any(|set| set.has(privilege)))
        })
    }

    /// Returns whether the dynamic privilege may be granted to other accounts.
    pub fn passes_on(&self, privilege: Privilege) -> bool {
        self.0.iter().any(|grants| grants.passes_on(privilege))
    }

    pub fn sees_database(&self, database: &str) -> bool {
        self.0.iter().any(|grants| grants.sees_database(database))
    }

    /// Returns whether the table is visible, which requires any privilege on the table or on one of its
    /// columns.
    pub fn sees_table(&self, database: &str, table: &str) -> bool {
        self.sees_all_of(database, table) || self.has_columns_of(database, table)
    }

    /// Returns whether all of the table's columns are visible, which requires any privilege on the whole
    /// table.
    pub fn sees_all_of(&self, database: &str, table: &str) -> bool {
        self.0.iter().any(|grants| grants.sees_all_of(database, table))
    }

    /// Returns whether the table has any column-level grants.
    pub fn has_columns_of(&self, database: &str, table: &str) -> bool {
        self.0
            .iter()
            .any(|grants| grants.on_columns(database, table).is_some())
    }

    /// Returns whether these privileges are a superset of `others`.
    pub fn cover(&self, others: &EffectivePrivileges) -> bool {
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
                && other.each_routine().all(|(database, kind, name, set)| {
                    set.iter().all(|p| self.has_routine(p, database, kind, name))
                })
                && other.each_column().all(|(database, table, column, set)| {
                    set.iter().all(|p| self.has_column(p, database, table, column))
                })
        })
    }

    /// Returns whether these privileges suffice to administer all accounts: ALL PRIVILEGES on `*.*` with
    /// GRANT OPTION.
    pub fn administer(&self) -> bool {
        let needed = PrivilegeSet::all_global();
        let mut needed = needed.iter().chain([Privilege::GrantOption]);
        needed.all(|privilege| self.has(privilege, "", ""))
    }
}

/// The account that a session uses, and its effective privileges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserPrivileges {
    pub user: String,
    /// The host pattern of the matched account, such as `%`.
    pub account_host: String,
    /// The client's address, as shown in error messages.
    pub host: String,
    /// The active roles.
    pub roles: Vec<AccountKey>,
    /// The privileges of the account and of its active roles.
    pub grants: EffectivePrivileges,
}

impl UserPrivileges {
    /// Returns an empty set of privileges, for an account that no longer exists.
    pub fn none() -> Self {
        UserPrivileges {
            grants: EffectivePrivileges::default(),
            ..UserPrivileges::internal()
        }
    }

    /// Returns the privileges of a client from `host` that logged in as `account`.
    pub fn new(accounts: &Accounts, account: &Account, host: &str, roles: Vec<AccountKey>) -> Self {
        UserPrivileges {
            user: account.user.clone(),
            account_host: account.host.clone(),
            host: host.to_string(),
            grants: accounts.rights(account, &roles),
            roles,
        }
    }

    /// Returns all privileges, for the server's internal work.
    pub fn internal() -> Self {
        UserPrivileges {
            user: "root".into(),
            account_host: "%".into(),
            host: "localhost".into(),
            roles: Vec::new(),
            grants: [Grants::everything()].into_iter().collect(),
        }
    }

    /// Checks a privilege. If it is missing, fails with error 1142 for a table, 1044 for a database, or 1227
    /// at global level.
    pub fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()> {
        if self.grants.has(privilege, database, table) {
            return Ok(());
        }
        if database.is_empty() {
            return Err(match privilege {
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

    /// Checks a privilege on a column. Fails with error 1143 if it is missing.
    pub fn check_column(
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
    pub fn is_administrator(&self) -> bool {
        self.check(Privilege::ConnectionAdmin, "", "").is_ok()
    }

    /// Fails with error 1227 unless the user may see the state of the binary log and of replication.
    pub fn check_replication_client(&self) -> Result<()> {
        let has = |privilege| self.grants.has(privilege, "", "");
        match has(Privilege::ReplicationClient) || has(Privilege::Super) {
            true => Ok(()),
            false => Err(Error::specific_access_denied("SUPER, REPLICATION CLIENT")),
        }
    }

    /// Fails with error 1290 if the server is read-only for this user.
    pub fn check_may_write(&self, read_only: ReadOnly) -> Result<()> {
        match read_only {
            ReadOnly::Off => Ok(()),
            ReadOnly::Users if self.is_administrator() => Ok(()),
            ReadOnly::Users => Err(Error::read_only_server("read-only")),
            ReadOnly::Everybody => Err(Error::read_only_server("super-read-only")),
        }
    }
}

/// The Performance Schema table that shows the statements of all users, and therefore requires SELECT.
pub const DIGEST_TABLE: &str = "events_statements_summary_by_digest";

/// The tables of the `mysql` database that every user may read.
const OPEN_TABLES: [&str; 3] = ["help_topic", "tidb_import_jobs", "time_zone_name"];

impl ilmenite_plan::PrivilegeChecker for UserPrivileges {
    /// Checks a privilege. Every user may read the virtual system tables, except `DIGEST_TABLE`, the `sys`
    /// views, and the `mysql` tables that are not in `OPEN_TABLES`, such as those with accounts and grants.
    fn check(&self, privilege: Privilege, database: &str, table: &str) -> Result<()> {
        let is_open = match virtual_schema(database) {
            Some("mysql") => OPEN_TABLES.iter().any(|open| open.eq_ignore_ascii_case(table)),
            Some("sys") | None => false,
            Some(_) => !table.eq_ignore_ascii_case(DIGEST_TABLE),
        };
        if is_open && privilege == Privilege::Select {
            return Ok(());
        }
        self.check(privilege, database, table)
    }

    fn extent(&self, privilege: Privilege, database: &str, table: &str) -> Result<PrivilegeExtent> {
        match ilmenite_plan::PrivilegeChecker::check(self, privilege, database, table) {
            Ok(()) => Ok(PrivilegeExtent::Table),
            Err(_) if self.grants.has_some_column(privilege, database, table) => Ok(PrivilegeExtent::Columns),
            Err(error) => Err(error),
        }
    }

    fn check_column(&self, privilege: Privilege, database: &str, table: &str, column: &str) -> Result<()> {
        self.check_column(privilege, database, table, column)
    }

    fn check_routine(
        &self,
        privilege: Privilege,
        database: &str,
        kind: RoutineKind,
        name: &str,
    ) -> Result<()> {
        self.check_routine(privilege, database, kind, name)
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
    fn grant_levels_combine_and_names_are_case_insensitive() {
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
    fn grants_are_formatted_as_grant_statements() {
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
    fn full_grants_include_every_privilege() {
        let all = Grants::everything();
        for p in Privilege::ALL {
            assert!(all.has(*p, "", ""), "{}", p.as_str());
            assert_eq!(Privilege::parse(&p.as_str().to_lowercase()), Some(*p));
        }
    }
}
