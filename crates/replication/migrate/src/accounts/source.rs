//! Reads the source's accounts, and finds those whose copy would not have the same access.

use ilmenite_auth::quote::authorization;
use ilmenite_auth::{AccountKey, Credential, Requirement, wildcard};
use ilmenite_error::{Result, code};
use ilmenite_parser::{Account, GrantLevel, LexMode, Statement, parse_single};
use mysql_async::{Conn, Row};

use super::REVERSE_USER;
use super::statements::{
    replace_words, with_plugin, without_default_roles, without_lifted_limits, without_password,
};
use crate::context::JobContext;
use crate::job::{ObjectName, is_about_object, refused};
use crate::settings::Variables;
use crate::source_server::{Flavor, cell, execute, query, value};
use crate::sql_text::{hash, literal, name, split_unquoted};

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

/// An account or role of the source, as statements for this server.
#[derive(Default)]
pub(super) struct SourceAccount {
    pub key: AccountKey,
    pub create: String,
    /// The statements that need other accounts to exist: grants and default roles.
    pub grants: Vec<String>,
    pub roles: Vec<AccountKey>,
    /// The time of the last password change in seconds since the epoch, if the password expires.
    pub password_changed: Option<u64>,
    /// The reason why the account must not be copied.
    pub problem: Option<String>,
}

impl SourceAccount {
    pub(super) fn name(&self) -> ObjectName {
        ObjectName::new("", authorization(&self.key.0, &self.key.1))
    }

    /// Returns a hash that changes whenever the account must be created again.
    pub(super) fn definition(&self) -> u64 {
        let changed = self
            .password_changed
            .map_or(String::new(), |time| time.to_string());
        hash(&format!("{}{}{changed}", self.create, self.grants.concat()))
    }
}

fn is_mariadb_role(context: &JobContext, host: &str) -> bool {
    context.source.flavor == Flavor::MariaDb && host.is_empty()
}

/// Returns the output of SHOW GRANTS for an account or role of the source.
pub(crate) async fn shown_grants(
    context: &JobContext,
    source: &mut Conn,
    (user, host): &AccountKey,
) -> Result<Vec<String>> {
    let grantee = match is_mariadb_role(context, host) {
        true => name(user),
        false => authorization(user, host),
    };
    let rows = query(source, &format!("SHOW GRANTS FOR {grantee}")).await?;
    Ok(rows.iter().map(|row| cell(row, 0)).collect())
}

pub(super) async fn read_all(context: &JobContext, source: &mut Conn) -> Result<Vec<SourceAccount>> {
    if context.source.is_mysql_since((8, 0, 17)) {
        execute(source, "SET print_identified_with_as_hex = ON").await?;
    }
    let reader = AccountReader {
        context,
        variables: Variables::read(source).await?,
    };
    let rows = query(source, "SELECT * FROM mysql.user").await?;
    let mut accounts: Vec<SourceAccount> = Vec::new();
    for row in &rows {
        let (user, host) = (cell(row, "User"), cell(row, "Host"));
        let is_maintenance =
            context.source.flavor == Flavor::MariaDb && user == "mysql" && host == "localhost";
        if INTERNAL_USERS.contains(&user.as_str()) || is_maintenance {
            continue;
        }
        let is_role = is_mariadb_role(context, &host);
        let mut account = SourceAccount {
            key: (user, host),
            ..SourceAccount::default()
        };
        match reader.read(source, row, &mut account).await {
            Err(error) if is_about_object(&error) => account.problem = Some(error.message),
            result => result?,
        }
        if is_role {
            if account.key.0 == "PUBLIC" && account.problem.is_none() {
                continue;
            }
            account.key.1 = "%".to_owned();
        }
        match accounts.iter_mut().find(|other| other.key == account.key) {
            Some(other) => other.problem = Some("a role and a user have this name".to_owned()),
            None => accounts.push(account),
        }
    }
    if reader.variables.get("skip_name_resolve") == "OFF" {
        let named = accounts.iter().map(|account| account.key.clone());
        for (user, host) in named.filter(|(_, host)| is_host_name(host)).collect::<Vec<_>>() {
            // Clients from that host would log in to another account of the same user.
            for account in accounts.iter_mut().filter(|account| account.key.0 == user) {
                account.problem = Some(format!(
                    "Ilmenite does not resolve the host name in {user}@{host}"
                ));
            }
        }
    }
    Ok(accounts)
}

