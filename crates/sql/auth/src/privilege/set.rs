//! A set of privileges, represented as a bitmask.

use ilmenite_plan::Privilege;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PrivilegeSet(u64);

impl PrivilegeSet {
    pub const NONE: PrivilegeSet = PrivilegeSet(0);

    pub fn of(privileges: impl IntoIterator<Item = Privilege>) -> Self {
        PrivilegeSet(privileges.into_iter().fold(0, |set, p| set | 1 << p as u8))
    }

    fn all(which: impl Fn(Privilege) -> bool) -> Self {
        let all = Privilege::ALL.iter().copied();
        PrivilegeSet::of(all.filter(|p| *p != Privilege::GrantOption && which(*p)))
    }

    /// Returns the privileges that ALL PRIVILEGES grants on `*.*`. They include SUPER, which implies every
    /// dynamic privilege.
    pub fn all_global() -> Self {
        PrivilegeSet::all(|p| !p.is_dynamic())
    }

    /// Returns the privileges that ALL PRIVILEGES grants on a database.
    pub fn all_database() -> Self {
        PrivilegeSet::all(|p| !p.is_administrative())
    }

    /// Returns the privileges that ALL PRIVILEGES grants on a table.
    pub fn all_table() -> Self {
        PrivilegeSet::all(Privilege::applies_to_table)
    }

    /// Returns the dynamic privileges in this set.
    pub fn dynamic(self) -> Self {
        PrivilegeSet::of(self.iter().filter(|p| p.is_dynamic()))
    }

    pub fn has(self, privilege: Privilege) -> bool {
        self.0 & (1 << privilege as u8) != 0
    }

    pub fn is_empty(&self) -> bool {
        self.0 == 0
    }

    pub fn union(self, other: PrivilegeSet) -> PrivilegeSet {
        PrivilegeSet(self.0 | other.0)
    }

    pub fn minus(self, other: PrivilegeSet) -> PrivilegeSet {
        PrivilegeSet(self.0 & !other.0)
    }

    pub fn contains(self, other: PrivilegeSet) -> bool {
        self.0 & other.0 == other.0
    }

    pub fn iter(self) -> impl Iterator<Item = Privilege> {
        Privilege::ALL.iter().copied().filter(move |p| self.has(*p))
    }
}
