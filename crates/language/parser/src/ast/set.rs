//! Syntax trees for SET statements.

use super::account::RoleChoice;
use super::name::AccountName;
use crate::sql;

#[derive(Debug, Clone, PartialEq)]
pub enum SetItem {
    Variable {
        scope: SetScope,
        name: String,
        value: SetExpr,
    },
    /// An assignment to a user variable. The name is in lowercase, without the `@`.
    UserVariable {
        name: String,
        value: sql::Expr,
    },
    /// SET NAMES. A `charset` of `None` means DEFAULT.
    Names {
        charset: Option<String>,
        collate: Option<String>,
    },
    /// SET CHARACTER SET. `None` means DEFAULT.
    CharacterSet(Option<String>),
    Transaction {
        scope: SetScope,
        isolation: Option<String>,
        read_only: Option<bool>,
    },
    Password {
        account: Option<AccountName>,
        password: String,
        /// The password from the REPLACE clause, which must be the current one.
        current_password: Option<String>,
    },
    Role(RoleChoice),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetScope {
    /// No scope was specified. This means the session, or for SET TRANSACTION only the next transaction.
    Unsaid,
    /// The scope of `@@transaction_isolation` and `@@transaction_read_only` without a qualifier.
    NextTransaction,
    Session,
    Global,
}

#[derive(Debug, Clone, PartialEq)]
pub enum SetExpr {
    Default,
    /// An unquoted word, as in `SET x = utf8mb4`.
    Word(String),
    Expr(sql::Expr),
}
