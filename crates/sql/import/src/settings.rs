//! The statement and session settings that an import job stores in order to read its files.

use std::sync::Arc;

use ilmenite_alter::ImportInto;
use ilmenite_base::{ErrorClass, JsonCodec, json_codec};
use ilmenite_catalog::TableInfo;
use ilmenite_error::{Error, Result};
use ilmenite_expr::UserNames;
use ilmenite_formats::ImportOptions;
use ilmenite_parser::{DataFormat, ImportSource, LoadData};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::detection::DetectedInput;
use crate::targets::targets_of;

/// The session variables that affect how a file's text is converted to values.
const VARIABLES: &[&str] = &[
    "auto_increment_increment",
    "auto_increment_offset",
    "block_encryption_mode",
    "character_set_client",
    "character_set_connection",
    "collation_connection",
    "default_collation_for_utf8mb4",
    "default_week_format",
    "div_precision_increment",
    "group_concat_max_len",
    "max_allowed_packet",
    "sql_mode",
];

/// The settings for reading an import's files, as stored in the job.
#[derive(Serialize, Deserialize)]
pub struct ImportReadSettings {
    pub(crate) load: LoadData,
    pub(crate) variables: Vec<(String, String)>,
    #[serde(default)]
    pub(crate) format: DataFormat,
    /// Whether the files hold a query's rows as `StagedRows` writes them. `format` is then `Sql`, because the
    /// values are converted like SQL literals.
    #[serde(default)]
    pub(crate) encoded: bool,
    /// The values of USER(), CURRENT_USER() and CURRENT_ROLE().
    #[serde(default)]
    pub(crate) users: [String; 3],
    /// The results of detection. Without them, the files are read exactly as by the statement in `load`. That
    /// is the case for a query's rows, for an import on behalf of LOAD DATA, and for a job of a version that had
    /// no detection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) detected: Option<DetectedInput>,
}

json_codec!(ImportReadSettings);

impl ImportReadSettings {
    /// Captures a session's settings for an import. `load` must include its database and omit the URI, which
    /// can contain secrets. `variable` returns the session value of a system variable. `time_zone` must have
    /// the same meaning on all nodes.
    pub fn capture(
        load: LoadData,
        source: &ImportSource,
        format: DataFormat,
        variable: impl Fn(&str) -> Result<Arc<str>>,
        now: jiff::Timestamp,
        time_zone: &str,
        users: &UserNames,
    ) -> Result<ImportReadSettings> {
        let value = |name: &&str| Ok(((*name).to_owned(), variable(name)?.to_string()));
        let mut variables = VARIABLES.iter().map(value).collect::<Result<Vec<_>>>()?;
        let now_micros = now.as_microsecond();
        let now = format!("{}.{:06}", now_micros / 1_000_000, now_micros % 1_000_000);
        variables.push(("timestamp".into(), now));
        variables.push(("time_zone".into(), time_zone.into()));
        Ok(ImportReadSettings {
            load,
            variables,
            format,
            encoded: matches!(source, ImportSource::Query(_)),
            users: [&users.user, &users.account, &users.roles].map(String::clone),
            detected: None,
        })
    }

    /// Detects the dialect of the job's files, and enables the rules of IMPORT INTO that LOAD DATA lacks.
    pub async fn detect(
        &mut self,
        options: ImportOptions,
        import: &ImportInto,
        table: &TableInfo,
        cancel: &CancellationToken,
    ) -> Result<()> {
        let targets = targets_of(&self.load, table);
        self.detected = Some(DetectedInput::of(import, self.format, options, &targets, cancel).await?);
        Ok(())
    }

    /// Returns the LOAD DATA statement that describes how records become rows.
    pub fn load(&self) -> &LoadData {
        &self.load
    }

    /// Reads the settings that a job has stored.
    pub(crate) fn of_job(import: &ImportInto) -> Result<ImportReadSettings> {
        ImportReadSettings::from_json_value(&import.read_settings).map_err(|error| {
            Error::other(
                ErrorClass::Permanent,
                format!("the stored settings of the import job are corrupt: {error}"),
            )
        })
    }
}
