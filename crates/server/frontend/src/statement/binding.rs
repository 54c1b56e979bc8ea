//! The statements that create, drop and show plan bindings.

use ilmenite_base::JsonCodec;
use ilmenite_catalog::Settings;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{ResultSink, StatementOutcome};
use ilmenite_parser::sql::{Statement as Tree, deep_clone};
use ilmenite_parser::{BindingStatement, BoundStatement, Hints, Statement};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::bindings::{Binding, name};
use ilmenite_session::rowset::{RowSet, text_column};
use ilmenite_session::statement::{TEXT_MODES, describe};
use ilmenite_types::Datum;

/// The maximum number of bindings. It is limited because every node keeps all bindings in memory.
const MAX_BINDINGS: usize = 1024;
const MAX_TEXT_BYTES: usize = 16 << 10;

pub(crate) async fn binding(
    ctx: &mut SessionContext,
    statement: &BindingStatement,
    sink: &mut dyn ResultSink,
) -> Result<StatementOutcome> {
    ctx.check(Privilege::SystemVariablesAdmin, "", "")?;
    let (original, hinted) = match statement {
        BindingStatement::Show => return all(ctx).send(sink).await,
        BindingStatement::Create { original, hinted } => (original, Some(hinted)),
        BindingStatement::Drop(original) => (original, None),
    };
    ctx.check_writable()?;
    let database = ctx.database.clone().unwrap_or_default();
    let (digest, original) = (&original.parsed.digest, checked_tree(ctx, original)?);
    let name = name(&database, digest.hash);
    let known = ctx.engine.bindings.load_full();
    let is_known = known.0.contains_key(&name);
    let mut row = None;
    if let Some(bound) = hinted {
        if !is_known && known.0.len() >= MAX_BINDINGS {
            return Err(Error::not_supported_yet(format!(
                "more than {MAX_BINDINGS} bindings"
            )));
        }
        let hinted = checked_tree(ctx, bound)?;
        describe(ctx, hinted).await?;
        if without_hints(original) != without_hints(hinted) {
            return Err(Error::wrong_arguments(
                "CREATE BINDING: the two statements must be identical except for their hints",
            ));
        }
        let binding = Binding {
            database,
            digest: digest.hash,
            original: digest.text().into_owned(),
            hinted: bound.text.clone(),
            sql_mode: ctx.vars.sql_mode.0 & TEXT_MODES,
            hints: None,
        };
        row = Some(binding.to_json().map_err(|e| Error::bug(e.to_string()))?.into());
    }
    let affected = u64::from(is_known || row.is_some());
    ctx.engine
        .catalog
        .put_settings(Settings::Bindings, vec![(name, row)])
        .await?;
    ctx.spread_settings().await?;
    Ok(StatementOutcome {
        affected,
        ..StatementOutcome::default()
    })
}

fn checked_tree<'s>(ctx: &mut SessionContext, bound: &'s BoundStatement) -> Result<&'s Tree> {
    let BoundStatement { text, parsed } = bound;
    if text.len() > MAX_TEXT_BYTES {
        return Err(Error::not_supported_yet(
            "a binding for a statement of over 16 KiB",
        ));
    }
    if !parsed.settings.is_empty() || parsed.max_execution_time_ms.is_some() {
        return Err(Error::not_supported_yet(
            "hints in a binding that set variables or limits",
        ));
    }
    ctx.warnings.warn_all(&parsed.warnings);
    match &parsed.statement {
        Statement::Query(tree) => Ok(tree),
        _ => Err(Error::wrong_arguments("BINDING")),
    }
}

fn without_hints(tree: &Tree) -> String {
    let mut tree = deep_clone(tree);
    Hints::default().exchange(&mut tree);
    tree.to_string().to_lowercase().replace('`', "")
}

fn all(ctx: &SessionContext) -> RowSet {
    let names = ["Original_sql", "Bind_sql", "Default_db", "Status", "Sql_digest"];
    let mut answer = RowSet::new(names.map(|name| text_column(name, MAX_TEXT_BYTES as i32)).into());
    for binding in ctx.engine.bindings.load().0.values() {
        let status = if binding.hints.is_some() {
            "enabled"
        } else {
            "invalid"
        };
        let digest = format!("{:016x}", binding.digest);
        answer.rows.push(
            [
                &binding.original,
                &binding.hinted,
                &binding.database,
                status,
                &digest,
            ]
            .map(Datum::text)
            .into(),
        );
    }
    answer
}
