//! The privileges granted to one account at each level: global, database, table, column and routine.

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_plan::Privilege;
use ilmenite_types::identifier;
use serde::{Deserialize, Serialize};

use super::routines::RoutineGrants;
use super::set::PrivilegeSet;
use crate::quote::authorization;
use crate::wildcard;

/// An account's grants, stored in the account's row.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Grants {
    #[serde(default)]
    pub global: PrivilegeSet,
    /// The dynamic privileges that the account may grant to others. Each dynamic privilege has its own GRANT
    /// OPTION.
    #[serde(default)]
    pub passed_on: PrivilegeSet,
    /// Database-level grants, keyed by lowercase name pattern with `%` and `_` wildcards.
    #[serde(default)]
    pub databases: BTreeMap<String, PrivilegeSet>,
    /// Table-level grants, keyed by lowercase database and table name.
    #[serde(default)]
    pub tables: BTreeMap<String, BTreeMap<String, PrivilegeSet>>,
    /// Column-level grants, keyed by lowercase database, table and column name.
    #[serde(default)]
    pub columns: BTreeMap<String, BTreeMap<String, ColumnGrants>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub procedures: RoutineGrants,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub functions: RoutineGrants,
}

pub type ColumnGrants = BTreeMap<String, PrivilegeSet>;

impl Grants {
    pub fn everything() -> Self {
        Grants {
            global: PrivilegeSet::all_global().union(PrivilegeSet::of([Privilege::GrantOption])),
            ..Grants::default()
        }
    }

    /// Returns whether `privilege` is granted on the object at any level that covers it. An empty `table`
    /// means the whole database.
    pub(crate) fn has(&self, privilege: Privilege, database: &str, table: &str) -> bool {
        if self.global.has(privilege) || (privilege.is_dynamic() && self.global.has(Privilege::Super)) {
            return true;
        }
        if database.is_empty() {
            return false;
        }
        let database = database.to_lowercase();
        if self.on_database(&database).has(privilege) {
            return true;
        }
        !table.is_empty()
            && self
                .tables
                .get(&database)
                .and_then(|tables| tables.get(&table.to_lowercase()))
                .is_some_and(|set| set.has(privilege))
    }

    /// Returns whether the dynamic privilege may be granted to other accounts.
    pub(crate) fn passes_on(&self, privilege: Privilege) -> bool {
        self.passed_on.has(privilege)
            || (self.global.has(Privilege::Super) && self.global.has(Privilege::GrantOption))
    }

    /// Returns only the column-level grants of the table.
    pub(crate) fn on_columns(&self, database: &str, table: &str) -> Option<&ColumnGrants> {
        if self.columns.is_empty() {
            return None;
        }
        self.columns
            .get(&database.to_lowercase())?
            .get(&table.to_lowercase())
    }

    /// Iterates over all column-level grants as (database, table, column, privileges).
    pub fn each_column(&self) -> impl Iterator<Item = (&str, &str, &str, PrivilegeSet)> {
        self.columns.iter().flat_map(|(database, tables)| {
            tables.iter().flat_map(move |(table, columns)| {
                let columns = columns.iter();
                columns.map(move |(column, set)| (database.as_str(), table.as_str(), column.as_str(), *set))
            })
        })
    }

    /// Returns the database-level privileges on `database`, whose name must be in lowercase. As in MySQL,
    /// only the most specific matching pattern applies.
    fn on_database(&self, database: &str) -> PrivilegeSet {
        self.most_specific(|pattern| wildcard::matches(pattern, database))
    }

    /// Returns whether `privilege` is granted on every database that matches the pattern `databases`.
    pub(crate) fn has_on_all(&self, privilege: Privilege, databases: &str) -> bool {
        let databases = databases.to_lowercase();
        let held = self.most_specific(|pattern| wildcard::covers(pattern, &databases));
        self.has(privilege, "", "") || held.has(privilege)
    }

    fn most_specific(&self, fits: impl Fn(&str) -> bool) -> PrivilegeSet {
        let specific = |pattern: &str| wildcard::literal_chars(pattern).unwrap_or(usize::MAX);
        let matching = self.databases.iter().filter(|(pattern, _)| fits(pattern));
        matching
            .max_by_key(|(pattern, _)| (specific(pattern), pattern.len()))
            .map_or(PrivilegeSet::NONE, |(_, set)| *set)
    }

    /// Returns whether the database is visible, which requires any privilege on it or on an object in it.
    pub(crate) fn sees_database(&self, database: &str) -> bool {
        let database = database.to_lowercase();
        self.global.has(Privilege::ShowDatabases)
            || self.global.iter().any(|p| !p.is_administrative())
            || !self.on_database(&database).is_empty()
            || self.tables.contains_key(&database)
            || self.columns.contains_key(&database)
            || self.procedures.contains_key(&database)
            || self.functions.contains_key(&database)
    }

    /// Returns whether any privilege is granted on the whole table.
    pub(crate) fn sees_all_of(&self, database: &str, table: &str) -> bool {
        let mut all = Privilege::ALL.iter();
        all.any(|p| p.applies_to_table() && self.has(*p, database, table))
    }

