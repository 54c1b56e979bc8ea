//! The global variables whose initial values distinguish MySQL's behaviour from TiDB's.
//!
//! Every store has a row for each of them. Releases up to 0.3.0 wrote no row for a value of TiDB's, which was their
//! built-in default, so a missing row is filled in with that value.

use bytes::Bytes;
use ilmenite_store::{Check, CommitOptions, StoreRef, run_txn};
use ilmenite_types::Collation;

use crate::error::Result;
use crate::keys;

#[derive(Debug, Clone, Copy)]
pub struct StoreDefaults {
    /// The value of `collation_server`, and the collation of the first databases.
    pub collation: Collation,
    /// The value of `ilmenite_explain_style`.
    pub explain_style: &'static str,
}

impl StoreDefaults {
    pub const MYSQL: StoreDefaults = StoreDefaults {
        collation: Collation::UTF8MB4_0900_AI_CI,
        explain_style: "mysql",
    };
    pub const TIDB: StoreDefaults = StoreDefaults {
        collation: Collation::UTF8MB4_BIN,
        explain_style: "tidb",
    };

    /// Returns the names and values of the variables.
    pub fn variables(self) -> [(&'static str, &'static str); 5] {
        // `default_collation_for_utf8mb4` accepts only a few collations.
        let for_utf8mb4 = match self.collation.name() {
            "utf8mb4_general_ci" => "utf8mb4_general_ci",
            _ if self.collation.is_bin() => "utf8mb4_bin",
            _ => "utf8mb4_0900_ai_ci",
        };
        [
            ("character_set_server", self.collation.charset().name),
            ("collation_server", self.collation.name()),
            ("collation_connection", for_utf8mb4),
            ("default_collation_for_utf8mb4", for_utf8mb4),
            ("ilmenite_explain_style", self.explain_style),
        ]
    }

    /// Returns whether the variable must always have a stored value.
    pub fn includes(name: &str) -> bool {
        Self::MYSQL.variables().iter().any(|(own, _)| *own == name)
    }

    /// Returns the rows that an earlier release left out of the `stored` variables of a backup.
    pub fn missing_from(stored: &[(String, Bytes)]) -> Vec<(String, Bytes)> {
        let all = Self::TIDB.variables().into_iter();
        all.filter(|(name, _)| !stored.iter().any(|(other, _)| other == name))
            .map(|(name, value)| (name.to_owned(), value.into()))
            .collect()
    }
}

pub(crate) fn variable_key(name: &str) -> Bytes {
    [keys::VARIABLES, name.as_bytes()].concat().into()
}

/// Writes down the defaults of a store that an earlier release has created, so that it keeps its behaviour.
pub(crate) async fn record_missing(store: &StoreRef) -> Result<()> {
    run_txn(store, CommitOptions::default(), |txn| {
        Box::pin(async move {
            let rows = StoreDefaults::TIDB.variables();
            let stored = txn.batch_get(&rows.map(|(name, _)| variable_key(name))).await?;
            for ((name, value), _) in rows
                .into_iter()
                .zip(stored)
                .filter(|(_, stored)| stored.is_none())
            {
                txn.put(variable_key(name), value, Check::Unchanged)?;
            }
            Ok(())
        })
    })
    .await
}
