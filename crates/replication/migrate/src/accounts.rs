//! Copies the source's accounts and their grants, with the password hashes.
//!
//! The log's account statements are not applied, so the copy is repeated before a cut-over. A user name that
//! exists here independently of the job is never touched, because a copy for another host could shadow it.

use ilmenite_auth::NATIVE;
use ilmenite_auth::quote::authorization;
use ilmenite_error::Result;
use mysql_async::Conn;

use crate::context::LocalSession;
use crate::job::{ObjectName, is_about_object};
use crate::object::{ACCOUNT, MigrationObject, ObjectState};
use crate::run::Run;
use crate::source_server::{cell, execute, query, value};
use crate::sql_text::{hash, split_unquoted};

/// The user with which the old server reads this server's log after a cut-over.
pub(crate) const REVERSE_USER: &str = "ilmenite_migration";
/// The users that belong to a server or its hosting, and not to an application.
const INTERNAL_USERS: [&str; 9] = [
    "",
    "mysql.sys",
    "mysql.session",
    "mysql.infoschema",
    "mariadb.sys",
    "debian-sys-maint",
    "rdsadmin",
    "rdsrepladmin",
    REVERSE_USER,
];

/// An account that has been created, and the privileges that it has on the source.
struct SourceAccount {
    object: MigrationObject,
    /// The statements that need other accounts to exist: grants and default roles.
    grants: Vec<String>,
}

pub(crate) async fn copy(run: &Run) -> Result<()> {
    let context = &run.context;
    if !context.request.accounts {
        return Ok(());
    }
    run.report("copying the accounts").await?;
    let (mut source, mut session) = (context.source.connect().await?, context.session().await?);
    if context.source.is_mysql_since((8, 0, 17)) {
        execute(&mut source, "SET print_identified_with_as_hex = ON").await?;
    }
    let mut known = run.objects().await?;
    known.retain(|object| object.kind == ACCOUNT);
    let is_copy = |user: &str, host: &str| {
        let name = authorization(user, host);
        known
            .iter()
            .any(|object| object.is_owned && object.name.name.eq_ignore_ascii_case(&name))
    };
    let local = context.services.accounts();
    let local = local
        .iter()
        .filter(|account| !is_copy(&account.user, &account.host));
    let local_users: Vec<String> = local.map(|account| account.user.clone()).collect();
    let mut accounts = Vec::new();
    for row in query(&mut source, "SELECT User, Host FROM mysql.user").await? {
        let (user, host) = (cell(&row, 0), cell(&row, 1));
        if INTERNAL_USERS.contains(&user.as_str()) {
            continue;
        }
        let name = ObjectName::new("", authorization(&user, &host));
        let mut object = match known.iter().position(|object| object.name == name) {
            Some(at) => known.swap_remove(at),
            None => MigrationObject::new(name, ACCOUNT),
        };
        if local_users.contains(&user) && !object.is_owned {
            object.set(
                ObjectState::Skipped,
                "account skipped, because this server has a user of that name",
            );
        } else {
            match create(run, &mut source, &mut *session, object.clone()).await {
                Ok(account) => {
                    accounts.push(account);
                    continue;
                }
                Err(error) if is_about_object(&error) => {
                    // An administrator may now create the account by hand, and it is then not the job's.
                    object.is_owned &= context.services.accounts().find(&user, &host).is_some();
                    object.definition = 0;
                    object.fail(&error.message);
                }
                Err(error) => return Err(error),
            }
        }
        run.save(&object).await?;
    }
    for dropped in known
        .iter()
        .filter(|object| object.is_owned)
        .map(drop_statement)
        .collect::<Vec<_>>()
    {
        session.query(&dropped).await?;
    }
    run.write(|_| {}, &[], &known).await?;
    for account in &mut accounts {
        grant(&mut *session, account).await?;
        run.save(&account.object).await?;
    }
    Ok(())
}

fn drop_statement(account: &MigrationObject) -> String {
    format!("DROP USER IF EXISTS {}", account.name.name)
}

