//! Defines the system variables and holds their global and session values.
//!
//! The SET statement is in `ilmenite_frontend`. Variables that are computed from session state, such as
//! `warning_count`, are read in `ilmenite_session`.
//!
//! - `table` and `tidb`: the name, scope, type and default of each variable.
//! - `kind`: variable metadata, and the validation of assigned values.
//! - `duration`: the notation of `tidb_gc_life_time`.
//! - `values`: lookup by name, a node's [`Globals`] and a session's [`SessionVars`].
//! - `webhook_target`: validation of `ilmenite_ddl_webhook_url`.

mod duration;
mod kind;
mod table;
mod tidb;
mod values;
mod webhook_target;

pub use duration::parse_duration;
pub use kind::{
    SetValue, VarDef, VariableEffect, VariableKind, VariableScopes, check_client_charset, parse_bytes,
};
pub use table::{DATABASE_CHARSET, DATABASE_COLLATION};
pub use values::{
    Globals, Isolation, ProgramSettings, Scope, SessionVars, TypedVars, VARIABLES, find, position, quota,
    switches,
};
pub use webhook_target::WebhookTarget;
