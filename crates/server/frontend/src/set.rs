//! Executes SET. All assignments are validated before any of them takes effect.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::redact::redact_uri;
use ilmenite_catalog::{Settings, StoreDefaults};
use ilmenite_error::{Error, Result};
use ilmenite_executor::StatementOutcome;
use ilmenite_expr::UserVariable;
use ilmenite_parser::{SetExpr, SetItem, SetScope};
use ilmenite_plan::Privilege;
use ilmenite_session::statement::{evaluate, evaluate_variable};
use ilmenite_session::txn::Characteristics;
use ilmenite_session::{SEMI_SYNC_ENABLED, SessionContext, slow_log};
use ilmenite_source::semi_sync;
use ilmenite_transfer::{StorageAccess, open_storage};
use ilmenite_types::{Charset, Collation, Datum};
use ilmenite_vars::{
    DATABASE_CHARSET, DATABASE_COLLATION, SetValue, TypedVars, VARIABLES, VarDef, VariableEffect,
    VariableKind, WebhookTarget, check_client_charset, find, position, quota,
};

use crate::lock_tables::set_read_only;
use crate::replication::binary_log::accept_unlogged;

/// A validated assignment, to be applied after the whole statement has been validated.
enum PendingAssignment {
    Session {
        at: usize,
        text: Arc<str>,
    },
    Global {
        at: usize,
        text: String,
    },
    /// `SET GLOBAL x = DEFAULT`, which restores the built-in default.
    GlobalDefault {
        at: usize,
    },
    UserVariable {
        name: String,
        variable: UserVariable,
    },
    LastInsertId(u64),
    NextTransaction {
        isolation: Option<String>,
        read_only: Option<bool>,
    },
}

impl PendingAssignment {
    fn of_variable(global: bool, at: usize, text: String) -> Self {
        match global {
            true => PendingAssignment::Global { at, text },
            false => PendingAssignment::Session {
                at,
                text: text.into(),
            },
        }
    }
}

pub(crate) async fn run_set(
    ctx: &mut SessionContext,
    items: &[SetItem],
    params: &[Datum],
) -> Result<StatementOutcome> {
    let mut changes = Vec::with_capacity(items.len());
    for item in items {
        prepare(ctx, item, params, &mut changes).await?;
    }
    for change in changes {
        apply(ctx, change).await?;
    }
    Ok(StatementOutcome::default())
}

async fn prepare(
    ctx: &mut SessionContext,
    item: &SetItem,
    params: &[Datum],
    changes: &mut Vec<PendingAssignment>,
) -> Result<()> {
    match item {
        SetItem::Variable { scope, name, value } => {
            variable(ctx, *scope, name, value, params, changes).await?;
            if *scope == SetScope::NextTransaction {
                limit_to_next_transaction(ctx, changes)?;
            }
        }
        SetItem::UserVariable { name, value } => changes.push(PendingAssignment::UserVariable {
            name: name.clone(),
            variable: evaluate_variable(ctx, value, params).await?,
        }),
        SetItem::Names { charset, collate } => names(ctx, charset.as_deref(), collate.as_deref(), changes)?,
        SetItem::CharacterSet(name) => {
            let name = name.as_deref().unwrap_or("utf8mb4");
            let found = Charset::by_name(name).ok_or_else(|| Error::unknown_charset(name))?;
            check_client_charset(found)?;
            session(changes, "character_set_client", found.name);
            session(changes, "character_set_results", found.name);
            let database_charset = ctx.variable(DATABASE_CHARSET, ilmenite_vars::Scope::Session)?;
            let database_collation = ctx.variable(DATABASE_COLLATION, ilmenite_vars::Scope::Session)?;
            session(changes, "character_set_connection", &database_charset);
            session(changes, "collation_connection", &database_collation);
        }
        SetItem::Transaction {
            scope,
            isolation,
            read_only,
        } => {
            if *scope == SetScope::Unsaid {
                if ctx.txn.in_transaction() {
                    return Err(Error::cant_change_tx());
                }
                changes.push(PendingAssignment::NextTransaction {
                    isolation: isolation.clone(),
                    read_only: *read_only,
                });
                return Ok(());
            }
            let texts = [
                ("transaction_isolation", isolation.clone()),
                (
                    "transaction_read_only",
                    read_only.map(|on| if on { "ON" } else { "OFF" }.to_string()),
                ),
            ];
            for (name, text) in texts {
                let (Some(text), Some(at)) = (text, position(name)) else {
                    continue;
                };
                changes.push(if *scope == SetScope::Global {
                    ctx.check(Privilege::SystemVariablesAdmin, "", "")?;
                    PendingAssignment::Global { at, text }
                } else {
                    PendingAssignment::Session {
                        at,
                        text: text.into(),
                    }
                });
            }
        }
        SetItem::Password {
            account,
            password,
            current_password,
        } => {
            ctx.check_writable()?;
            ctx.txn.commit().await?;
            crate::accounts::set_password(ctx, account.as_ref(), password, current_password.as_deref())
                .await?;
        }
        SetItem::Role(choice) => crate::accounts::roles::set_role(ctx, choice)?,
    }
    Ok(())
}

