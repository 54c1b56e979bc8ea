//! SQL plan bindings: optimizer hints that are stored for all nodes, keyed by current database and statement
//! digest.

use std::collections::BTreeMap;

use ilmenite_base::{JsonCodec, json_codec};
use ilmenite_catalog::{Catalog, Settings};
use ilmenite_error::Result;
use ilmenite_parser::{Hints, LexMode, Statement, parse_single};
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Binding {
    pub database: String,
    pub digest: u64,
    /// The normalized text of the bound statement.
    pub original: String,
    pub hinted: String,
    /// The `sql_mode` bits with which `hinted` is parsed.
    #[serde(default)]
    pub sql_mode: u64,
    /// The optimizer hints parsed from the binding's hinted statement (`hinted`). `None` if this version
    /// cannot parse that text, in which case the statement is planned without the binding.
    #[serde(skip)]
    pub hints: Option<Hints>,
}

json_codec!(Binding);

/// Returns the key under which a binding is stored.
pub fn name(database: &str, digest: u64) -> String {
    format!("{digest:016x}/{}", database.to_lowercase())
}

#[derive(Debug, PartialEq, Default)]
pub struct Bindings(pub BTreeMap<String, Binding>);

impl Bindings {
    pub(crate) async fn load(catalog: &Catalog) -> Result<Bindings> {
        let mut all = BTreeMap::new();
        for (name, row) in catalog.settings(Settings::Bindings).await? {
            let Ok(mut binding) = Binding::from_json(&row) else {
                tracing::warn!(name, "cannot parse a stored plan binding; the binding is ignored");
                continue;
            };
            let mode = LexMode::of_sql_mode(binding.sql_mode);
            if let Ok(Statement::Query(mut hinted)) =
                parse_single(binding.hinted.as_bytes(), mode).map(|parsed| parsed.statement)
            {
                binding.hints = Some(Hints::default().exchange(&mut hinted));
            }
            all.insert(name, binding);
        }
        Ok(Bindings(all))
    }

    pub(crate) fn hints(&self, database: Option<&str>, digest: u64) -> Option<&Hints> {
        if self.0.is_empty() {
            return None;
        }
        self.0
            .get(&name(database.unwrap_or_default(), digest))?
            .hints
            .as_ref()
    }
}
