//! LOAD DATA and IMPORT INTO.

use serde::{Deserialize, Serialize};
use sqlparser::ast as sql;

use super::name::TableName;

/// `LOAD DATA [LOCAL] INFILE`. Kept by whoever reads the file later: expressions are stored as their texts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LoadData {
    pub local: bool,
    pub file: String,
    pub on_duplicate: OnDuplicate,
    pub table: TableName,
    /// `PARTITION (…)`; empty: all.
    pub partitions: Vec<String>,
    pub charset: Option<String>,
    /// FIELDS TERMINATED BY; a tab by default.
    pub fields_terminated_by: String,
    /// Empty: fields are not enclosed.
    pub fields_enclosed_by: String,
    pub fields_optionally_enclosed: bool,
    /// Empty: nothing escapes.
    pub fields_escaped_by: String,
    pub lines_starting_by: String,
    pub lines_terminated_by: String,
    /// Lines end as they do in most files: with `\n`, `\r\n` or `\r`.
    pub lines_end_anyhow: bool,
    /// What an unquoted field is that is NULL; `None`: as MySQL has it.
    pub null: Option<String>,
    pub ignore_lines: u64,
    /// Empty: all columns, in order.
    pub columns: Vec<LoadTarget>,
    /// SET column = expression.
    #[serde(with = "texts")]
    pub assignments: Vec<(String, sql::Expr)>,
}

impl LoadData {
    /// Is one of the fields for this column?
    pub fn names(&self, column: &str) -> bool {
        let is_it = |field: &LoadTarget| matches!(field, LoadTarget::Column(name) if name.to_lowercase() == column.to_lowercase());
        self.columns.is_empty() || self.columns.iter().any(is_it)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LoadTarget {
    Column(String),
    /// A user variable, without the `@`, lower case.
    Variable(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnDuplicate {
    /// The default: IGNORE when LOCAL, else an error.
    Default,
    Replace,
    Ignore,
    /// Of IMPORT INTO alone.
    Capture,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataFormat {
    #[default]
    Csv,
    Sql,
    Parquet,
}

impl DataFormat {
    pub fn as_str(self) -> &'static str {
        match self {
            DataFormat::Csv => "csv",
            DataFormat::Sql => "sql",
            DataFormat::Parquet => "parquet",
        }
    }

    pub fn by_name(name: &str) -> Option<DataFormat> {
        let all = [DataFormat::Csv, DataFormat::Sql, DataFormat::Parquet];
        all.into_iter()
            .find(|format| format.as_str().eq_ignore_ascii_case(name))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportSource {
    Uri,
    /// LOCAL: a file that the client sends.
    Client,
    /// Its text.
    Query(String),
}

/// IMPORT INTO t FROM ….
#[derive(Debug, Clone, PartialEq)]
pub struct ImportInto {
    /// `file` is the URI, or what the client calls it.
    pub load: LoadData,
    pub source: ImportSource,
    /// `None`: as the names of the files say.
    pub format: Option<DataFormat>,
    /// One of the options that only CSV has, if any was given.
    pub csv_option: Option<String>,
    /// SPLIT_FILE = size
    pub part_bytes: Option<u64>,
    /// RECORD_ERRORS
    pub tolerated_errors: u64,
    /// DISABLE_PRECHECK
    pub without_precheck: bool,
    /// THREAD
    pub threads: Option<u64>,
    /// MAX_WRITE_SPEED, as the variable of that name is set.
    pub max_write_speed: Option<sql::Expr>,
    /// CHECKSUM_TABLE = 'off'
    pub without_checksum: bool,
    /// The client does not wait.
    pub detached: bool,
    /// GROUP_KEY: for people, to tell jobs apart by.
    pub group_key: String,
    /// ON_DUPLICATE_KEY. That of `load` is about wrong values, too, and never said.
    pub on_duplicate: OnDuplicate,
}

impl ImportInto {
    /// Without options.
    pub fn new(load: LoadData, source: ImportSource, format: Option<DataFormat>) -> ImportInto {
        ImportInto {
            load,
            source,
            format,
            csv_option: None,
            part_bytes: None,
            tolerated_errors: 0,
            without_precheck: false,
            threads: None,
            max_write_speed: None,
            without_checksum: false,
            detached: false,
            group_key: String::new(),
            on_duplicate: OnDuplicate::Default,
        }
    }
}

/// Expressions as the texts that the catalog would keep of them.
mod texts {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use sqlparser::ast as sql;

    pub(super) fn serialize<S: Serializer>(
        assignments: &[(String, sql::Expr)],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let text = |value: &sql::Expr| match value {
            // No column's name.
            sql::Expr::Identifier(name) if name.quote_style.is_none() && !name.value.starts_with('@') => {
                name.value.clone()
            }
            value => crate::expression_text(value),
        };
        let texts = assignments
            .iter()
            .map(|(column, value)| (column.clone(), text(value)));
        let texts: Vec<(String, String)> = texts.collect();
        texts.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<(String, sql::Expr)>, D::Error> {
        let texts = Vec::<(String, String)>::deserialize(deserializer)?;
        let parse = |(column, text): (String, String)| {
            let value = crate::parse_expression(&text);
            Ok((column, value.map_err(|error| D::Error::custom(error.message))?))
        };
        texts.into_iter().map(parse).collect()
    }
}
