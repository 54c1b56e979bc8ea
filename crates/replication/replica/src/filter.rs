//! Decides which of the source's databases and tables the replica follows.

use ilmenite_ddl::FollowedTables;
use serde::{Deserialize, Serialize};

/// The source's system databases. Ilmenite stores accounts and other metadata differently.
const SYSTEM_DATABASES: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];

/// The rules of CHANGE REPLICATION FILTER. Without rules, every table outside the system databases is
/// followed. Names are compared without regard to case, as everywhere in Ilmenite.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    pub do_databases: Vec<String>,
    pub ignore_databases: Vec<String>,
    pub do_tables: Vec<(String, String)>,
    pub ignore_tables: Vec<(String, String)>,
    /// LIKE patterns for `database.table`.
    pub wild_do_tables: Vec<String>,
    pub wild_ignore_tables: Vec<String>,
    /// The members of `do_databases` that match only their own spelling. The applier derives them.
    #[serde(skip)]
    pub exact_databases: Vec<String>,
}

impl Filter {
    /// Returns whether the table is followed. The rules take effect in MySQL's order.
    pub fn follows(&self, database: &str, table: &str) -> bool {
        let is_listed = |tables: &[(String, String)]| {
            let mut tables = tables.iter();
            tables.any(|(of, name)| same_name(of, database) && same_name(name, table))
        };
        if !self.passes_database_rules(database) {
            return false;
        }
        if is_listed(&self.do_tables) {
            return true;
        }
        if is_listed(&self.ignore_tables) {
            return false;
        }
        self.by_patterns(database, table)
            .unwrap_or(self.do_tables.is_empty() && self.wild_do_tables.is_empty())
    }

    /// Returns whether statements on the database itself, such as DROP DATABASE, are followed.
    pub fn follows_database(&self, database: &str) -> bool {
        self.passes_database_rules(database)
            && (self.by_patterns(database, "")).unwrap_or(self.wild_do_tables.is_empty())
    }

    fn passes_database_rules(&self, database: &str) -> bool {
        let is_listed = |names: &[String]| names.iter().any(|name| same_name(name, database));
        if SYSTEM_DATABASES
            .iter()
            .any(|name| name.eq_ignore_ascii_case(database))
        {
            return false;
        }
        match self.do_databases.is_empty() {
            true => !is_listed(&self.ignore_databases),
            false if is_listed(&self.exact_databases) => {
                self.do_databases.iter().any(|name| name == database)
            }
            false => is_listed(&self.do_databases),
        }
    }

    /// Returns the decision of the first pattern that matches.
    fn by_patterns(&self, database: &str, table: &str) -> Option<bool> {
        if self.wild_do_tables.is_empty() && self.wild_ignore_tables.is_empty() {
            return None;
        }
        let name = format!("{database}.{table}").to_lowercase();
        let matches = |patterns: &[String]| patterns.iter().any(|it| is_like(&name, &it.to_lowercase()));
        match matches(&self.wild_do_tables) {
            true => Some(true),
            false => matches(&self.wild_ignore_tables).then_some(false),
        }
    }
}

impl FollowedTables for Filter {
    fn has_table(&self, database: &str, table: &str) -> bool {
        self.follows(database, table)
    }

    fn has_database(&self, database: &str) -> bool {
        self.follows_database(database)
    }
}

pub(crate) fn same_name(left: &str, right: &str) -> bool {
    let left = left.chars().flat_map(char::to_lowercase);
    left.eq(right.chars().flat_map(char::to_lowercase))
}

/// Matches `name` against a LIKE pattern whose escape character is the backslash.
fn is_like(name: &str, pattern: &str) -> bool {
    let (mut name, mut pattern) = (name.chars(), pattern.chars());
    // The rest of the name and of the pattern after the last `%`, from which a failed match is retried.
    let mut retry = None;
    loop {
        let is_match = match pattern.next() {
            Some('%') => {
                retry = Some((name.clone(), pattern.clone()));
                true
            }
            Some('_') => name.next().is_some(),
            Some('\\') => name.next() == pattern.next().or(Some('\\')),
            Some(wanted) => name.next() == Some(wanted),
            None if name.as_str().is_empty() => return true,
            None => false,
        };
        if !is_match {
            let Some((rest, after)) = &mut retry else {
                return false;
            };
            if rest.next().is_none() {
                return false;
            }
            (name, pattern) = (rest.clone(), after.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_take_effect_in_the_order_of_mysql() {
        let mut filter = Filter::default();
        assert!(filter.follows("shop", "t") && !filter.follows("MySQL", "user"));
        filter.ignore_databases = vec!["Shop".into()];
        assert!(!filter.follows("shop", "t") && !filter.follows_database("shop"));
        filter.do_databases = vec!["shop".into(), "a_b".into()];
        assert!(filter.follows("shop", "t") && !filter.follows("other", "t"));
        filter.wild_ignore_tables = vec!["%.tmp\\_%".into()];
        assert!(!filter.follows("shop", "tmp_1") && filter.follows("shop", "tmp1"));
        filter.do_tables = vec![("shop".into(), "tmp_1".into())];
        assert!(filter.follows("shop", "TMP_1") && !filter.follows("shop", "t"));
        filter.wild_do_tables = vec!["a_b.%".into()];
        filter.ignore_tables = vec![("a_b".into(), "u".into())];
        assert!(filter.follows("a_b", "tmp_1") && !filter.follows("a_b", "u"));
        assert!(filter.follows_database("a_b") && !filter.follows_database("shop"));
    }

    #[test]
    fn patterns_backtrack() {
        assert!(is_like("a.abab", "%.%ab") && is_like("", "%") && is_like("é", "_"));
        assert!(!is_like("a.aba", "%.%ab") && !is_like("a", "") && !is_like("", "_"));
    }
}
