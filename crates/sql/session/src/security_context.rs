//! Switches a session to the privileges of a stored program's definer, and back.

use std::sync::Arc;

use ilmenite_auth::UserPrivileges;
use ilmenite_catalog::Definer;
use ilmenite_error::Result;
use ilmenite_expr::UserNames;

use crate::context::{SessionContext, names};

/// The account whose privileges apply to a session's statements.
#[derive(Clone)]
pub struct SecurityContext {
    pub privileges: Arc<UserPrivileges>,
    users: Arc<UserNames>,
}

impl SessionContext {
    /// Returns the security context of a program's definer, with its default roles. Fails with error 1449 if
    /// the account does not exist.
    pub fn security_context_of(&self, definer: &Definer) -> Result<SecurityContext> {
        let privileges = self.definer_privileges(definer)?;
        Ok(SecurityContext {
            users: names(&self.user, &self.host, &privileges),
            privileges,
        })
    }

    /// Exchanges the session's security context with `other`. A second call restores it.
    pub fn swap_security_context(&mut self, other: &mut SecurityContext) {
        std::mem::swap(&mut self.privileges, &mut other.privileges);
        std::mem::swap(&mut self.users, &mut other.users);
        self.sequences.act_as(self.privileges.clone());
    }
}
