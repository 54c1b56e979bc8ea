//! The isolation level and access mode of a connection's open or next transaction.

use ilmenite_vars::{Isolation, TypedVars};

use super::SessionTxn;

/// The characteristics that SET TRANSACTION without SESSION or GLOBAL specifies for the next transaction
/// only.
#[derive(Debug, Clone, Copy, Default)]
pub struct Characteristics {
    pub isolation: Option<Isolation>,
    pub read_only: Option<bool>,
}

impl SessionTxn {
    /// Merges the characteristics from SET TRANSACTION into those of the next transaction.
    pub fn set_next(&mut self, asked: Characteristics) {
        self.next.isolation = asked.isolation.or(self.next.isolation);
        self.next.read_only = asked.read_only.or(self.next.read_only);
    }

    /// Discards the characteristics set for the next transaction. COMMIT and ROLLBACK do this even if that
    /// transaction has not begun.
    pub fn forget_next(&mut self) {
        self.next = Characteristics::default();
    }

    /// Returns the open transaction's characteristics, for starting a chained transaction.
    pub fn characteristics(&self) -> Characteristics {
        self.open
            .as_ref()
            .map_or_else(Characteristics::default, |open| Characteristics {
                isolation: Some(open.isolation),
                read_only: Some(open.read_only),
            })
    }

    /// Discards the next transaction's value for a session variable that has just been set.
    pub fn forget_next_of(&mut self, variable: &str) {
        match variable {
            "transaction_isolation" => self.next.isolation = None,
            "transaction_read_only" => self.next.read_only = None,
            _ => {}
        }
    }

    /// Returns whether the open transaction, or else the next one, is READ ONLY.
    pub fn runs_read_only(&self, vars: &TypedVars) -> bool {
        match &self.open {
            Some(open) => open.read_only,
            None => self.next.read_only.unwrap_or(vars.transaction_read_only),
        }
    }
}
