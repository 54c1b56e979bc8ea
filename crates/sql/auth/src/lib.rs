//! Authenticates users and decides which privileges they have.
//!
//! The crate does not depend on sessions. The statements that change accounts, such as CREATE USER and GRANT,
//! are in `ilmenite_frontend`.
//!
//! - `account`: stored accounts, their credentials and password policy, and the state of one login.
//! - `privilege`: the privileges granted to an account, and the checks against them.
//! - `login_throttle` slows down password guessing, and `decoy_account` hides which accounts exist.
//! - `tls` describes a client's TLS connection, and `tls_requirement` checks it against a REQUIRE clause.
//! - `wildcard`: the patterns in account hosts and database grants.
//! - [`quote`]: quoting of account names, identifiers and strings in generated SQL.

mod account;
mod decoy_account;
mod login_throttle;
mod privilege;
pub mod quote;
mod tls;
mod tls_requirement;
pub mod wildcard;

pub use account::password::FailedLogins;
pub use account::snapshot::{Accounts, mandatory_roles};
pub use account::{
    Account, AccountChange, AccountKey, CACHING_SHA2, Credential, FastAuthCache, Login, NATIVE,
    USER_CHARS_MAX, choose, is_local_host, same,
};
pub use decoy_account::decoy;
pub use login_throttle::LoginThrottle;
pub use privilege::grants::{ColumnGrants, Grants};
pub use privilege::role_choice::roles_named;
pub use privilege::set::PrivilegeSet;
pub use privilege::{DIGEST_TABLE, UserPrivileges};
pub use tls::{ClientCertificate, TlsClient};
pub use tls_requirement::Requirement;
