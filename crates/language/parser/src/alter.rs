//! Parses ALTER statements.

use super::account;
use super::ast::*;
use super::column::{self, charset_words};
use super::cursor::{Cursor, Parse};
use super::foreign_key::foreign_key;
use super::index::{index_name, invisibility, key, online_option, starts_key};
use super::options::{database_options, table_options};
use super::partition::{maintenance, partition_action};
use super::sequence::sequence;
use super::view;
use crate::token::Symbol;

pub(crate) fn alter(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("ALTER")?;
    // Without IGNORE, the duplicates that the source deleted make the statement fail here.
    while c.source_words(&["ONLINE"]) || c.source_words(&["IGNORE"]) {}
    if view::is_next(c) {
        return Ok(view::view(c, true)?.into());
    }
    if c.any_word(&["DATABASE", "SCHEMA"]).is_some() {
        return database(c);
    }
    if c.words(&["INSTANCE", "RELOAD", "TLS"]) {
        // NO ROLLBACK ON ERROR has no effect, because the old TLS certificates always stay in use if the new
        // ones are invalid.
        c.words(&["NO", "ROLLBACK", "ON", "ERROR"]);
        return Ok(Statement::ReloadTls);
    }
    if c.peek_word("USER") {
        return account::alter_user(c);
    }
    if c.word("SEQUENCE") {
        return Ok(sequence(c, true)?.into());
    }
    if c.word("TABLE") {
        c.source_condition();
        let table = c.table_name()?;
        c.source_lock_wait();
        if let Some(statement) = maintenance(c, &table)? {
            return Ok(statement);
        }
        let mut actions = Vec::new();
        let mut online = OnlineOptions::default();
        let mut more = !c.at_end();
        while more {
            // A partition change can be combined only with ALGORITHM and LOCK.
            if actions.is_empty()
                && let Some(change) = partition_action(c)?
            {
                actions.push(change);
                break;
            }
            one_action(c, &mut actions, &mut online)?;
            actions.extend(c.source.inline_keys.drain(..).map(AlterAction::AddForeignKey));
            more = c.comma();
        }
        if c.peek_word("PARTITION") || c.peek_word("REMOVE") {
            actions.extend(partition_action(c)?);
        }
        return Ok(Ddl::AlterTable {
            table,
            actions,
            online,
        }
        .into());
    }
    c.stop()
}

fn database(c: &mut Cursor) -> Parse<Statement> {
    let option_next = ["CHARACTER", "CHARSET", "COLLATE", "DEFAULT", "ENCRYPTION"]
        .iter()
        .any(|word| c.peek_word(word));
    let name = if option_next { None } else { Some(c.identifier()?) };
    if c.at_end() {
        return c.stop();
    }
    Ok(Ddl::AlterDatabase {
        name,
        options: database_options(c)?,
    }
    .into())
}

fn one_action(c: &mut Cursor, actions: &mut Vec<AlterAction>, online: &mut OnlineOptions) -> Parse<()> {
    if c.word("ADD") {
        return add(c, actions);
    }
    let action = if c.word("DROP") {
        drop(c)?
    } else if c.word("MODIFY") {
        c.word("COLUMN");
        c.source_condition();
        c.if_exists();
        let column = column::column_def(c)?;
        AlterAction::ModifyColumn {
            name: column.name.clone(),
            column,
            position: position(c)?,
        }
    } else if c.word("CHANGE") {
        c.word("COLUMN");
        c.source_condition();
        c.if_exists();
        let name = c.identifier()?;
        let column = column::column_def(c)?;
        AlterAction::ModifyColumn {
            name,
            column,
            position: position(c)?,
        }
    } else if c.word("RENAME") {
        rename(c)?
    } else if c.word("ALTER") {
        alter_part(c)?
    } else if c.words(&["CONVERT", "TO"]) {
        if !charset_words(c) {
            return c.stop();
        }
        c.symbol(Symbol::Eq);
        let charset = if c.word("DEFAULT") {
            None
        } else {
            Some(c.name_or_string()?)
        };
        let mut collate = None;
        if c.word("COLLATE") {
            c.symbol(Symbol::Eq);
            collate = Some(c.name_or_string()?);
        }
        AlterAction::ConvertCharset(CharsetOptions { charset, collate })
    } else if c.word("FORCE") {
        online.rebuilds = true;
        AlterAction::Nothing
    } else if c.words(&["WITH", "VALIDATION"]) {
        online.validates = true;
        AlterAction::Nothing
    } else if c.words(&["WITHOUT", "VALIDATION"]) {
        online.validates = false;
        AlterAction::Nothing
    } else if let Some(clause) = ["DISABLE KEYS", "ENABLE KEYS"]
        .into_iter()
        .find(|clause| c.words(&clause.split(' ').collect::<Vec<_>>()))
    {
        c.ignore(clause);
        AlterAction::Nothing
    } else if c.words(&["ORDER", "BY"]) {
        AlterAction::OrderBy(c.list(|c| {
            Ok((
                crate::grammar::column_ref(c)?.name,
                c.any_word(&["ASC", "DESC"]) == Some("DESC"),
            ))
        })?)
    } else if online_option(c, online)? {
        return Ok(());
    } else if c.words(&["SET", "TIFLASH", "REPLICA"]) {
        c.unsigned()?;
        if c.words(&["LOCATION", "LABELS"]) {
            c.list(Cursor::string)?;
        }
        c.ignore("SET TIFLASH REPLICA");
        return Ok(());
    } else if c.any_word(&["DISCARD", "IMPORT"]).is_some() {
        c.skip_rest();
        AlterAction::Unsupported("tablespaces")
    } else {
        let mut options = TableOptions::default();
        if !table_options(c, &mut options)? {
            return c.stop();
        }
        AlterAction::Options(options)
    };
    actions.push(action);
    Ok(())
}

