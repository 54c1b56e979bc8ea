//! The stored form of a session's account, variables and current database.

use ilmenite_auth::{AccountKey, UserPrivileges};
use ilmenite_error::{Error, Result};
use ilmenite_expr::UserVariable;
use ilmenite_types::{Collation, Datum, Decimal};
use ilmenite_vars::SessionVars;
use serde::{Deserialize, Serialize};

use crate::context::SessionContext;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SavedSession {
    user: String,
    host: String,
    account: AccountKey,
    /// The account's id, which a new account of the same name does not have. An internal session has none.
    account_id: Option<u64>,
    roles: Vec<AccountKey>,
    database: Option<String>,
    variables: Vec<(String, String)>,
    /// The name, collation and value of each user variable.
    user_variables: Vec<(String, String, SavedValue)>,
    last_insert_id: u64,
    row_count: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum SavedValue {
    Null,
    Int(i64),
    Uint(u64),
    DoubleBits(u64),
    Decimal(String),
    Hex(String),
}

impl SavedValue {
    fn new(name: &str, value: &Datum) -> Result<SavedValue> {
        Ok(match value {
            Datum::Null => SavedValue::Null,
            Datum::Int(number) => SavedValue::Int(*number),
            Datum::UInt(number) => SavedValue::Uint(*number),
            Datum::Double(number) => SavedValue::DoubleBits(number.to_bits()),
            Datum::Decimal(number) => SavedValue::Decimal(number.to_string()),
            Datum::Bytes(bytes) => SavedValue::Hex(hex::encode(bytes)),
            _ => return Err(Error::not_supported_yet(format!("the value of @{name} in a job"))),
        })
    }

    fn datum(&self) -> Option<Datum> {
        Some(match self {
            SavedValue::Null => Datum::Null,
            SavedValue::Int(number) => Datum::Int(*number),
            SavedValue::Uint(number) => Datum::UInt(*number),
            SavedValue::DoubleBits(bits) => Datum::Double(f64::from_bits(*bits)),
            SavedValue::Decimal(text) => Datum::Decimal(Decimal::parse(text).ok()?),
            SavedValue::Hex(text) => Datum::Bytes(hex::decode(text).ok()?.into()),
        })
    }
}

impl SavedSession {
    pub fn new(ctx: &SessionContext) -> Result<SavedSession> {
        let (own, mut user_variables) = (&ctx.privileges, Vec::with_capacity(ctx.user_vars.len()));
        for (name, variable) in &ctx.user_vars {
            let value = SavedValue::new(name, &variable.value)?;
            user_variables.push((name.clone(), variable.collation.name().to_owned(), value));
        }
        user_variables.sort_by(|a, b| a.0.cmp(&b.0));
        let accounts = ctx.engine.accounts();
        Ok(SavedSession {
            user: ctx.user.clone(),
            host: ctx.host.clone(),
            account: (own.user.clone(), own.account_host.clone()),
            account_id: accounts
                .find(&own.user, &own.account_host)
                .map(|account| account.id),
            roles: own.roles.clone(),
            database: ctx.database.clone(),
            variables: ctx.vars.assigned(&ctx.engine.globals),
            user_variables,
            last_insert_id: ctx.last_insert_id,
            row_count: ctx.row_count,
        })
    }

    /// Gives `ctx` the saved state, apart from the privileges.
    pub fn restore(&self, ctx: &mut SessionContext) -> Result<()> {
        (ctx.user, ctx.host) = (self.user.clone(), self.host.clone());
        (ctx.database, ctx.last_insert_id) = (self.database.clone(), self.last_insert_id);
        ctx.row_count = self.row_count;
        ctx.vars = SessionVars::from_assigned(&ctx.engine.globals, &self.variables);
        ctx.user_vars.clear();
        for (name, collation, value) in &self.user_variables {
            let damaged = || Error::bug(format!("cannot restore the variable @{name} of a job"));
            let (value, collation) = value
                .datum()
                .zip(Collation::by_name(collation))
                .ok_or_else(damaged)?;
            ctx.user_vars
                .insert(name.clone(), UserVariable { value, collation });
        }
        Ok(())
    }

    /// Gives `ctx` the present privileges of the saved account, and returns the account's id.
    pub fn log_in(&self, ctx: &mut SessionContext) -> Result<u64> {
        let accounts = ctx.engine.accounts();
        let account = accounts.find(&self.account.0, &self.account.1);
        let account = account.filter(|account| !account.locked && Some(account.id) == self.account_id);
        let account = account.ok_or_else(|| Error::account_gone(&self.user, &self.host))?;
        let mut roles = accounts.roles_of(account);
        roles.retain(|role| self.roles.contains(role));
        ctx.act_as(UserPrivileges::new(&accounts, account, &self.host, roles));
        Ok(account.id)
    }
}