/// Makes the last assignment, which sets a transaction characteristic, apply only to the next transaction.
fn limit_to_next_transaction(ctx: &SessionContext, changes: &mut Vec<PendingAssignment>) -> Result<()> {
    if ctx.txn.in_transaction() {
        return Err(Error::cant_change_tx());
    }
    let Some(PendingAssignment::Session { at, text }) = changes.pop() else {
        return Err(Error::bug("a transaction characteristic has no session value"));
    };
    let (isolation, read_only) = match VARIABLES[at].name {
        "transaction_isolation" => (Some(text.to_string()), None),
        _ => (None, Some(&*text == "ON")),
    };
    changes.push(PendingAssignment::NextTransaction { isolation, read_only });
    Ok(())
}

fn session(changes: &mut Vec<PendingAssignment>, name: &str, text: &str) {
    if let Some(at) = position(name) {
        changes.push(PendingAssignment::Session {
            at,
            text: text.into(),
        });
    }
}

fn names(
    ctx: &SessionContext,
    charset: Option<&str>,
    collate: Option<&str>,
    changes: &mut Vec<PendingAssignment>,
) -> Result<()> {
    let name = charset.unwrap_or("utf8mb4");
    let found = Charset::by_name(name).ok_or_else(|| Error::unknown_charset(name))?;
    check_client_charset(found)?;
    let collation = match collate {
        None => ctx.vars.collation_of(found),
        Some(wanted) => {
            let collation = Collation::by_name(wanted).ok_or_else(|| Error::unknown_collation(wanted))?;
            if collation.charset() != found {
                return Err(Error::collation_charset_mismatch(collation, found.name));
            }
            collation
        }
    };
    for variable in [
        "character_set_client",
        "character_set_connection",
        "character_set_results",
    ] {
        session(changes, variable, found.name);
    }
    session(changes, "collation_connection", collation.name());
    Ok(())
}

async fn variable(
    ctx: &mut SessionContext,
    scope: SetScope,
    name: &str,
    value: &SetExpr,
    params: &[Datum],
    changes: &mut Vec<PendingAssignment>,
) -> Result<()> {
    let (at, def) = find(name)?;
    let global = scope == SetScope::Global;
    check_settable(ctx, def, global)?;
    if def.name == SEMI_SYNC_ENABLED {
        semi_sync::reset(&ctx.engine);
    }
    let value = match value {
        SetExpr::Default => SetValue::Default,
        SetExpr::Word(word) if ctx.program_state.frame.find(None, word).is_some() => {
            let variable = ilmenite_parser::sql::Expr::column(word);
            SetValue::from_datum(&evaluate(ctx, &variable, params).await?)
        }
        SetExpr::Word(word) => SetValue::Text(word.clone()),
        SetExpr::Expr(expr) => SetValue::from_datum(&evaluate(ctx, expr, params).await?),
    };
    if value == SetValue::Default {
        // Also reset the variable that is set together with this one, such as a character set's collation.
        // The defaults of such a pair are consistent with each other.
        let paired = companion(&ctx.vars, def.name, def.default).and_then(|(other, _)| position(other));
        for at in paired.into_iter().chain([at]) {
            changes.push(match global {
                true => PendingAssignment::GlobalDefault { at },
                false => PendingAssignment::Session {
                    at,
                    text: ctx.vars.default_of(&ctx.engine.globals, at),
                },
            });
        }
        return Ok(());
    }
    if def.kind == VariableKind::StorageUri {
        probe(ctx, def, &value.text()).await?;
    }
    if def.kind == VariableKind::WebhookUrl && !value.text().is_empty() {
        let refused = |why| Error::variable_refused(def.name, WebhookTarget::shown(&value.text()), why);
        WebhookTarget::parse(&value.text()).map_err(refused)?;
    }
    if def.kind == VariableKind::StopwordTable && value != SetValue::Null {
        Box::pin(ilmenite_translate::read_stopword_table(
            ctx,
            def.name,
            &value.text(),
        ))
        .await?;
    }
    let normalized = def.normalize(&value)?;
    if normalized.clamped {
        ctx.warnings
            .warn(&Error::truncated_wrong_value(def.name, value.text()));
    }
    let text = match def.name {
        "optimizer_switch" => switched(ctx, def, global, &normalized.text)?,
        _ => normalized.text,
    };
    if !text.eq_ignore_ascii_case(def.default) {
        match def.effect {
            VariableEffect::Done | VariableEffect::Holds => {}
            VariableEffect::Fixed => {
                let reason = format!("only '{}' is supported", def.default);
                return Err(Error::variable_refused(def.name, text, reason));
            }
            VariableEffect::None => ctx.warnings.warn(&Error::variable_without_effect(def.name)),
        }
    }
    if def.name == "sql_log_bin" && text == "OFF" && !accept_unlogged(ctx)? {
        return Ok(());
    }
    check_value(ctx, def.name, &text).await?;
    if matches!(def.name, "last_insert_id" | "identity") {
        changes.push(PendingAssignment::LastInsertId(text.parse().unwrap_or(0)));
        return Ok(());
    }
    // Some variables are set in pairs: a character set with its collation, and `max_join_size` with
    // `sql_big_selects`.
    if let Some((other, other_text)) = companion(&ctx.vars, def.name, &text)
        && let Some(at) = position(other)
    {
        changes.push(PendingAssignment::of_variable(global, at, other_text.to_string()));
    }
    changes.push(PendingAssignment::of_variable(global, at, text));
    Ok(())
}

