//! Reads variables whose values are computed from session or schema state instead of being stored by SET.

use ilmenite_catalog::ReadOnly;
use ilmenite_error::{Error, Result, WarningLevel};
use ilmenite_types::Collation;
use ilmenite_vars::{DATABASE_CHARSET, DATABASE_COLLATION, Scope, find};

use crate::context::SessionContext;

impl SessionContext {
    /// Returns the value of a computed variable, or `None` if the variable is not computed. Reading a
    /// variable that reflects session state in global scope is an error.
    pub fn computed(&self, name: &str, scope: Scope) -> Result<Option<String>> {
        let (_, def) = find(name)?;
        if let Some(text) = self.schema_variable(def.name) {
            return Ok(Some(text.to_owned()));
        }
        if let Some(text) = self.binary_log_variable(def.name)? {
            return Ok(Some(text));
        }
        if scope != Scope::Global
            && matches!(def.name, DATABASE_COLLATION | DATABASE_CHARSET)
            && let Some(collation) = self.database_collation()
        {
            return Ok(Some(match def.name {
                DATABASE_COLLATION => collation.name().to_owned(),
                _ => collation.charset().name.to_owned(),
            }));
        }
        let found = self.computed_variable(def.name);
        if found.is_some() && scope == Scope::Global {
            return Err(Error::wrong_variable_scope(def.name, "SESSION"));
        }
        Ok(found)
    }

    /// Returns the value of a variable that is stored in the schema, so that changes take effect on all nodes
    /// together.
    fn schema_variable(&self, name: &str) -> Option<&'static str> {
        let on = match name {
            "read_only" => self.engine.catalog.view().read_only() >= ReadOnly::Users,
            "super_read_only" => self.engine.catalog.view().read_only() == ReadOnly::Everybody,
            _ => return None,
        };
        Some(if on { "ON" } else { "OFF" })
    }

    /// Returns the value of a variable that describes the binary log, if the log is on. The log determines
    /// these values, whatever SET has stored.
    fn binary_log_variable(&self, name: &str) -> Result<Option<String>> {
        let view = self.engine.catalog.view();
        let Some(log) = view.binary_log() else {
            return Ok(None);
        };
        Ok(Some(match name {
            "enforce_gtid_consistency"
            | "gtid_mode"
            | "log_bin"
            | "log_replica_updates"
            | "log_slave_updates" => "ON".to_owned(),
            "binlog_format" => "ROW".to_owned(),
            "binlog_row_image" => "FULL".to_owned(),
            "server_id" => log.server_id.to_string(),
            "server_uuid" => log.server_uuid.clone(),
            // These need a read from the store, for which the caller must use `gtid_variable`.
            "gtid_executed" | "gtid_purged" => {
                return Err(Error::not_supported_yet(format!("@@{name} in this statement")));
            }
            _ => return Ok(None),
        }))
    }

    /// Returns the default collation of the current database.
    fn database_collation(&self) -> Option<Collation> {
        let view = self.schema();
        let schema = view.schema(self.database.as_deref()?)?;
        Some(Collation::stored(&schema.charset, &schema.collate))
    }

    fn computed_variable(&self, name: &str) -> Option<String> {
        Some(match name {
            "last_insert_id" | "identity" => self.last_insert_id.to_string(),
            "tidb_current_ts" => self.txn.start_ts().map_or(0, |ts| ts.0).to_string(),
            "pseudo_thread_id" => self.connection_id.to_string(),
            "warning_count" => self.warnings.count().to_string(),
            "error_count" => {
                let kept = self.warnings.kept().iter();
                kept.filter(|w| w.level == WarningLevel::Error)
                    .count()
                    .to_string()
            }
            "timestamp" => match self.vars.fixed_timestamp {
                Some(fixed) => fixed.to_string(),
                None => format!("{:.6}", self.statement.now.as_microsecond() as f64 / 1e6),
            },
            _ => return None,
        })
    }
}
