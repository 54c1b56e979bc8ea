//! Reads `gtid_executed` and `gtid_purged`. Unlike other variables, they are read from the store when a
//! statement asks for them.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_plan::UsedVariables;
use ilmenite_vars::Scope;

use crate::context::SessionContext;

/// The values of the GTID variables that a statement uses, by name.
pub(crate) type GtidValues = Vec<(String, Arc<str>)>;

pub fn is_gtid_variable(name: &str) -> bool {
    matches!(name, "gtid_executed" | "gtid_purged")
}

impl SessionContext {
    /// Returns the value of a variable for which `is_gtid_variable` is true. `gtid_executed` waits until the
    /// binary log has every transaction that committed earlier.
    pub async fn gtid_variable(&self, name: &str) -> Result<Arc<str>> {
        let Some(gtids) = self.engine.gtids.get() else {
            return self.variable(name, Scope::Global);
        };
        let reading = match name {
            "gtid_executed" => gtids.executed(),
            _ => gtids.purged(),
        };
        Ok(self.statement.until_stopped(reading).await?.into())
    }

    pub(crate) async fn gtid_values(&self, used: &UsedVariables) -> Result<GtidValues> {
        let mut values = Vec::new();
        for (name, _) in used.system.iter().filter(|(name, _)| is_gtid_variable(name)) {
            values.push((name.clone(), self.gtid_variable(name).await?));
        }
        Ok(values)
    }
}
