//! Handles the protocol commands with which a replica reads this server's binary log.

use futures::future::BoxFuture;
use ilmenite_error::Result;
use ilmenite_plan::Privilege;
use ilmenite_source::serve::{Dump, register_replica};

use crate::Session;

impl Session {
    /// Handles `COM_REGISTER_SLAVE`.
    pub fn register_replica(&mut self, payload: &[u8]) -> Result<()> {
        self.check_command_allowed()?;
        register_replica(&self.ctx, &self.entry.dump, payload)
    }

    /// Handles `COM_BINLOG_DUMP` or `COM_BINLOG_DUMP_GTID`. The dump counts as the session's running
    /// statement until the session closes, so that KILL QUERY reaches it.
    pub fn start_dump<'a>(&'a mut self, command: u8, payload: &'a [u8]) -> BoxFuture<'a, Result<Dump>> {
        Box::pin(async move {
            self.check_command_allowed()?;
            self.ctx.renew_statement("".into());
            self.entry.begin(self.ctx.statement.clone(), &self.ctx.database);
            let starting = Dump::start(&self.ctx, &self.entry.dump, command, payload);
            self.ctx.statement.until_stopped(starting).await
        })
    }

    /// Fails if the session's dump was interrupted, or if its account may no longer read the log.
    pub fn check_dump(&mut self) -> Result<()> {
        self.ctx.statement.check()?;
        self.check_command_allowed()?;
        self.ctx.check(Privilege::ReplicationSlave, "", "")
    }
}
