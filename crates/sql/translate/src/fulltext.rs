//! Determines the tokenizer settings of new FULLTEXT indexes from the session's variables.
//!
//! Translation is synchronous, so it only chooses the parser. [`apply_settings`] then fills in the lengths
//! and reads the stopword table.

use ilmenite_alter::{AlterAction, DdlStatement, IndexSpec};
use ilmenite_catalog::{FulltextInfo, FulltextParser, StopwordList};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{IndexDef, IndexKind, IndexPartDef};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_table::read_stopwords;
use ilmenite_types::{Collation, TypeCode};
use ilmenite_vars::Scope;

const USER_TABLE: &str = "innodb_ft_user_stopword_table";
const SERVER_TABLE: &str = "innodb_ft_server_stopword_table";
/// The maximum total size of a stopword table's words. It is limited because every node holds the list in
/// memory as part of the table's definition.
const MAX_STOPWORD_BYTES: usize = 64 << 10;

/// Returns the default settings for the parser that an index names, or `None` if it is not a FULLTEXT index.
pub(crate) fn default_settings(def: &IndexDef) -> Result<Option<Box<FulltextInfo>>> {
    if def.kind != IndexKind::Fulltext {
        return Ok(None);
    }
    let is_expression = |part: &IndexPartDef| matches!(part, IndexPartDef::Expression { .. });
    if def.parts.iter().any(is_expression) {
        return Err(Error::fulltext_functional_index());
    }
    Ok(Some(Box::new(match &def.parser {
        None => FulltextInfo::default(),
        Some(name) if name.eq_ignore_ascii_case("ngram") => {
            FulltextInfo::new(FulltextParser::Ngram { chars: 2 }, None)
        }
        Some(name) => return Err(Error::unknown_fulltext_parser(name)),
    })))
}

/// Returns the settings of the statement's new FULLTEXT indexes.
pub fn settings_in(statement: &mut DdlStatement) -> Vec<&mut FulltextInfo> {
    let mut specs: Vec<&mut IndexSpec> = Vec::new();
    match statement {
        DdlStatement::CreateTable(create) => specs.extend(&mut create.indexes),
        DdlStatement::AlterTable { actions, .. } => {
            for action in actions {
                if let AlterAction::AddIndex(spec) = action {
                    specs.push(spec);
                }
            }
        }
        _ => {}
    }
    specs
        .into_iter()
        .filter_map(|spec| spec.fulltext.as_deref_mut())
        .collect()
}

/// Replaces the default settings of the statement's new FULLTEXT indexes with those of the session.
pub async fn apply_settings(ctx: &SessionContext, statement: &mut DdlStatement) -> Result<()> {
    let all = settings_in(statement);
    if all.is_empty() {
        return Ok(());
    }
    let stopwords = Box::pin(stopwords(ctx)).await?;
    let length = |name: &str| -> Result<u8> {
        let text = ctx.variable(name, Scope::Any)?;
        text.parse()
            .map_err(|_| Error::bug(format!("{name} is '{text}'")))
    };
    for settings in all {
        settings.stopwords.clone_from(&stopwords);
        settings.parser = match settings.parser {
            FulltextParser::Words { .. } => FulltextParser::Words {
                min_chars: length("innodb_ft_min_token_size")?,
                max_chars: length("innodb_ft_max_token_size")?,
            },
            FulltextParser::Ngram { .. } => FulltextParser::Ngram {
                chars: length("ngram_token_size")?,
            },
        };
    }
    Ok(())
}

/// Returns the stopwords of a new index, or `None` for the default list.
async fn stopwords(ctx: &SessionContext) -> Result<Option<StopwordList>> {
    if &*ctx.variable("innodb_ft_enable_stopword", Scope::Any)? == "OFF" {
        return Ok(Some(StopwordList {
            words: Vec::new(),
            collation: Collation::BINARY.name().to_owned(),
        }));
    }
    for variable in [USER_TABLE, SERVER_TABLE] {
        let name = ctx.variable(variable, Scope::Any)?;
        if !name.is_empty() {
            return read_stopword_table(ctx, variable, &name).await.map(Some);
        }
    }
    Ok(None)
}

/// Reads the stopword table `name`, which has the form `database/table`. Fails with error 1231 for `variable`
/// if the table is unsuitable.
pub async fn read_stopword_table(ctx: &SessionContext, variable: &str, name: &str) -> Result<StopwordList> {
    let refused = |reason: &str| Error::variable_refused(variable, name, reason);
    let (database, table) = name
        .split_once('/')
        .ok_or_else(|| refused("the value must have the form 'database/table'"))?;
    // An index reveals its stopwords, so a user who chooses the table must be allowed to read it.
    if *ctx.engine.globals.get(variable) != *name {
        ctx.check(Privilege::Select, database, table)?;
    }
    let view = ctx.schema();
    let table = view.table(database, table);
    let table = table.filter(|table| table.has_rows() && table.obstacle.is_none());
    let table = table.ok_or_else(|| refused("there is no such table"))?;
    let column = table.public_columns().next().filter(|column| {
        let ty = &column.field_type;
        let is_varchar = ty.tp == TypeCode::Varchar && !ty.is_binary_string();
        is_varchar && column.name.lower == "value" && !column.is_virtual()
    });
    let column = column.ok_or_else(|| refused("the table's first column must be a VARCHAR named 'value'"))?;
    let words = read_stopwords(&ctx.engine.store, table, column, MAX_STOPWORD_BYTES).await?;
    words.ok_or_else(|| {
        refused(&format!(
            "the table's words exceed {MAX_STOPWORD_BYTES} bytes in total"
        ))
    })
}