fn is_host_name(host: &str) -> bool {
    host != "localhost" && !host.contains(':') && host.contains(char::is_alphabetic)
}

fn parse(statement: &str) -> Result<Option<Account>> {
    Ok(
        match parse_single(statement.as_bytes(), LexMode::default())?.statement {
            Statement::Account(account) => Some(account),
            _ => None,
        },
    )
}

struct AccountReader<'a> {
    context: &'a JobContext,
    variables: Variables,
}

impl AccountReader<'_> {
    /// Fills in `account` for its `row` of `mysql.user`. Fails if it cannot be copied faithfully.
    async fn read(&self, source: &mut Conn, row: &Row, account: &mut SourceAccount) -> Result<()> {
        let mut grants = shown_grants(self.context, source, &account.key).await?;
        let mut default_roles = None;
        if is_mariadb_role(self.context, &account.key.1) {
            if account.key.0 == "PUBLIC" {
                return self.check_public(&grants);
            }
            let role = name(&account.key.0);
            account.create = format!("CREATE ROLE {role}");
            // The output includes the grants of the roles that this role has.
            grants.retain(|grant| {
                split_unquoted(grant, ' ')
                    .windows(2)
                    .any(|pair| pair == ["TO", &role])
            });
        } else if cell(row, "User_attributes").contains("\"additional_password\"") {
            return Err(refused(
                "Ilmenite does not support a second password (RETAIN CURRENT PASSWORD)",
            ));
        } else {
            let shown = query(source, &format!("SHOW CREATE USER {}", account.name())).await?;
            let mut shown = shown.iter().map(|row| cell(row, 0));
            let create = without_lifted_limits(&with_plugin(&shown.next().unwrap_or_default()));
            (account.create, default_roles) = without_default_roles(&create);
            // MariaDB shows the lifetime of an expired password in a second statement.
            account.grants.extend(shown);
            self.check_login(account)?;
            self.read_password_age(source, account).await?;
        }
        for grant in grants {
            self.add_grant(account, without_password(&grant))?;
        }
        let name = account.name();
        account
            .grants
            .extend(default_roles.map(|roles| format!("ALTER USER {name} DEFAULT ROLE {roles}")));
        Ok(())
    }

    /// Fails unless this server enforces all conditions of the account's login. The conditions that the source
    /// has for all accounts become part of the account, because this server may have other defaults.
    fn check_login(&self, account: &mut SourceAccount) -> Result<()> {
        let (users, options) = match parse(&account.create) {
            Ok(Some(Account::Create { users, options, .. })) => (users, options),
            Err(error) if error.code != code::syntax => return Err(error),
            // A syntax error would quote the hash.
            _ => {
                return Err(refused(
                    "Ilmenite does not support the account's form of authentication",
                ));
            }
        };
        for plugin in users.iter().filter_map(|(_, auth)| auth.plugin.as_ref()) {
            Credential::new(plugin, "")?;
        }
        let required = options
            .required
            .as_ref()
            .map(Requirement::from)
            .unwrap_or_default();
        if required.needs_certificate() && self.context.services.globals.get("ssl_ca").is_empty() {
            return Err(refused(
                "it requires a client certificate, but this server runs without --tls-ca",
            ));
        }
        if required == Requirement::None && self.variables.get("require_secure_transport") == "ON" {
            account.create += " REQUIRE SSL";
        }
        let days = self
            .variables
            .get("default_password_lifetime")
            .parse::<u16>()
            .unwrap_or(0);
        if days > 0
            && matches!(
                options.password.lifetime,
                None | Some(ilmenite_parser::PasswordLifetime::Default)
            )
        {
            account.create += &format!(" PASSWORD EXPIRE INTERVAL {days} DAY");
        }
        Ok(())
    }

    async fn read_password_age(&self, source: &mut Conn, account: &mut SourceAccount) -> Result<()> {
        if account.create.contains(" PASSWORD EXPIRE INTERVAL ") {
            let column = match self.context.source.flavor {
                Flavor::MariaDb => "JSON_VALUE(Priv, '$.password_last_changed') FROM mysql.global_priv",
                _ => "FLOOR(UNIX_TIMESTAMP(password_last_changed)) FROM mysql.user",
            };
            let (user, host) = (literal(&account.key.0), literal(&account.key.1));
            let sql = format!("SELECT {column} WHERE User = {user} AND Host = {host}");
            account.password_changed = value(source, &sql).await?.parse().ok();
        }
        Ok(())
    }

    /// Fails if MariaDB's role PUBLIC, which every account has, has privileges on a migrated database.
    fn check_public(&self, grants: &[String]) -> Result<()> {
        let databases = &self.context.request.databases;
        let is_irrelevant = |grant: &String| match parse(grant) {
            Ok(Some(Account::Grant { level, .. })) => database_of(&level)
                .is_some_and(|pattern| !databases.iter().any(|name| wildcard::matches(pattern, name))),
            _ => false,
        };
        match grants.iter().all(is_irrelevant) {
            true => Ok(()),
            false => Err(refused("Ilmenite does not support grants to PUBLIC")),
        }
    }

    /// Adds a line of SHOW GRANTS in a form that gives no more access here than it does on the source.
    fn add_grant(&self, account: &mut SourceAccount, mut grant: String) -> Result<()> {
        if grant.starts_with("REVOKE ") {
            return Err(refused(format!(
                "Ilmenite does not support the partial revoke {grant}"
            )));
        } else if grant.starts_with("SET DEFAULT ROLE ") {
            grant = replace_words(&grant, "FOR", "TO");
        }
        match parse(&grant) {
            Ok(Some(Account::GrantRoles { roles, .. })) => account
                .roles
                .extend(roles.into_iter().map(|role| (role.user, role.host))),
            Ok(Some(Account::Grant { level, .. })) if self.differs_in_case(&level) => return Ok(()),
            Ok(Some(Account::Grant {
                level: GrantLevel::Database(Some(database)),
                ..
            })) if self.variables.get("partial_revokes") == "ON" => {
                // With this setting, the source does not treat `_` and `%` as wildcards.
                let escaped = database
                    .replace('\\', "\\\\")
                    .replace('_', "\\_")
                    .replace('%', "\\%");
                grant = replace_words(&grant, &(name(&database) + ".*"), &(name(&escaped) + ".*"));
            }
            _ => {}
        }
        account.grants.push(grant);
        Ok(())
    }

    /// Returns whether a grant would cover a migrated database only because this server ignores the case of names.
    fn differs_in_case(&self, level: &GrantLevel) -> bool {
        let Some(pattern) =
            database_of(level).filter(|_| self.variables.get("lower_case_table_names") == "0")
        else {
            return false;
        };
        self.context.request.databases.iter().any(|database| {
            wildcard::matches(&pattern.to_lowercase(), &database.to_lowercase())
                && !wildcard::matches(pattern, database)
        })
    }
}

fn database_of(level: &GrantLevel) -> Option<&str> {
    match level {
        GrantLevel::Global => None,
        GrantLevel::Database(database) => database.as_deref(),
        GrantLevel::Table(object) | GrantLevel::Routine(_, object) => object.database.as_deref(),
    }
}
