//! Privileges on stored procedures and functions.

use std::collections::BTreeMap;

use ilmenite_catalog::{Definer, RoutineInfo, RoutineKind};
use ilmenite_error::{Error, Result};
use ilmenite_plan::Privilege;

use super::{EffectivePrivileges, Grants, PrivilegeSet, UserPrivileges};

/// The grants on routines of one kind, keyed by lowercase database and routine name.
pub(super) type RoutineGrants = BTreeMap<String, BTreeMap<String, PrivilegeSet>>;

impl Grants {
    /// Returns the privileges that were granted on the routine itself.
    pub fn on_routine(&self, database: &str, kind: RoutineKind, name: &str) -> PrivilegeSet {
        let grants = match kind {
            RoutineKind::Procedure => &self.procedures,
            RoutineKind::Function => &self.functions,
        };
        let routines = grants.get(&database.to_lowercase());
        let set = routines.and_then(|routines| routines.get(&name.to_lowercase()));
        set.copied().unwrap_or_default()
    }

    /// Replaces the privileges that are granted on the routine itself.
    pub fn set_routine(&mut self, database: &str, kind: RoutineKind, name: &str, set: PrivilegeSet) {
        let grants = match kind {
            RoutineKind::Procedure => &mut self.procedures,
            RoutineKind::Function => &mut self.functions,
        };
        let routines = grants.entry(database.to_lowercase()).or_default();
        routines.insert(name.to_lowercase(), set);
        routines.retain(|_, set| !set.is_empty());
        grants.retain(|_, routines| !routines.is_empty());
    }

    /// Adds privileges to those that are granted on the routine itself.
    pub fn add_routine(&mut self, database: &str, kind: RoutineKind, name: &str, set: PrivilegeSet) {
        let all = self.on_routine(database, kind, name).union(set);
        self.set_routine(database, kind, name, all);
    }

    /// Iterates over all routine-level grants as (database, kind, routine, privileges).
    pub fn each_routine(&self) -> impl Iterator<Item = (&str, RoutineKind, &str, PrivilegeSet)> {
        let kinds = [
            (RoutineKind::Procedure, &self.procedures),
            (RoutineKind::Function, &self.functions),
        ];
        kinds.into_iter().flat_map(|(kind, grants)| {
            grants.iter().flat_map(move |(database, routines)| {
                let routines = routines.iter();
                routines.map(move |(name, set)| (database.as_str(), kind, name.as_str(), *set))
            })
        })
    }
}

impl EffectivePrivileges {
    /// Returns whether `privilege` is granted globally, on the database, or on the routine itself.
    pub fn has_routine(&self, privilege: Privilege, database: &str, kind: RoutineKind, name: &str) -> bool {
        let mut all = self.0.iter();
        self.has(privilege, database, "")
            || all.any(|grants| grants.on_routine(database, kind, name).has(privilege))
    }
}

impl UserPrivileges {
    /// Checks a privilege on a routine. Fails with error 1370 if it is missing.
    pub fn check_routine(
        &self,
        privilege: Privilege,
        database: &str,
        kind: RoutineKind,
        name: &str,
    ) -> Result<()> {
        if self.grants.has_routine(privilege, database, kind, name) {
            return Ok(());
        }
        let command = match privilege {
            Privilege::GrantOption => "grant".to_owned(),
            other => other.as_str().to_lowercase(),
        };
        let routine = format!("{database}.{name}");
        Err(Error::routine_access_denied(
            command,
            &self.user,
            &self.account_host,
            routine,
        ))
    }

    /// Returns whether `definer` names this account.
    pub fn is_definer(&self, definer: &Definer) -> bool {
        self.user == definer.user && self.account_host.eq_ignore_ascii_case(&definer.host)
    }

    /// Returns whether the user may read the bodies of all routines.
    pub fn sees_all_routine_bodies(&self) -> bool {
        self.grants.has(Privilege::Select, "", "") || self.grants.has(Privilege::ShowRoutine, "", "")
    }

    pub fn sees_routine_body(&self, routine: &RoutineInfo) -> bool {
        self.is_definer(&routine.context.definer) || self.sees_all_routine_bodies()
    }

    /// Returns whether the user may see that the routine exists, and its parameters and characteristics.
    pub fn sees_routine(&self, database: &str, routine: &RoutineInfo) -> bool {
        let has = |privilege| {
            self.grants
                .has_routine(privilege, database, routine.kind, &routine.name.lower)
        };
        let revealing = [
            Privilege::Execute,
            Privilege::AlterRoutine,
            Privilege::CreateRoutine,
        ];
        self.sees_routine_body(routine) || revealing.into_iter().any(has)
    }
}
