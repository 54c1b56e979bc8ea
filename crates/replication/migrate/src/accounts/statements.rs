//! Takes apart the output of SHOW CREATE USER and SHOW GRANTS.

use ilmenite_auth::NATIVE;

use crate::sql_text::split_unquoted;

/// Names the plugin in MariaDB's form of a `mysql_native_password` hash.
pub(super) fn with_plugin(create: &str) -> String {
    let mut words = split_unquoted(create, ' ');
    if let Some(at) = words
        .windows(3)
        .position(|three| three == ["IDENTIFIED", "BY", "PASSWORD"])
    {
        words.splice(at + 1..at + 3, ["WITH", NATIVE, "AS"]);
    }
    words.join(" ")
}

/// Removes the resource limits if all of them are 0. MySQL goes on showing a limit that has been lifted.
pub(super) fn without_lifted_limits(create: &str) -> String {
    let mut words = split_unquoted(create, ' ');
    if let Some(at) = words
        .windows(2)
        .position(|pair| pair[0] == "WITH" && pair[1].starts_with("MAX_"))
    {
        let limits = words[at + 1..]
            .chunks(2)
            .take_while(|pair| pair[0].starts_with("MAX_"));
        let end = at + 1 + 2 * limits.clone().count();
        if limits.clone().all(|pair| pair.get(1) == Some(&"0")) {
            words.drain(at..end);
        }
    }
    words.join(" ")
}

/// Separates the DEFAULT ROLE clause from MySQL's SHOW CREATE USER, because the roles may not exist yet.
pub(super) fn without_default_roles(create: &str) -> (String, Option<String>) {
    let mut words = split_unquoted(create, ' ');
    let start = words.windows(2).position(|pair| pair == ["DEFAULT", "ROLE"]);
    let end = words.iter().position(|word| *word == "REQUIRE");
    let roles = start.zip(end).filter(|(start, end)| start < end);
    let roles = roles.map(|(start, end)| words.drain(start..end).skip(2).collect::<Vec<_>>().join(" "));
    (words.join(" "), roles)
}

/// Removes the password hash and the account options that MariaDB appends to a global GRANT.
pub(super) fn without_password(grant: &str) -> String {
    let words = split_unquoted(grant, ' ');
    let Some(end) = words
        .iter()
        .position(|word| ["IDENTIFIED", "REQUIRE"].contains(word))
    else {
        return grant.to_owned();
    };
    let passes_on = words[end..].windows(2).any(|pair| pair == ["GRANT", "OPTION"]);
    words[..end].join(" ") + if passes_on { " WITH GRANT OPTION" } else { "" }
}

/// Splits a GRANT of several privileges into one statement for each.
pub(super) fn single_grants(grant: &str) -> Vec<String> {
    let words = split_unquoted(grant, ' ');
    let on = words.iter().position(|word| *word == "ON");
    let Some(on) = on.filter(|_| words[0] == "GRANT") else {
        return vec![grant.to_owned()];
    };
    let (privileges, rest) = (words[1..on].join(" "), words[on..].join(" "));
    let single = |privilege: &str| format!("GRANT {} {rest}", privilege.trim());
    split_unquoted(&privileges, ',').into_iter().map(single).collect()
}

/// Replaces the first occurrence of the words of `from` that is outside of quotes.
pub(super) fn replace_words(statement: &str, from: &str, to: &str) -> String {
    let (mut words, from) = (split_unquoted(statement, ' '), split_unquoted(from, ' '));
    if let Some(at) = words.windows(from.len()).position(|window| window == from) {
        words.splice(at..at + from.len(), [to]);
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clauses_are_separated_outside_of_quotes() {
        let create = "CREATE USER `a DEFAULT ROLE b`@`%` DEFAULT ROLE `r`@`%`,`s`@`%` REQUIRE NONE";
        let expected = "CREATE USER `a DEFAULT ROLE b`@`%` REQUIRE NONE";
        assert_eq!(
            without_default_roles(create),
            (expected.into(), Some("`r`@`%`,`s`@`%`".into()))
        );
        assert_eq!(
            with_plugin("CREATE USER `u`@`%` IDENTIFIED BY PASSWORD '*AB'"),
            "CREATE USER `u`@`%` IDENTIFIED WITH mysql_native_password AS '*AB'"
        );
        assert_eq!(
            without_password("GRANT FILE ON *.* TO `u`@`%` IDENTIFIED BY PASSWORD '*AB' WITH GRANT OPTION"),
            "GRANT FILE ON *.* TO `u`@`%` WITH GRANT OPTION"
        );
        assert_eq!(
            single_grants("GRANT SELECT (`a`, `b`), SHOW VIEW ON `d`.`t` TO u"),
            [
                "GRANT SELECT (`a`, `b`) ON `d`.`t` TO u",
                "GRANT SHOW VIEW ON `d`.`t` TO u"
            ]
        );
    }
}
