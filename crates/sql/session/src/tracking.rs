//! Session state tracking: the changes that the next OK packet reports. Drivers use them to follow the character
//! set, the current database and other settings that the application changes with SQL.

use ilmenite_executor::SessionChange;
use ilmenite_vars::{Globals, Scope, SessionVars, VARIABLES};

/// The assignments since the last report, including those that did not change a value.
#[derive(Debug, Default)]
pub struct UnreportedChanges {
    /// Positions in `VARIABLES`, without duplicates.
    variables: Vec<usize>,
    schema: bool,
}

impl UnreportedChanges {
    pub fn note_variable(&mut self, at: usize) {
        if !self.variables.contains(&at) {
            self.variables.push(at);
        }
    }

    pub fn note_schema(&mut self) {
        self.schema = true;
    }

    /// Returns the unreported changes that `session_track_system_variables` and `session_track_schema` select, and
    /// forgets all of them.
    pub fn take(
        &mut self,
        vars: &SessionVars,
        globals: &Globals,
        database: Option<&str>,
    ) -> Vec<SessionChange> {
        let UnreportedChanges { variables, schema } = std::mem::take(self);
        if variables.is_empty() && !schema {
            return Vec::new();
        }
        let value_of = |name| vars.get(globals, name, Scope::Any).ok();
        let tracked = value_of("session_track_system_variables").unwrap_or_default();
        let mut changes = Vec::new();
        for at in variables {
            // A variable is reported by the name in the list, which may be an alias.
            let names = tracked.split(',').map(str::trim).filter_map(|name| match name {
                "*" => Some(at),
                _ => ilmenite_vars::position(name)
                    .filter(|_| ilmenite_vars::find(name).is_ok_and(|of| of.0 == at)),
            });
            changes.extend(names.filter_map(|named| {
                let name = VARIABLES[named].name;
                let value = value_of(name)?;
                Some(SessionChange::Variable { name, value })
            }));
        }
        changes.dedup();
        if schema && value_of("session_track_schema").as_deref() == Some("ON") {
            changes.push(SessionChange::Schema(database.unwrap_or_default().to_owned()));
        }
        changes
    }
}
