//! Parses IMPORT INTO, which takes TiDB's options.

use ilmenite_error::Error;

use super::ast::*;
use super::cursor::{Cursor, Parse, ParseFailure};
use super::load_data::targets;
use super::with_options::{WithOption, format, options};
use crate::grammar::{QueryOwner, query_text, starts_query};

pub(crate) fn import_into(c: &mut Cursor) -> Parse<Statement> {
    c.expect_words(&["IMPORT", "INTO"])?;
    let mut load = LoadData {
        fields_terminated_by: ",".into(),
        fields_enclosed_by: "\"".into(),
        lines_end_anyhow: true,
        ..LoadData::with_defaults(c.table_name()?)
    };
    targets(c, &mut load)?;
    c.expect_word("FROM")?;
    let source = if starts_query(c) {
        ImportSource::Query(Some(query_text(c, QueryOwner::Other)?))
    } else {
        let is_local = c.word("LOCAL");
        load.file = c.string()?;
        if !is_local && load.file.starts_with('/') {
            // As in TiDB, an absolute path names a file on the server.
            let path = load
                .file
                .replace('%', "%25")
                .replace('?', "%3F")
                .replace('#', "%23");
            load.file = format!("file://{path}");
        }
        if is_local {
            ImportSource::Client
        } else {
            ImportSource::Uri
        }
    };
    let format = match source {
        ImportSource::Query(_) => Some(DataFormat::Sql),
        _ => format(c)?,
    };
    let mut import = ImportInto::new(load, source, format);
    options(c, |with| option(&mut import, with))?;
    if import.detached && import.source != ImportSource::Uri {
        let refused = Error::import_option_unsupported("detached", "an import from a query or a LOCAL file");
        return Err(ParseFailure::Error(refused));
    }
    Ok(Statement::ImportInto(Box::new(import)))
}

fn option(import: &mut ImportInto, with: &WithOption) -> Result<(), Error> {
    if csv_option(&mut import.load, with)? {
        import.csv_options.push(with.name.clone());
        return Ok(());
    }
    match with.name.as_str() {
        "date_format" => import.date_format = Some(with.text(1..)?),
        "decimal_separator" => import.decimal_separator = Some(with.one_of(&[".", ","])?.into()),
        "infer_table" => import.infers_table = with.flag()?,
        "thread" => import.threads = Some(with.number(1)? as u64),
        "max_write_speed" => import.max_write_speed = Some(with.value.clone().ok_or_else(|| with.wrong())?),
        "checksum_table" => import.without_checksum = with.one_of(&["required", "optional", "off"])? == "off",
        // `record_errors = -1` tolerates any number of invalid records.
        "record_errors" => import.tolerated_errors = with.number(-1)? as u64,
        // `split_file` may be given without a part size, because large files are always split anyway.
        "split_file" => import.part_bytes = with.value.as_ref().map(|_| with.bytes()).transpose()?,
        "on_duplicate_key" => {
            import.on_duplicate = match with.one_of(&["error", "ignore", "replace", "capture"])? {
                "ignore" => OnDuplicate::Ignore,
                "replace" => OnDuplicate::Replace,
                "capture" => OnDuplicate::Capture,
                _ => OnDuplicate::Default,
            }
        }
        "group_key" => import.group_key = with.text(1..=256)?,
        "detached" => import.detached = with.flag()?,
        "skip_triggers" => import.skips_triggers = with.flag()?,
        "disable_precheck" => import.without_precheck = with.flag()?,
        // Ilmenite has no TiKV import mode, so this option has no effect.
        "disable_tikv_import_mode" => drop(with.flag()?),
        // TiDB's options for where an import sorts its data are rejected. Ilmenite takes that location from
        // the variable `tidb_cloud_storage_uri` instead.
        name @ ("cloud_storage_uri" | "disk_quota") => {
            return Err(Error::import_option_unsupported(name, "IMPORT INTO"));
        }
        unknown => return Err(Error::import_option_unknown(unknown)),
    }
    Ok(())
}

/// Applies the option if it is a CSV option, and returns whether it was.
fn csv_option(load: &mut LoadData, with: &WithOption) -> Result<bool, Error> {
    match with.name.as_str() {
        "character_set" => load.charset = Some(with.text(1..)?),
        "fields_terminated_by" => load.fields_terminated_by = with.text(1..)?,
        "fields_enclosed_by" => load.fields_enclosed_by = with.text(..=1)?,
        "fields_escaped_by" => load.fields_escaped_by = with.text(..=1)?,
        "fields_defined_null_by" => load.null = Some(with.text(..)?),
        "lines_terminated_by" => {
            load.lines_terminated_by = with.text(1..)?;
            load.lines_end_anyhow = false;
        }
        "skip_rows" => load.ignore_lines = with.number(0)? as u64,
        "header" | "rfc4180" => drop(with.flag()?),
        _ => return Ok(false),
    }
    Ok(true)
}
