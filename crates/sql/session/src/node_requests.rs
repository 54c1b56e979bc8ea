//! Cluster-wide requests between nodes: KILL of a connection on any node, collection of process lists and
//! statement summaries, and propagation of settings.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use ilmenite_alter::JobId;
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{CallHandler, CallResponse, NodeInfo, NodeRole, TableId};
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_executor::StopReason;
use ilmenite_plan::Privilege;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::connection_ids::ConnectionIds;
use crate::context::SessionContext;
use crate::dump::DumpClient;
use crate::node_services::NodeServices;
use crate::registry::Process;
use crate::secrets::KeyRequest;

/// The maximum total size of SQL text in one node's response.
const STATEMENTS_BYTES: usize = 2 << 20;
/// The time limit for a settings change to reach all nodes. Within this time, a live node polls the settings
/// even if it was not notified. The limit is shorter than the response timeout `ANSWER`.
const SPREAD: std::time::Duration = std::time::Duration::from_secs(4);
/// The maximum time that this node spends on another node's request to flush modified row counts before it
/// responds. The limit exists because other requests to this node wait in the meantime.
const TELLING: std::time::Duration = std::time::Duration::from_secs(2);
/// The timeout for responses from other nodes. A node responds within milliseconds unless all of its CPUs are
/// busy.
const ANSWER: std::time::Duration = std::time::Duration::from_secs(10);
/// The response timeout for a node that appears to be dead, which is shorter than the normal timeout. It
/// applies only to requests for which a missing response is harmless.
const ANSWER_OVERDUE: std::time::Duration = std::time::Duration::from_secs(3);

