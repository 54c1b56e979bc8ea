//! A session's access to sequences: NEXTVAL, LASTVAL and SETVAL.

use std::collections::HashMap;
use std::sync::Arc;

use ilmenite_auth::UserPrivileges;
use ilmenite_catalog::{Catalog, TableId};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{SequenceFuture, Sequences};
use ilmenite_plan::{Privilege, PrivilegeChecker};
use ilmenite_types::Datum;
use parking_lot::Mutex;

pub struct SessionSequences {
    catalog: Arc<Catalog>,
    privileges: Mutex<Arc<UserPrivileges>>,
    /// The last value that this session obtained from each sequence.
    last: Mutex<HashMap<TableId, i64>>,
}

impl SessionSequences {
    pub(crate) fn new(catalog: Arc<Catalog>, privileges: Arc<UserPrivileges>) -> Self {
        SessionSequences {
            catalog,
            privileges: Mutex::new(privileges),
            last: Mutex::default(),
        }
    }

    pub(crate) fn act_as(&self, privileges: Arc<UserPrivileges>) {
        *self.privileges.lock() = privileges;
    }

    pub(crate) fn forget(&self) {
        self.last.lock().clear();
    }

    fn find(&self, [database, name]: &[String; 2], privilege: Privilege) -> Result<TableId> {
        let privileges = self.privileges.lock().clone();
        PrivilegeChecker::check(&*privileges, privilege, database, name)?;
        let view = self.catalog.view();
        if privilege == Privilege::Insert {
            privileges.check_may_write(view.read_only())?;
        }
        match view.table(database, name) {
            None => Err(Error::no_such_table(database, name)),
            Some(table) if table.sequence.is_none() => {
                Err(Error::wrong_object(format!("{database}.{name}"), "SEQUENCE"))
            }
            Some(table) => {
                view.check_usable(table)?;
                Ok(table.id)
            }
        }
    }
}

impl Sequences for SessionSequences {
    fn next(self: Arc<Self>, name: [String; 2]) -> SequenceFuture {
        Box::pin(async move {
            let id = self.find(&name, Privilege::Insert)?;
            let Some(value) = self.catalog.next_value(id).await? else {
                return Err(Error::sequence_run_out(name.join(".")));
            };
            self.last.lock().insert(id, value);
            Ok(Datum::Int(value))
        })
    }

    fn last(&self, name: [String; 2]) -> Result<Datum> {
        let id = self.find(&name, Privilege::Select)?;
        let last = self.last.lock().get(&id).copied();
        Ok(last.map_or(Datum::Null, Datum::Int))
    }

    fn set(self: Arc<Self>, name: [String; 2], value: i64, is_used: bool) -> SequenceFuture {
        Box::pin(async move {
            let id = self.find(&name, Privilege::Insert)?;
            let moved = self.catalog.set_value(id, value, is_used).await?;
            Ok(if moved { Datum::Int(value) } else { Datum::Null })
        })
    }
}
