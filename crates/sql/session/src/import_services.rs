//! Gives the expressions of an import job access to the node's sequences, named locks and variables.

use std::sync::Arc;

use ilmenite_auth::{Account, UserPrivileges};
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::Catalog;
use ilmenite_error::Result;
use ilmenite_expr::{Sequences, UserLocks, Variables};
use ilmenite_import::ExpressionServices;
use ilmenite_plan::UsedVariables;
use ilmenite_types::FieldType;
use ilmenite_vars::{Globals, SessionVars};

use crate::connection_ids::ConnectionIds;
use crate::registry::Registry;
use crate::roles::{definer_privileges, with_mandatory_roles};
use crate::sequences::SessionSequences;
use crate::statement_variables::{variable_type, variables_without_session};
use crate::user_locks::UserLockTable;
use crate::version::{SERVER_VERSION, SERVER_VERSION_DETAIL};

/// The state that imports share with the node's sessions. All of it exists before the node runs any job.
#[derive(Clone)]
pub(crate) struct ImportServices {
    pub catalog: Arc<Catalog>,
    pub globals: Arc<Globals>,
    pub user_locks: Arc<UserLockTable>,
    pub connection_ids: Arc<ConnectionIds>,
    pub registry: Arc<Registry>,
}

impl ImportServices {
    pub(crate) fn new(catalog: Arc<Catalog>, globals: Arc<Globals>) -> Self {
        ImportServices {
            user_locks: Arc::new(UserLockTable::new(&catalog)),
            connection_ids: Arc::new(ConnectionIds::new(catalog.node_number())),
            registry: Arc::default(),
            catalog,
            globals,
        }
    }
}

#[boxed_async]
impl ExpressionServices for ImportServices {
    async fn sequences(&self, account: &str) -> Result<Arc<dyn Sequences>> {
        // Read the accounts from the store, because a job can resume before the node has cached them.
        let accounts = with_mandatory_roles(&self.globals, Account::load_all(&self.catalog).await?);
        let (user, host) = account.rsplit_once('@').unwrap_or_default();
        let privileges = definer_privileges(&self.globals, &accounts, user, host);
        let privileges = Arc::new(privileges.unwrap_or_else(UserPrivileges::none));
        Ok(Arc::new(SessionSequences::new(self.catalog.clone(), privileges)))
    }

    fn locks(&self) -> Arc<dyn UserLocks> {
        self.user_locks.clone()
    }

    fn new_connection_id(&self) -> u64 {
        self.connection_ids.next(|id| self.registry.get(id).is_some())
    }

    fn abandon_locks(&self, connection_id: u64) {
        self.user_locks.abandon_all(connection_id);
    }

    fn variable_type(&self, name: &str) -> Result<FieldType> {
        variable_type(name)
    }

    fn variables(&self, vars: &SessionVars, used: &UsedVariables) -> Result<Arc<dyn Variables>> {
        variables_without_session(vars, &self.globals, used)
    }

    fn versions(&self) -> (&'static str, &'static str) {
        (SERVER_VERSION, SERVER_VERSION_DETAIL)
    }
}