/// Fails if this value of a variable needs a privilege or a feature that is missing.
async fn check_value(ctx: &SessionContext, name: &str, text: &str) -> Result<()> {
    if name == slow_log::FILE_VARIABLE {
        Box::pin(slow_log::check_file(ctx, text)).await?;
    }
    if name == SEMI_SYNC_ENABLED && text == "ON" {
        semi_sync::check_available(&ctx.engine)?;
    }
    // Any session may lower its memory quota. Raising it above the global value requires the privilege to
    // change that global value.
    if name == "tidb_mem_quota_query" && quota(text) > quota(&ctx.engine.globals.get(name)) {
        ctx.check(Privilege::SystemVariablesAdmin, "", "")?;
    }
    if name == "sql_require_primary_key" && text == "OFF" && &*ctx.engine.globals.get(name) == "ON" {
        ctx.check(Privilege::SystemVariablesAdmin, "", "")?;
    }
    Ok(())
}

/// Fails unless the session may set the variable, globally if `global` is true.
fn check_settable(ctx: &SessionContext, def: &VarDef, global: bool) -> Result<()> {
    if def.read_only {
        return Err(Error::wrong_variable_scope(def.name, "read only"));
    }
    if global && !def.has_global() {
        return Err(Error::local_variable(def.name));
    }
    if !global && !def.has_session() {
        return Err(if def.session_readable {
            Error::session_variable_read_only(def.name)
        } else {
            Error::global_variable(def.name)
        });
    }
    if global {
        ctx.check(Privilege::SystemVariablesAdmin, "", "")?;
        if def.kind == VariableKind::Roles {
            ctx.check(Privilege::RoleAdmin, "", "")?;
        }
    }
    Ok(())
}

/// Applies the flags in `changes` to the current `optimizer_switch` and returns its complete new value.
fn switched(ctx: &mut SessionContext, def: &VarDef, global: bool, changes: &str) -> Result<String> {
    let before = if global {
        ilmenite_vars::switches(&ctx.engine.globals.get(def.name))
    } else {
        ctx.vars.switches
    };
    let (after, unknown) = before
        .changed(changes)
        .ok_or_else(|| Error::wrong_value_for_variable(def.name, changes))?;
    for name in unknown {
        ctx.warnings
            .warn(&Error::variable_without_effect(format!("{} {name}", def.name)));
    }
    Ok(after.to_string())
}

/// The variables that a SET_VAR hint may set. None of them has an effect that outlasts the statement.
const OF_HINTS: &[&str] = &[
    "cte_max_recursion_depth",
    "div_precision_increment",
    "foreign_key_checks",
    "group_concat_max_len",
    "ilmenite_enable_pushdown",
    "ilmenite_vectorized_min_rows",
    "innodb_lock_wait_timeout",
    "lock_wait_timeout",
    "max_execution_time",
    "ilmenite_vector_target_recall",
    "max_join_size",
    "optimizer_switch",
    "sql_big_selects",
    "sql_mode",
    "sql_safe_updates",
    "sql_select_limit",
    "tidb_enable_vectorized_expression",
    "tidb_executor_concurrency",
    "tidb_mem_quota_query",
    "time_zone",
];

/// Applies a statement's SET_VAR hints. An assignment that SET would reject becomes a warning. Returns the
/// previous variables, which the caller restores after the statement.
pub(crate) async fn set_by_hints(
    ctx: &mut SessionContext,
    settings: &[(String, String)],
) -> Box<ilmenite_vars::SessionVars> {
    let before = Box::new(ctx.vars.clone());
    let mut changes = Vec::new();
    for (name, value) in settings {
        let set = match OF_HINTS.contains(&name.as_str()) {
            true => {
                variable(
                    ctx,
                    SetScope::Session,
                    name,
                    &SetExpr::Word(value.clone()),
                    &[],
                    &mut changes,
                )
                .await
            }
            false => Err(Error::hint_ignored(format!("SET_VAR({name})"))),
        };
        if let Err(error) = set {
            ctx.warnings.warn(&error);
        }
    }
    for change in changes {
        if let PendingAssignment::Session { at, text } = change {
            ctx.vars.set(at, text);
        }
    }
    ctx.memory.set_quota(ctx.vars.mem_quota_query_bytes);
    before
}