/// Creates the account without privileges, unless it has been copied before and has not changed since.
async fn create(
    run: &Run,
    source: &mut Conn,
    session: &mut dyn LocalSession,
    mut object: MigrationObject,
) -> Result<SourceAccount> {
    let name = object.name.name.clone();
    let shown = value(source, &format!("SHOW CREATE USER {name}")).await?;
    let (create, default_roles) = without_default_roles(&with_plugin(&shown));
    let rows = query(source, &format!("SHOW GRANTS FOR {name}")).await?;
    let mut grants: Vec<String> = rows.iter().map(|row| without_password(&cell(row, 0))).collect();
    grants.extend(default_roles.map(|roles| format!("ALTER USER {name} DEFAULT ROLE {roles}")));
    let definition = hash(&format!("{create}{}", grants.concat()));
    if object.definition != definition {
        (object.is_owned, object.definition) = (true, 0);
        run.save(&object).await?;
        session.query(&drop_statement(&object)).await?;
        session.query(&create).await.map_err(|mut error| {
            // A syntax error would quote the hash.
            if error.code == ilmenite_error::code::syntax {
                error.message = "the account's definition has unsupported syntax".into();
            }
            error
        })?;
        object.definition = definition;
    }
    Ok(SourceAccount { object, grants })
}

/// Names the plugin in MariaDB's form of a `mysql_native_password` hash.
fn with_plugin(create: &str) -> String {
    let mut words = split_unquoted(create, ' ');
    if let Some(at) = words
        .windows(3)
        .position(|three| three == ["IDENTIFIED", "BY", "PASSWORD"])
    {
        words.splice(at + 1..at + 3, ["WITH", NATIVE, "AS"]);
    }
    words.join(" ")
}

/// Separates the DEFAULT ROLE clause from MySQL's SHOW CREATE USER, because the roles may not exist yet.
fn without_default_roles(create: &str) -> (String, Option<String>) {
    let mut words = split_unquoted(create, ' ');
    let start = words.windows(2).position(|pair| pair == ["DEFAULT", "ROLE"]);
    let end = words.iter().position(|word| *word == "REQUIRE");
    let roles = start.zip(end).filter(|(start, end)| start < end);
    let roles = roles.map(|(start, end)| words.drain(start..end).skip(2).collect::<Vec<_>>().join(" "));
    (words.join(" "), roles)
}

/// Removes the password hash and the account options that MariaDB appends to a global GRANT.
fn without_password(grant: &str) -> String {
    let words = split_unquoted(grant, ' ');
    let Some(end) = words.iter().position(|word| *word == "IDENTIFIED") else {
        return grant.to_owned();
    };
    let passes_on = words[end..].windows(2).any(|pair| pair == ["GRANT", "OPTION"]);
    words[..end].join(" ") + if passes_on { " WITH GRANT OPTION" } else { "" }
}

/// Splits a GRANT of several privileges into one statement for each.
fn single_grants(grant: &str) -> Vec<String> {
    let words = split_unquoted(grant, ' ');
    let on = words.iter().position(|word| *word == "ON");
    let Some(on) = on.filter(|_| words[0] == "GRANT") else {
        return vec![grant.to_owned()];
    };
    let (privileges, rest) = (words[1..on].join(" "), words[on..].join(" "));
    let single = |privilege: &str| format!("GRANT {} {rest}", privilege.trim());
    split_unquoted(&privileges, ',').into_iter().map(single).collect()
}

/// Grants the privileges that this server supports, and records the others in the account's result.
async fn grant(session: &mut dyn LocalSession, account: &mut SourceAccount) -> Result<()> {
    let mut missing = Vec::new();
    for statement in &account.grants {
        if session.query(statement).await.is_ok() {
            continue;
        }
        for single in single_grants(statement) {
            match session.query(&single).await {
                Ok(_) => {}
                Err(error) if is_about_object(&error) => missing.push(single),
                Err(error) => return Err(error),
            }
        }
    }
    match missing.first() {
        None => account.object.set(ObjectState::Copied, "account created"),
        Some(first) => account.object.fail(&format!(
            "the account was created, but {} of its grants failed, such as {first}",
            missing.len()
        )),
    }
    Ok(())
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
