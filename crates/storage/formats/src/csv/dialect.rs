//! The options that a user gives to IMPORT INTO, and the dialect that results from them and from a sample.

use serde::{Deserialize, Serialize};

use super::backslashes::Backslashes;
use super::syntax::{CsvSyntax, LoadDataClauses};
use crate::values::ValueNotation;

/// The file format options of IMPORT INTO. `None` means that the option was not specified.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportOptions {
    pub separator: Option<String>,
    /// The quote character. The empty string means that fields are not quoted.
    pub quote: Option<String>,
    /// The escape character. The empty string means that there is none.
    pub escape: Option<String>,
    pub line_end: Option<String>,
    pub null: Option<String>,
    pub character_set: Option<String>,
    pub skip_rows: Option<u64>,
    pub header: bool,
    pub date_format: Option<String>,
    pub decimal_separator: Option<String>,
}

/// The way in which the CSV files of an import job are written. It is detected once and stored with the job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportDialect {
    pub(super) separator: String,
    pub(super) quote: Option<u8>,
    pub(super) escape: Option<u8>,
    pub(super) backslashes: Backslashes,
    pub(super) line_end: Option<String>,
    pub(super) null: Option<String>,
    /// Whether spaces follow each separator.
    pub(super) is_padded: bool,
    /// Whether the files are from `EXPORT`, which writes nothing but rows and an optional header.
    #[serde(default)]
    pub(super) is_export: bool,
    pub notation: ValueNotation,
    /// The assumptions that detection has made, to be reported as warnings.
    pub notices: Vec<String>,
}

impl ImportDialect {
    /// Returns the dialect in which every option that was not specified has its default.
    pub(super) fn specified(options: &ImportOptions) -> ImportDialect {
        let byte = |option: &Option<String>, default| match option {
            Some(text) => text.bytes().next(),
            None => Some(default),
        };
        ImportDialect {
            separator: options.separator.clone().unwrap_or_else(|| ",".into()),
            quote: byte(&options.quote, b'"'),
            escape: byte(&options.escape, b'\\'),
            backslashes: match options.escape {
                Some(_) => Backslashes::Specified,
                None => Backslashes::Assumed,
            },
            line_end: options.line_end.clone(),
            null: options.null.clone(),
            is_padded: false,
            is_export: false,
            notation: options.notation(),
            notices: Vec::new(),
        }
    }

    pub fn syntax(&self) -> CsvSyntax {
        let mut syntax = CsvSyntax::new(LoadDataClauses {
            field_end: &self.separator,
            quote: self.quote,
            escape: self.escape,
            line_end: self.line_end.as_deref(),
            null: self.null.as_deref(),
            ..LoadDataClauses::default()
        });
        syntax.is_padded = self.is_padded;
        syntax.has_null_marker = self.backslashes == Backslashes::Literal;
        syntax
    }

    /// Describes the dialect in the syntax of the options that would select it.
    pub fn describe(&self) -> String {
        let byte = |byte: Option<u8>| literal(&String::from_utf8_lossy(byte.as_slice()));
        let mut parts = vec![
            format!("fields_terminated_by = {}", literal(&self.separator)),
            format!("fields_enclosed_by = {}", byte(self.quote)),
            format!("fields_escaped_by = {}", byte(self.escape)),
        ];
        let option =
            |name: &str, value: &Option<String>| Some(format!("{name} = {}", literal(value.as_ref()?)));
        parts.extend(option("lines_terminated_by", &self.line_end));
        parts.extend(option("fields_defined_null_by", &self.null));
        parts.extend(self.notation.describe());
        parts.extend(
            self.is_padded
                .then(|| "spaces after separators are skipped".into()),
        );
        parts.join(", ")
    }
}

impl ImportOptions {
    /// Returns the notation of numbers and dates that the options specify.
    pub fn notation(&self) -> ValueNotation {
        ValueNotation {
            has_decimal_comma: self.decimal_separator.as_deref() == Some(","),
            is_decimal_specified: self.decimal_separator.is_some(),
            date_format: self.date_format.clone(),
            date_order: None,
        }
    }
}

/// Returns `text` as an SQL string literal.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.escape_debug().to_string().replace("\\\"", "\""))
}
