//! Tests of reading whole files as IMPORT INTO does, up to the conversion to the columns' types.

mod detection;
mod fuzz;
mod round_trip;

use bytes::Bytes;
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::*;

/// Returns the columns of a table from a list such as `id:int name`. A column without a type holds text.
fn table(columns: &str) -> ImportTargets {
    let column = |column: &str| {
        let (name, kind) = column.split_once(':').unwrap_or((column, ""));
        let code = match kind {
            "int" => TypeCode::Long,
            "bool" => TypeCode::Tiny,
            "decimal" => TypeCode::NewDecimal,
            "date" => TypeCode::DateTime,
            "time" => TypeCode::Duration,
            _ => TypeCode::Varchar,
        };
        TargetColumn {
            name: name.into(),
            field_type: Some(FieldType::new(code)),
            is_automatic: false,
        }
    };
    ImportTargets::new(
        columns.split_whitespace().map(column).collect(),
        Vec::new(),
        false,
    )
}

/// The rows of a file with their fields in the order of the table's columns, and the notices about the file.
#[derive(Debug, PartialEq)]
struct FileContents {
    rows: Vec<Vec<Option<String>>>,
    notices: Vec<String>,
}

/// Detects the format of a CSV file and reads it in chunks of `chunk_bytes`.
fn read_csv(
    file: &[u8],
    targets: &ImportTargets,
    options: &ImportOptions,
    chunk_bytes: usize,
) -> Result<FileContents> {
    read_named_csv("data.csv", file, targets, options, chunk_bytes)
}

fn read_named_csv(
    name: &str,
    file: &[u8],
    targets: &ImportTargets,
    options: &ImportOptions,
    chunk_bytes: usize,
) -> Result<FileContents> {
    let head = Bytes::copy_from_slice(&file[..file.len().min(SAMPLE_BYTES)]);
    let encoding = TextEncoding::detect(&head, options.character_set.as_deref())?;
    let sample = encoding.sample(&head, head.len() == file.len())?;
    let (dialect, layout) = ImportDialect::detect(&sample, name, options, targets)?;
    let mut reader = RecordReader::lenient(&dialect, &layout, (true, true), 1 << 20);
    let (mut decoder, mut rows) = (TextDecoder::new(encoding, true), Vec::new());
    let mut notices = [dialect.notices.clone(), layout.mapping.notices.clone()].concat();
    // The first chunk must contain the whole byte order mark, as it does for a real file.
    let (first, rest) = file.split_at(file.len().min(4));
    for chunk in [first]
        .into_iter()
        .chain(rest.chunks(chunk_bytes))
        .chain([&[][..]])
    {
        let text = decoder.decode(Bytes::copy_from_slice(chunk), chunk.is_empty())?;
        reader.feed(&text, chunk.is_empty());
        while let Some(record) = reader.next_record()? {
            if record.cut || record.fields.len() < layout.fields {
                return Err(Error(format!(
                    "line {} does not have {} fields",
                    reader.line(),
                    layout.fields
                )));
            }
            let mut row = vec![
                None;
                if targets.is_unknown() {
                    layout.fields
                } else {
                    targets.positional
                }
            ];
            for (at, field) in record.fields.into_iter().enumerate() {
                let column = match &layout.mapping.columns {
                    Some(names) => names[at].as_ref().and_then(|name| targets.position(name)),
                    None => Some(at),
                };
                let Some(column) = column else { continue };
                let text_type = FieldType::new(TypeCode::Varchar);
                let field_type = targets.type_of(&layout.mapping, at).unwrap_or(&text_type);
                let value = match FieldInterpreter::new(field_type, &dialect.notation).interpret(&field) {
                    Interpretation::Unchanged => field,
                    Interpretation::Rewritten(value) => value,
                    Interpretation::Refused(reason) => return Err(Error::of(reason)),
                };
                row[column] = text_of(&value);
            }
            rows.push(row);
        }
    }
    if reader.ends_in_quotes() {
        return Err(Error::of("the file ends inside a quoted field"));
    }
    notices.extend(
        reader
            .notices
            .into_iter()
            .map(|(line, notice)| format!("line {line}: {notice}")),
    );
    Ok(FileContents { rows, notices })
}

fn text_of(value: &Datum) -> Option<String> {
    let text = value.to_text(&FieldType::new(TypeCode::Varchar))?;
    Some(String::from_utf8_lossy(&text).into_owned())
}
