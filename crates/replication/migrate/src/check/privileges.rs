//! Checks that the source account can see every object of a database. A server hides the objects on which an
//! account has no privilege, so an incomplete copy would otherwise look complete.

use ilmenite_error::Result;
use mysql_async::Conn;

use crate::source_server::{cell, query};

/// The privileges without which objects are hidden, each with those objects and with the privileges that
/// reveal them too.
const NEEDED: [(&str, &str, &[&str]); 5] = [
    ("SELECT", "tables", &[]),
    ("SHOW VIEW", "view definitions", &[]),
    ("TRIGGER", "triggers", &[]),
    ("EVENT", "events", &[]),
    (
        "EXECUTE",
        "stored routines",
        &["ALTER ROUTINE", "CREATE ROUTINE", "SHOW_ROUTINE", GLOBAL_SELECT],
    ),
];
/// Stands for SELECT on `*.*`.
const GLOBAL_SELECT: &str = "global SELECT";

/// Returns the output of SHOW GRANTS for the connection's account and its active roles.
pub(crate) async fn own_grants(source: &mut Conn) -> Result<Vec<String>> {
    let rows = query(source, "SHOW GRANTS").await?;
    Ok(rows.iter().map(|row| cell(row, 0)).collect())
}

/// Returns whether `grants`, the output of SHOW GRANTS, includes one of the `wanted` privileges on `*.*`.
pub(crate) fn has_global_privilege(grants: &[String], wanted: &[&str]) -> bool {
    let lists = grants
        .iter()
        .filter_map(|grant| grant.strip_prefix("GRANT ")?.split_once(" ON *.* "));
    let mut held = lists.flat_map(|(list, _)| list.split(',').map(str::trim));
    held.any(|privilege| privilege == "ALL PRIVILEGES" || wanted.contains(&privilege))
}

/// Fails unless `grants`, the output of SHOW GRANTS, gives access to all objects of `database`.
pub(super) fn check(grants: &[String], database: &str) -> Result<(), String> {
    let (granted, revoked) = (
        listed(grants, "GRANT ", database),
        listed(grants, "REVOKE ", database),
    );
    let has = |privilege: &&str| {
        let includes = |list: &[&str]| list.contains(privilege) || list.contains(&"ALL PRIVILEGES");
        includes(&granted) && !includes(&revoked)
    };
    let missing = NEEDED
        .iter()
        .filter(|(privilege, _, others)| !has(privilege) && !others.iter().any(has));
    let (privileges, objects): (Vec<&str>, Vec<&str>) = missing.map(|needed| (needed.0, needed.1)).unzip();
    match privileges.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "the source account lacks privileges on the whole database {database}, so it may not see all \
             {}. Nothing was copied. Run GRANT {} ON `{database}`.* for the account, or use \
             --skip-privilege-check to copy what it can see",
            objects.join(", "),
            privileges.join(", ")
        )),
    }
}

/// Returns the privileges that the statements which start with `verb` name for the whole of `database`.
fn listed<'a>(grants: &'a [String], verb: &str, database: &str) -> Vec<&'a str> {
    let mut listed = Vec::new();
    for (privileges, object) in grants
        .iter()
        .filter_map(|grant| grant.strip_prefix(verb)?.split_once(" ON "))
    {
        let privileges = privileges.split(',').map(str::trim);
        if object.starts_with("*.* ") {
            listed.extend(
                privileges
                    .clone()
                    .filter(|privilege| *privilege == "SELECT")
                    .map(|_| GLOBAL_SELECT),
            );
            listed.extend(privileges);
        } else if database_pattern(object).is_some_and(|pattern| is_like(&pattern, database)) {
            listed.extend(privileges);
        }
    }
    listed
}

/// Returns the pattern of database names if `object` has the form `` `pattern`.* ``.
fn database_pattern(object: &str) -> Option<String> {
    let quote = object.chars().next().filter(|quote| ['`', '"'].contains(quote))?;
    let (pattern, _) = object[1..].split_once(&format!("{quote}.* "))?;
    Some(pattern.replace(&format!("{quote}{quote}"), &quote.to_string()))
}

/// Matches `name` against a pattern with the wildcards of LIKE.
fn is_like(pattern: &str, name: &str) -> bool {
    let (mut pattern, mut letters) = (pattern.chars(), name.chars());
    match pattern.next() {
        None => name.is_empty(),
        Some('%') => {
            let mut starts = name.char_indices().map(|(at, _)| at).chain([name.len()]);
            starts.any(|at| is_like(pattern.as_str(), &name[at..]))
        }
        Some('_') => letters.next().is_some() && is_like(pattern.as_str(), letters.as_str()),
        Some(letter) => {
            let letter = if letter == '\\' {
                pattern.next()
            } else {
                Some(letter)
            };
            letters.next() == letter && is_like(pattern.as_str(), letters.as_str())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_privileges_on_the_whole_database_suffice() {
        let all = "SELECT, SHOW VIEW, EVENT, TRIGGER";
        for (grants, missing) in [
            (
                "GRANT ALL PRIVILEGES ON *.* TO `root`@`%` WITH GRANT OPTION".to_owned(),
                None,
            ),
            (format!("GRANT {all} ON *.* TO `u`@`%`"), None),
            (format!("GRANT {all}, EXECUTE ON `my\\_%`.* TO `u`@`%`"), None),
            (
                format!("GRANT {all} ON `my_db`.* TO u;GRANT BACKUP_ADMIN,SHOW_ROUTINE ON *.* TO u"),
                None,
            ),
            (
                format!("GRANT {all} ON `my_db`.* TO `u`@`%`"),
                Some("GRANT EXECUTE ON"),
            ),
            (
                format!("GRANT {all} ON *.* TO u;REVOKE SELECT ON `my_db`.* FROM u"),
                Some("GRANT SELECT ON"),
            ),
            (
                "GRANT SELECT ON `my_db`.* TO u".into(),
                Some("GRANT SHOW VIEW, TRIGGER, EVENT, EXECUTE ON"),
            ),
            (
                "GRANT ALL PRIVILEGES ON `my_db`.`t` TO u".into(),
                Some("GRANT SELECT, SHOW VIEW,"),
            ),
            (
                "GRANT ALL PRIVILEGES ON `my_db2`.* TO u".into(),
                Some("GRANT SELECT, SHOW VIEW,"),
            ),
        ] {
            let checked = check(&grants.split(';').map(String::from).collect::<Vec<_>>(), "my_db");
            match missing {
                None => assert_eq!(checked, Ok(()), "{grants}"),
                Some(missing) => assert!(checked.is_err_and(|error| error.contains(missing)), "{grants}"),
            }
        }
    }
}