/// The default of `max_join_size`, which means no limit.
const MAX_JOIN_SIZE_NONE: &str = "18446744073709551615";

fn companion(vars: &TypedVars, name: &str, text: &str) -> Option<(&'static str, &'static str)> {
    let of_charset = || Charset::by_name(text).map(|c| vars.collation_of(c).name());
    let of_collation = || Collation::by_name(text).map(|c| c.charset().name);
    Some(match name {
        "character_set_connection" => ("collation_connection", of_charset()?),
        "character_set_server" => ("collation_server", of_charset()?),
        "collation_connection" => ("character_set_connection", of_collation()?),
        "collation_server" => ("character_set_server", of_collation()?),
        "max_join_size" if text == MAX_JOIN_SIZE_NONE => ("sql_big_selects", "ON"),
        "max_join_size" => ("sql_big_selects", "OFF"),
        _ => return None,
    })
}

/// Checks that the object storage at `uri` is readable and writable. The error includes the storage service's
/// message, but never a secret.
async fn probe(ctx: &SessionContext, def: &VarDef, uri: &str) -> Result<()> {
    if uri.is_empty() {
        return Ok(());
    }
    let refused = |detail: String| Error::variable_refused(def.name, redact_uri(uri), detail);
    open_storage(ctx, uri, StorageAccess::ReadAndWrite, refused)
        .await
        .map(drop)
}

async fn apply(ctx: &mut SessionContext, change: PendingAssignment) -> Result<()> {
    match change {
        PendingAssignment::Session { at, text } => {
            let name = VARIABLES[at].name;
            if name == "autocommit" && &*text == "ON" && !ctx.vars.autocommit {
                // Enabling autocommit commits the open transaction.
                ctx.txn.commit_open().await?;
            }
            ctx.txn.forget_next_of(name);
            ctx.unreported.note_variable(at);
            ctx.vars.set(at, text);
        }
        PendingAssignment::Global { at, text } => set_global(ctx, at, Some(&text)).await?,
        PendingAssignment::GlobalDefault { at } => set_global(ctx, at, None).await?,
        PendingAssignment::UserVariable { name, variable } => {
            ctx.user_vars.insert(name, variable);
        }
        PendingAssignment::LastInsertId(id) => ctx.last_insert_id = id,
        PendingAssignment::NextTransaction { isolation, read_only } => {
            let isolation = isolation.as_deref().and_then(ilmenite_vars::Isolation::parse);
            ctx.txn.set_next(Characteristics { isolation, read_only });
        }
    }
    Ok(())
}

/// Stores a global value for all nodes and applies it to this node immediately. `None` resets the variable to
/// its default.
async fn set_global(ctx: &mut SessionContext, at: usize, text: Option<&str>) -> Result<()> {
    let def = &VARIABLES[at];
    if matches!(def.name, "read_only" | "super_read_only") {
        return set_read_only(ctx, def.name == "super_read_only", text == Some("ON")).await;
    }
    if def.name == "gtid_purged" {
        return crate::replication::replica::set_gtid_purged(ctx, text.unwrap_or_default()).await;
    }
    let engine = &ctx.engine;
    let value = match text {
        Some(text) => text.to_string(),
        None => engine.globals.default_of(at).to_string(),
    };
    if def.instance {
        if def.name == "tidb_service_scope" {
            engine.catalog.set_service_scope(&value);
        }
        engine.globals.set_local(at, &value);
        return Ok(());
    }
    if def.name == "tidb_cloud_storage_uri" && !value.is_empty() {
        engine.ddl.renew_storage_credentials(&value).await?;
    }
    let stored = (text.is_some() || StoreDefaults::includes(def.name)).then(|| Bytes::from(value));
    engine
        .catalog
        .put_settings(Settings::Variables, vec![(def.name.to_string(), stored)])
        .await?;
    // Make every node, including this one, reload the stored settings instead of setting the value in memory.
    // A reload also updates all dependent state, and its result cannot be overwritten by a reload that
    // started earlier.
    ctx.spread_settings().await?;
    // The previous file must be complete when the statement returns, because it is usually read next.
    if matches!(def.name, "slow_query_log" | slow_log::FILE_VARIABLE) {
        Box::pin(crate::server_control::flush_slow_log(ctx)).await?;
    }
    Ok(())
}