#[derive(Debug, Serialize, Deserialize)]
pub enum NodeRequest {
    Kill(Kill),
    /// Requests the connections of one user, or of all users if `None`.
    Processes(Option<String>),
    /// Requests the statement summary of one user, or of all users if `None`.
    Statements(Option<String>),
    SlowStatements(Option<String>),
    IndexUses,
    /// Requests the open transactions that have used any of these tables.
    UsersOf(Vec<TableId>),
    WrittenKeys,
    /// Asks the node to flush its modified row counts to the store and to confirm that it has. The counts are
    /// not sent in the response, because a response can be lost.
    TellWrittenRows,
    SettingsVersion,
    NodeSettings,
    /// Ends the binary log dumps of a replica that has connected again.
    SupersedeDumps(DumpClient),
    /// Requests the key of a stored secret.
    SecretKey(KeyRequest),
    /// Asks the node to work on the open branches of a job. It responds immediately.
    RunBranches(JobId),
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Kill {
    id: u64,
    query_only: bool,
    /// Restricts the KILL to a connection of this user. `None` allows any user's connection.
    only_of: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum KillOutcome {
    Done,
    Unknown,
    Denied,
}

/// An open transaction that has used a table.
#[derive(Serialize, Deserialize)]
pub struct TableUser {
    pub connection_id: u64,
    pub user: String,
    pub seconds: u64,
}

impl NodeServices {
    /// Returns the handler for requests from other nodes.
    pub fn answerer(this: Weak<NodeServices>) -> CallHandler {
        Arc::new(move |question: String| -> CallResponse {
            let engine = this.upgrade();
            Box::pin(async move {
                match engine {
                    Some(engine) => engine.answer(&question).await.unwrap_or_default(),
                    None => String::new(),
                }
            })
        })
    }

    /// Handles one request. Returns `None` for a request that this version does not understand, which the
    /// sender receives as an unparsable response.
    async fn answer(self: Arc<Self>, question: &str) -> Option<String> {
        let question: NodeRequest = serde_json::from_str(question).ok()?;
        match question {
            NodeRequest::Kill(kill) => serde_json::to_string(&self.kill(&kill)),
            NodeRequest::Processes(user) => serde_json::to_string(&self.processes(user.as_deref())),
            NodeRequest::Statements(account) => serde_json::to_string(
                &self
                    .summary
                    .statements(account.as_deref())
                    .within(STATEMENTS_BYTES),
            ),
            NodeRequest::SlowStatements(account) => {
                serde_json::to_string(&self.summary.slow_statements(account.as_deref()))
            }
            NodeRequest::IndexUses => serde_json::to_string(&self.summary.index_uses()),
            NodeRequest::UsersOf(tables) => serde_json::to_string(&self.users_of(&tables)),
            NodeRequest::WrittenKeys => serde_json::to_string(&self.written_rows.keys.minutes()),
            NodeRequest::TellWrittenRows => {
                // Run the flush as a separate task, so that it completes even if this request times out.
                let telling = tokio::spawn(async move { self.flush_written_rows().await });
                let told = tokio::time::timeout(TELLING, telling).await;
                serde_json::to_string(&matches!(told, Ok(Ok(Ok(())))))
            }
            NodeRequest::SettingsVersion => serde_json::to_string(&self.settings_version()),
            NodeRequest::NodeSettings => serde_json::to_string(&self.node_settings()),
            NodeRequest::SecretKey(request) => serde_json::to_string(&request.answer(&self.keys)),
            NodeRequest::SupersedeDumps(client) => {
                self.supersede_dumps(&client);
                serde_json::to_string(&())
            }
            NodeRequest::RunBranches(job) => {
                let ddl = self.ddl.clone();
                tokio::spawn(async move {
                    if let Err(error) = ddl.run_branches(job, &CancellationToken::new()).await {
                        tracing::warn!(job, %error, "cannot take part in a backfill");
                    }
                });
                serde_json::to_string(&())
            }
        }
        .ok()
    }

    /// Asks the other SQL nodes of a service scope to work on the open branches of `job`. An empty scope has all nodes.
    pub async fn offer_branches(&self, job: JobId, scope: &str) -> Result<()> {
        if self.store.exclusive() {
            return Ok(());
        }
        let mut nodes = self.catalog.live_nodes().await?;
        nodes.retain(|node| node.role == NodeRole::Sql && node.id != self.catalog.node_id());
        nodes.retain(|node| scope.is_empty() || node.service_scope == scope);
        self.ask(&nodes, &NodeRequest::RunBranches(job)).await.map(drop)
    }

    pub fn users_of(&self, tables: &[TableId]) -> Vec<TableUser> {
        let open = self.catalog.open_transactions().into_iter();
        let users = open.filter(|open| open.tables.iter().any(|used| tables.contains(&used.table.id)));
        users
            .map(|open| TableUser {
                connection_id: open.connection_id,
                user: open.user.to_string(),
                seconds: open.age.as_secs(),
            })
            .collect()
    }

    fn supersede_dumps(&self, client: &DumpClient) {
        for session in self.sessions() {
            session.dump.supersede(client);
        }
    }

    /// Kills a connection on any node, or only its statement. With `only_of`, it must be that user's.
    pub async fn kill_anywhere(&self, id: u64, query_only: bool, only_of: Option<String>) -> Result<()> {
        let kill = Kill {
            id,
            query_only,
            only_of,
        };
        let mut killed = self.kill(&kill);
        if killed == KillOutcome::Unknown
            && let Some(number) = ConnectionIds::node_of(id)
        {
            killed = self.kill_elsewhere(number, kill).await?;
        }
        match killed {
            KillOutcome::Done => Ok(()),
            KillOutcome::Unknown => Err(Error::no_such_thread(id)),
            KillOutcome::Denied => Err(Error::kill_denied(id)),
        }
    }

    async fn kill_elsewhere(&self, number: u16, kill: Kill) -> Result<KillOutcome> {
        let catalog = &self.catalog;
        let mut nodes = catalog.live_nodes().await?;
        nodes.retain(|node| node.number == number && node.id != catalog.node_id());
        let Some(node) = nodes.first() else {
            return Ok(KillOutcome::Unknown);
        };
        let answers = self.ask(&nodes, &NodeRequest::Kill(kill)).await?;
        let killed = answers.get(&node.id).and_then(|a| serde_json::from_str(a).ok());
        killed.ok_or_else(|| {
            let address = &node.address;
            Error::other(
                ErrorClass::Transient,
                format!(
                    "node {address}, which serves the connection, did not respond to KILL; the connection \
                     may still be running"
                ),
            )
        })
    }

    fn kill(&self, kill: &Kill) -> KillOutcome {
        let Some(session) = self.registry.get(kill.id) else {
            return KillOutcome::Unknown;
        };
        if kill.only_of.as_ref().is_some_and(|user| session.user != *user) {
            return KillOutcome::Denied;
        }
        if kill.query_only {
            session.stop_statement(StopReason::Killed);
        } else {
            session.kill();
        }
        KillOutcome::Done
    }

    /// Returns this node's process list for a cluster-wide listing. Long statements are truncated so that the
    /// response stays within its size limit.
    fn processes(&self, user: Option<&str>) -> Vec<Process> {
        let sessions = self.sessions();
        let each = STATEMENTS_BYTES / sessions.len().max(1);
        let of_user = |process: &Process| user.is_none_or(|user| process.user == user);
        let mut processes: Vec<Process> = sessions.iter().map(|s| s.process()).filter(of_user).collect();
        for process in &mut processes {
            if let Some(text) = process.statement.as_mut().filter(|text| text.len() > each) {
                *text = text[..text.floor_char_boundary(each)].into();
            }
        }
        processes
    }

    pub(crate) async fn ask(
        &self,
        nodes: &[NodeInfo],
        question: &NodeRequest,
    ) -> Result<BTreeMap<String, String>> {
        let if_overdue = match question {
            NodeRequest::Kill(_) | NodeRequest::SettingsVersion => ANSWER,
            _ => ANSWER_OVERDUE,
        };
        let question = serde_json::to_string(question).map_err(|e| Error::bug(e.to_string()))?;
        Ok(self.catalog.call(nodes, &question, ANSWER, if_overdue).await?)
    }
}

impl SessionContext {
    /// Returns the user whose connections this session may see, as in MySQL, or `None` if it may see all.
    pub fn only_of(&self) -> Option<&str> {
        let sees_all = self.privileges.grants.has(Privilege::Process, "", "");
        (!sees_all).then_some(&self.user)
    }

    /// Returns the account whose finished statements this session may see, or `None` if it may see all.
    pub fn only_account(&self) -> Option<&str> {
        self.only_of().map(|_| &*self.users.account)
    }

    /// Returns the user whose connections this session may kill, or `None` if it may kill those of all users.
    pub fn kills_only(&self) -> Option<String> {
        let may_kill_all = self.check(Privilege::ConnectionAdmin, "", "").is_ok();
        (!may_kill_all).then(|| self.user.clone())
    }

    /// Runs KILL for a connection on any node. Fails with error 1094 if the connection does not exist, or
    /// 1095 if the user may not kill it.
    pub async fn kill(&self, id: u64, query_only: bool) -> Result<()> {
        let killing = self.engine.kill_anywhere(id, query_only, self.kills_only());
        match self.engine.registry.get(id) {
            // A session that kills itself must still get its outcome.
            Some(_) => killing.await,
            None => self.statement.until_stopped(killing).await,
        }
    }

    /// Ends the running binary log dumps of `client` on all nodes that respond.
    pub async fn supersede_dumps(&self, client: &DumpClient) -> Result<()> {
        self.engine.supersede_dumps(client);
        let request = NodeRequest::SupersedeDumps(client.clone());
        self.ask_all((), request).await.map(drop)
    }

    /// Returns the connections of one user, or of all users, on all nodes, each with its node's address. A
    /// node that did not respond has a single entry with `None`.
    pub async fn cluster_processes(&self, user: Option<&str>) -> Result<Vec<(String, Option<Process>)>> {
        let question = NodeRequest::Processes(user.map(str::to_string));
        let mut all = Vec::new();
        for (address, processes) in self.ask_all(self.engine.processes(user), question).await? {
            match processes {
                Some(found) => all.extend(found.into_iter().map(|p| (address.clone(), Some(p)))),
                None => all.push((address, None)),
            }
        }
        Ok(all)
    }

    /// Sends a request to all other SQL nodes, and returns their responses and this node's `own` response,
    /// each with the node's address. `None` means that the node did not respond. Workers are not asked,
    /// because they have no sessions and a statement must not wait for a worker that has died.
    pub async fn ask_all<T: DeserializeOwned>(
        &self,
        own: T,
        question: NodeRequest,
    ) -> Result<Vec<(String, Option<T>)>> {
        let catalog = &self.engine.catalog;
        let mut all = vec![(catalog.node_info().address, Some(own))];
        if self.engine.store.exclusive() {
            return Ok(all);
        }
        let others = async {
            let mut nodes = catalog.live_nodes().await?;
            nodes.retain(|node| node.role == NodeRole::Sql && node.id != catalog.node_id());
            let answers = self.engine.ask(&nodes, &question).await?;
            Ok::<_, Error>((nodes, answers))
        };
        let (nodes, answers) = self.statement.until_stopped(others).await?;
        for node in nodes {
            let answer = answers.get(&node.id).and_then(|a| serde_json::from_str(a).ok());
            all.push((node.address, answer));
        }
        Ok(all)
    }

    /// Waits until a stored change to accounts, variables or bindings is in effect on all SQL nodes. Adds a
    /// warning if that takes too long.
    pub async fn spread_settings(&mut self) -> Result<()> {
        self.engine.load_settings().await?;
        let version = self.engine.settings_version();
        let everywhere = async {
            loop {
                let all = self.ask_all(version, NodeRequest::SettingsVersion).await?;
                // A node whose response cannot be parsed is running an older version, so do not wait for it.
                if all
                    .iter()
                    .all(|(_, known)| known.is_none_or(|known| known >= version))
                {
                    return Ok::<(), Error>(());
                }
                tokio::time::sleep(SPREAD / 100).await;
            }
        };
        if !matches!(tokio::time::timeout(SPREAD, everywhere).await, Ok(Ok(()))) {
            let said = "The change is stored, but not every node has confirmed it yet; some nodes may still use \
                 the previous settings";
            self.warnings.push(WarningLevel::Warning, code::unknown, said);
        }
        Ok(())
    }
}
