//! Syntax trees for account, role and privilege statements.

use super::name::{AccountName, TableName};
use super::program::ProgramKind;

/// How an account authenticates.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuthSpec {
    /// The authentication plugin from IDENTIFIED WITH.
    pub plugin: Option<String>,
    /// The plaintext password from IDENTIFIED BY.
    pub password: Option<String>,
    /// The password hash from IDENTIFIED … AS.
    pub hash: Option<String>,
    /// The password from the REPLACE clause of ALTER USER, which must be the current one.
    pub current_password: Option<String>,
}

/// The options that follow the user list. The parser rejects restrictions that the server would not enforce.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UserOptions {
    /// `true` for ACCOUNT LOCK and `false` for ACCOUNT UNLOCK.
    pub locked: Option<bool>,
    /// The REQUIRE clause.
    pub required: Option<TlsRequirement>,
    pub password: PasswordOptions,
    pub attribute: Option<UserAttribute>,
}

/// The TLS requirements for connections to an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TlsRequirement {
    None,
    Ssl,
    X509,
    /// Specific certificate or cipher requirements. At least one field is set.
    Specified {
        subject: Option<String>,
        issuer: Option<String>,
        cipher: Option<String>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PasswordOptions {
    /// Whether PASSWORD EXPIRE was specified, which forces a password change before any other statement.
    pub expired: bool,
    /// The clause `PASSWORD EXPIRE {DEFAULT | NEVER | INTERVAL n DAY}`.
    pub lifetime: Option<PasswordLifetime>,
    pub failed_login_attempts: Option<u16>,
    /// The PASSWORD_LOCK_TIME option.
    pub lock_time: Option<LockTime>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PasswordLifetime {
    /// Use the `default_password_lifetime` variable.
    Default,
    Never,
    Days(u16),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockTime {
    Days(u16),
    Unbounded,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UserAttribute {
    Comment(String),
    /// The text of a JSON object.
    Json(String),
}

/// One entry in the privilege list of GRANT or REVOKE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrivilegeName {
    /// The privilege's name in uppercase. `ALL` means all privileges.
    pub name: String,
    /// The columns that the privilege is limited to, as in `SELECT (a, b)`.
    pub columns: Vec<String>,
}

/// A selection among the roles granted to an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoleChoice {
    /// The default roles, which are active after login.
    Default,
    None,
    All,
    AllExcept(Vec<AccountName>),
    These(Vec<AccountName>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GrantLevel {
    Global,
    /// All tables of a database. `None` means the current database.
    Database(Option<String>),
    Table(TableName),
    /// One procedure or function.
    Routine(ProgramKind, TableName),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Account {
    Create {
        users: Vec<(AccountName, AuthSpec)>,
        if_not_exists: bool,
        /// The DEFAULT ROLE clause.
        default_roles: Option<RoleChoice>,
        options: UserOptions,
    },
    Alter {
        users: Vec<(AccountName, AuthSpec)>,
        if_exists: bool,
        options: UserOptions,
    },
    Drop {
        users: Vec<AccountName>,
        if_exists: bool,
    },
    Rename(Vec<(AccountName, AccountName)>),
    Grant {
        privileges: Vec<PrivilegeName>,
        level: GrantLevel,
        users: Vec<AccountName>,
        with_grant_option: bool,
    },
    Revoke {
        privileges: Vec<PrivilegeName>,
        level: GrantLevel,
        users: Vec<AccountName>,
        /// Whether a missing grant is a warning instead of an error.
        if_exists: bool,
    },
    RevokeAll {
        users: Vec<AccountName>,
    },
    CreateRoles {
        roles: Vec<AccountName>,
        if_not_exists: bool,
    },
    DropRoles {
        roles: Vec<AccountName>,
        if_exists: bool,
    },
    GrantRoles {
        roles: Vec<AccountName>,
        users: Vec<AccountName>,
        with_admin_option: bool,
    },
    RevokeRoles {
        roles: Vec<AccountName>,
        users: Vec<AccountName>,
        if_exists: bool,
    },
    /// SET DEFAULT ROLE or ALTER USER … DEFAULT ROLE.
    SetDefaultRoles {
        roles: RoleChoice,
        users: Vec<AccountName>,
        if_exists: bool,
    },
}
