//! Syntax trees for LOAD DATA and IMPORT INTO.

use serde::{Deserialize, Serialize};

use super::name::TableName;
use crate::sql;

/// `LOAD DATA [LOCAL] INFILE`. It is serializable so that an import job can store it and read the file later.
/// Expressions are serialized as SQL text.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LoadData {
    pub local: bool,
    pub file: String,
    pub on_duplicate: OnDuplicate,
    pub table: TableName,
    /// The partitions from `PARTITION (…)`. An empty list means all partitions.
    pub partitions: Vec<String>,
    pub charset: Option<String>,
    /// The field terminator. The default is a tab.
    pub fields_terminated_by: String,
    /// The quote character, or empty if fields are not quoted.
    pub fields_enclosed_by: String,
    pub fields_optionally_enclosed: bool,
    /// The escape character, or empty if there is none.
    pub fields_escaped_by: String,
    pub lines_starting_by: String,
    pub lines_terminated_by: String,
    /// Whether any of `\n`, `\r\n` and `\r` ends a line.
    pub lines_end_anyhow: bool,
    /// The unquoted text that represents NULL, or `None` for MySQL's default rules.
    pub null: Option<String>,
    pub ignore_lines: u64,
    /// The target of each field. An empty list means all columns in table order.
    pub columns: Vec<LoadTarget>,
    /// The `SET column = expression` assignments.
    #[serde(with = "texts")]
    pub assignments: Vec<(String, sql::Expr)>,
}

impl LoadData {
    /// Returns whether a field of the file is assigned to `column`.
    pub fn names(&self, column: &str) -> bool {
        let is_it = |field: &LoadTarget| matches!(field, LoadTarget::Column(name) if name.to_lowercase() == column.to_lowercase());
        self.columns.is_empty() || self.columns.iter().any(is_it)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LoadTarget {
    Column(String),
    /// The name of a user variable, in lowercase and without the `@`.
    Variable(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OnDuplicate {
    /// No keyword was specified. Duplicates are ignored with LOCAL, and are an error otherwise.
    Default,
    Replace,
    Ignore,
    /// Stores conflicting rows in a separate table. Only IMPORT INTO supports this.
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

#[derive(Debug, Clone, PartialEq)]
pub enum ImportSource {
    Uri,
    /// A file that the client sends (LOCAL).
    Client,
    /// A query, which is `None` if its rows have been staged already.
    Query(Option<sql::QueryText>),
}

/// `IMPORT INTO t FROM …`.
#[derive(Debug, Clone, PartialEq)]
pub struct ImportInto {
    /// The target table and the file format, in the form of a LOAD DATA statement. `load.file` is the URI of
    /// the source, or the name of a file on the client.
    pub load: LoadData,
    pub source: ImportSource,
    /// The data format, or `None` to infer it from the file names.
    pub format: Option<DataFormat>,
    /// The names of the specified options that apply only to CSV. Their values are in `load`. The options that
    /// are not listed are left to detection.
    pub csv_options: Vec<String>,
    /// The DATE_FORMAT option, in the notation of STR_TO_DATE.
    pub date_format: Option<String>,
    /// The DECIMAL_SEPARATOR option: a point or a comma.
    pub decimal_separator: Option<String>,
    /// The INFER_TABLE option, with which EXPLAIN proposes a definition for a table that does not exist yet.
    pub infers_table: bool,
    /// The SPLIT_FILE option: the size in bytes of the parts that a file is split into.
    pub part_bytes: Option<u64>,
    /// The RECORD_ERRORS option: the number of invalid records to tolerate.
    pub tolerated_errors: u64,
    /// The DISABLE_PRECHECK option.
    pub without_precheck: bool,
    /// The SKIP_TRIGGERS option, which allows an import into a table whose triggers it will not fire.
    pub skips_triggers: bool,
    /// The THREAD option.
    pub threads: Option<u64>,
    /// The MAX_WRITE_SPEED option, which limits the import's write rate. It accepts the same values as
    /// `tidb_ddl_reorg_max_write_speed`.
    pub max_write_speed: Option<sql::Expr>,
    /// Whether `CHECKSUM_TABLE = 'off'` was specified.
    pub without_checksum: bool,
    /// Whether the statement returns without waiting for the job (DETACHED).
    pub detached: bool,
    /// The GROUP_KEY option: a user-chosen label for grouping jobs.
    pub group_key: String,
    /// The ON_DUPLICATE_KEY option. IMPORT INTO never sets `load.on_duplicate` instead, because that LOAD
    /// DATA setting also changes how invalid values are handled.
    pub on_duplicate: OnDuplicate,
}

impl ImportInto {
    /// Creates a statement with default options.
    pub fn new(load: LoadData, source: ImportSource, format: Option<DataFormat>) -> ImportInto {
        ImportInto {
            load,
            source,
            format,
            csv_options: Vec::new(),
            date_format: None,
            decimal_separator: None,
            infers_table: false,
            part_bytes: None,
            tolerated_errors: 0,
            without_precheck: false,
            skips_triggers: false,
            threads: None,
            max_write_speed: None,
            without_checksum: false,
            detached: false,
            group_key: String::new(),
            on_duplicate: OnDuplicate::Default,
        }
    }
}

/// Serializes assignment expressions in the catalog's canonical text form.
mod texts {
    use crate::sql;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(
        assignments: &[(String, sql::Expr)],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let texts = assignments
            .iter()
            .map(|(column, value)| (column.clone(), crate::expression_text(value)));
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