    /// Merges a role's grants into these grants, for display.
    pub fn add(&mut self, other: &Grants) {
        let add = |held: &mut PrivilegeSet, set: PrivilegeSet| *held = held.union(set);
        add(&mut self.global, other.global);
        add(&mut self.passed_on, other.passed_on);
        for (database, set) in &other.databases {
            add(self.databases.entry(database.clone()).or_default(), *set);
        }
        for (database, tables) in &other.tables {
            let held = self.tables.entry(database.clone()).or_default();
            for (table, set) in tables {
                add(held.entry(table.clone()).or_default(), *set);
            }
        }
        for (database, kind, name, set) in other.each_routine() {
            self.add_routine(database, kind, name, set);
        }
        for (database, tables) in &other.columns {
            let held = self.columns.entry(database.clone()).or_default();
            for (table, columns) in tables {
                let held = held.entry(table.clone()).or_default();
                for (column, set) in columns {
                    add(held.entry(column.clone()).or_default(), *set);
                }
            }
        }
    }

    /// Removes the entries that have no privileges left.
    pub fn tidy(&mut self) {
        self.databases.retain(|_, set| !set.is_empty());
        for tables in self.tables.values_mut() {
            tables.retain(|_, set| !set.is_empty());
        }
        self.tables.retain(|_, tables| !tables.is_empty());
        for tables in self.columns.values_mut() {
            for columns in tables.values_mut() {
                columns.retain(|_, set| !set.is_empty());
            }
            tables.retain(|_, columns| !columns.is_empty());
        }
        self.columns.retain(|_, tables| !tables.is_empty());
    }

    /// Returns the GRANT statements that reproduce these grants, as SHOW GRANTS lists them.
    pub fn statements(&self, user: &str, host: &str) -> Vec<String> {
        let to = authorization(user, host);
        let option = PrivilegeSet::of([Privilege::GrantOption]);
        let line = |privileges: String, on: &str, grantable: bool| {
            let with = if grantable { " WITH GRANT OPTION" } else { "" };
            format!("GRANT {privileges} ON {on} TO {to}{with}")
        };
        let whole = |set: PrivilegeSet, all: PrivilegeSet, on: &str| {
            let named = set.minus(option);
            let privileges = if named.is_empty() {
                "USAGE".to_string()
            } else if named.contains(all) {
                "ALL PRIVILEGES".to_string()
            } else {
                names(named).join(", ")
            };
            line(privileges, on, set.contains(option))
        };
        let dynamic = self.global.dynamic();
        let mut lines = vec![whole(
            self.global.minus(dynamic),
            PrivilegeSet::all_global(),
            "*.*",
        )];
        let kept = dynamic.minus(self.passed_on);
        for (set, grantable) in [(kept, false), (dynamic.minus(kept), true)] {
            if !set.is_empty() {
                lines.push(line(names(set).join(","), "*.*", grantable));
            }
        }
        for (database, set) in &self.databases {
            let on = format!("{}.*", identifier(database));
            lines.push(whole(*set, PrivilegeSet::all_database(), &on));
        }
        for (database, table) in self.named_tables() {
            let (set, columns) = self.on_table(database, table);
            let on = format!("{}.{}", identifier(database), identifier(table));
            lines.push(match columns {
                None => whole(set, PrivilegeSet::all_table(), &on),
                Some(columns) => line(
                    with_columns(set.minus(option), columns),
                    &on,
                    set.contains(option),
                ),
            });
        }
        for (database, kind, name, set) in self.each_routine() {
            let on = format!("{} {}.{}", kind.as_str(), identifier(database), identifier(name));
            // MySQL never abbreviates the privileges on a routine to ALL PRIVILEGES.
            lines.push(whole(set, PrivilegeSet::all_global(), &on));
        }
        lines
    }

    /// Returns the table-level and the column-level grants of a table. The names must be in lowercase.
    pub fn on_table(&self, database: &str, table: &str) -> (PrivilegeSet, Option<&ColumnGrants>) {
        let set = self.tables.get(database).and_then(|tables| tables.get(table));
        (set.copied().unwrap_or_default(), self.on_columns(database, table))
    }

    /// Returns the tables that have table-level or column-level grants.
    pub fn named_tables(&self) -> BTreeSet<(&str, &str)> {
        fn of<T>(map: &BTreeMap<String, BTreeMap<String, T>>) -> impl Iterator<Item = (&str, &str)> {
            map.iter().flat_map(|(database, tables)| {
                let database = database.as_str();
                tables.keys().map(move |table| (database, table.as_str()))
            })
        }
        of(&self.tables).chain(of(&self.columns)).collect()
    }
}

fn names(set: PrivilegeSet) -> Vec<&'static str> {
    set.iter().map(Privilege::as_str).collect()
}

/// Formats a privilege list that includes column grants, such as `` SELECT, INSERT (`a`, `b`) ``.
fn with_columns(set: PrivilegeSet, columns: &ColumnGrants) -> String {
    let mut parts = Vec::new();
    for privilege in Privilege::ALL {
        if set.has(*privilege) {
            parts.push(privilege.as_str().to_string());
        }
        let of = columns.iter().filter(|(_, set)| set.has(*privilege));
        let of: Vec<String> = of.map(|(column, _)| identifier(column)).collect();
        if !of.is_empty() {
            parts.push(format!("{} ({})", privilege.as_str(), of.join(", ")));
        }
    }
    parts.join(", ")
}