fn position(c: &mut Cursor) -> Parse<Option<ColumnPosition>> {
    if c.word("FIRST") {
        return Ok(Some(ColumnPosition::First));
    }
    if c.word("AFTER") {
        return Ok(Some(ColumnPosition::After(c.identifier()?)));
    }
    Ok(None)
}

fn add(c: &mut Cursor, actions: &mut Vec<AlterAction>) -> Parse<()> {
    if starts_key(c) {
        actions.push(AlterAction::AddIndex(key(c)?));
        return Ok(());
    }
    let mut constraint_name = None;
    if c.word("CONSTRAINT") {
        c.source_condition();
        let named = !["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]
            .iter()
            .any(|w| c.peek_word(w));
        constraint_name = if named { Some(c.identifier()?) } else { None };
        if starts_key(c) {
            let mut index = key(c)?;
            if index.name.is_none() && index.kind != IndexKind::Primary {
                index.name = constraint_name;
            }
            actions.push(AlterAction::AddIndex(index));
            return Ok(());
        }
    }
    if c.peek_word("FOREIGN") {
        actions.push(AlterAction::AddForeignKey(foreign_key(c, constraint_name, 0)?));
        return Ok(());
    }
    if c.peek_word("CHECK") {
        actions.push(AlterAction::AddCheck(column::check(c, constraint_name)?));
        return Ok(());
    }
    c.word("COLUMN");
    let if_not_exists = c.if_not_exists();
    if c.symbol(Symbol::LParen) {
        loop {
            if starts_key(c) {
                actions.push(AlterAction::AddIndex(key(c)?));
            } else {
                actions.push(add_column(c, if_not_exists)?);
            }
            if !c.comma() {
                break;
            }
        }
        return c.expect(Symbol::RParen);
    }
    actions.push(add_column(c, if_not_exists)?);
    Ok(())
}

/// Parses `name type … [FIRST | AFTER column]`.
fn add_column(c: &mut Cursor, if_not_exists: bool) -> Parse<AlterAction> {
    Ok(AlterAction::AddColumn {
        column: column::column_def(c)?,
        position: position(c)?,
        if_not_exists,
    })
}

fn drop(c: &mut Cursor) -> Parse<AlterAction> {
    if c.words(&["PRIMARY", "KEY"]) {
        return Ok(AlterAction::DropPrimaryKey);
    }
    if c.any_word(&["INDEX", "KEY"]).is_some() {
        let if_exists = c.if_exists();
        return Ok(AlterAction::DropIndex {
            name: index_name(c)?,
            if_exists,
        });
    }
    if c.words(&["FOREIGN", "KEY"]) {
        c.source_condition();
        return Ok(AlterAction::DropForeignKey {
            name: c.identifier()?,
        });
    }
    if c.word("CHECK") {
        c.source_condition();
        return Ok(AlterAction::DropCheck {
            name: c.identifier()?,
        });
    }
    if c.word("CONSTRAINT") {
        c.source_condition();
        return Ok(AlterAction::DropConstraint { name: index_name(c)? });
    }
    c.word("COLUMN");
    let if_exists = c.if_exists();
    let name = c.identifier()?;
    c.any_word(&["RESTRICT", "CASCADE"]);
    Ok(AlterAction::DropColumn { name, if_exists })
}

fn rename(c: &mut Cursor) -> Parse<AlterAction> {
    if c.any_word(&["INDEX", "KEY"]).is_some() {
        c.source_condition();
        let from = index_name(c)?;
        c.expect_word("TO")?;
        return Ok(AlterAction::RenameIndex {
            from,
            to: index_name(c)?,
        });
    }
    if c.word("COLUMN") {
        c.source_condition();
        let from = c.identifier()?;
        c.expect_word("TO")?;
        return Ok(AlterAction::RenameColumn {
            from,
            to: c.identifier()?,
        });
    }
    if c.any_word(&["TO", "AS"]).is_none() {
        c.symbol(Symbol::Eq);
    }
    Ok(AlterAction::RenameTable(c.table_name()?))
}

fn alter_part(c: &mut Cursor) -> Parse<AlterAction> {
    if c.word("INDEX") || c.mariadb_words(&["KEY"]) {
        c.source_condition();
        let name = index_name(c)?;
        if c.word("REBUILD") {
            return Ok(AlterAction::RebuildIndex { name });
        }
        let Some(invisible) = invisibility(c) else {
            return c.stop();
        };
        return Ok(AlterAction::IndexVisibility { name, invisible });
    }
    if c.any_word(&["CHECK", "CONSTRAINT"]).is_some() {
        let name = c.identifier()?;
        if !c.peek_word("NOT") && !c.peek_word("ENFORCED") {
            return c.stop();
        }
        return Ok(AlterAction::EnforceCheck {
            name,
            enforced: column::enforced(c),
        });
    }
    c.word("COLUMN");
    c.source_condition();
    let column = c.identifier()?;
    if c.words(&["DROP", "DEFAULT"]) {
        return Ok(AlterAction::DropDefault { column });
    }
    c.expect_word("SET")?;
    if let Some(word) = c.any_word(&["VISIBLE", "INVISIBLE"]) {
        let invisible = word == "INVISIBLE";
        return Ok(AlterAction::ColumnVisibility { column, invisible });
    }
    c.expect_word("DEFAULT")?;
    Ok(AlterAction::SetDefault {
        column,
        default: column::default_value(c)?,
    })
}
