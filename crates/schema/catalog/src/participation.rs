//! Controls this node's part in distributed tasks: when it may start a subtask, and which nodes run the tasks
//! that it submits.

use crate::error::Result;
use crate::{Catalog, NodeRole};

impl Catalog {
    pub fn role(&self) -> NodeRole {
        self.config.role
    }

    /// Prepares a worker for running a subtask: waits until the worker has started, and loads the newest
    /// schema version. The DDL owner did not wait for workers when it changed the schema for the subtask's
    /// job. On a SQL node, the call returns immediately.
    pub async fn catch_up(&self) -> Result<()> {
        if self.role() == NodeRole::Sql {
            return Ok(());
        }
        let mut is_starting = self.is_starting.subscribe();
        // The wait cannot fail, because `self` holds the sender.
        let _ = is_starting.wait_for(|is_starting| !is_starting).await;
        self.refresh().await
    }

    /// Makes `catch_up` wait while `is_starting` is true. A worker claims subtasks as soon as it has joined,
    /// but they must not run before the process has applied the global variables and can reach other nodes.
    pub fn set_starting(&self, is_starting: bool) {
        self.is_starting.send_replace(is_starting);
    }

    /// Returns the service scope of the nodes that run the tasks submitted on this node. An empty scope means
    /// all nodes.
    pub fn task_scope(&self) -> String {
        let chosen = self.task_scope.lock().clone();
        match chosen.is_empty() {
            true => self.service_scope(),
            false => chosen,
        }
    }

    /// Sets the result of `task_scope`. With an empty `scope`, tasks use this node's own service scope.
    pub fn set_task_scope(&self, scope: &str) {
        scope.clone_into(&mut self.task_scope.lock());
    }
}
