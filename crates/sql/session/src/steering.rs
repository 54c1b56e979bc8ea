//! Connections of all nodes: KILL from anywhere, and the process lists and summaries of the others.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Arc, Weak};

use ilmenite_base::ErrorClass;
use ilmenite_catalog::{Answer, Answerer, NodeInfo, TableId};
use ilmenite_error::{Error, Result, WarningLevel, code};
use ilmenite_executor::StopReason;
use ilmenite_planner::Privilege;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::connection_ids::ConnectionIds;
use crate::context::SessionContext;
use crate::engine::Engine;
use crate::registry::Process;

/// Room for the statements of one node's list in an answer.
const STATEMENTS_BYTES: usize = 2 << 20;
/// A node that runs has looked at the settings by then, woken or not; and it is less than an answer is waited for.
const SPREAD: std::time::Duration = std::time::Duration::from_secs(4);
/// How long other questions wait behind one that has this node write its counts.
const TELLING: std::time::Duration = std::time::Duration::from_secs(2);
/// How long answers are waited for. A node gives its own within milliseconds, unless all its processors are busy.
const ANSWER: std::time::Duration = std::time::Duration::from_secs(10);
/// The same of a node that seems to have died, where its silence leaves nothing undecided.
const ANSWER_OVERDUE: std::time::Duration = std::time::Duration::from_secs(3);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    Kill(Kill),
    /// The connections of a user; `None`: of all.
    Processes(Option<String>),
    /// Likewise.
    Statements(Option<String>),
    SlowStatements(Option<String>),
    IndexUses,
    /// The open transactions that have used one of these tables.
    UsersOf(Vec<TableId>),
    WrittenKeys,
    /// It is to store its counts of rows, and says whether it has. They never travel themselves: an answer may get lost.
    TellWrittenRows,
    SettingsVersion,
    NodeSettings,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Kill {
    id: u64,
    query_only: bool,
    /// Only if it is this user's connection; `None`: whoever's.
    only_of: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Killed {
    Done,
    Unknown,
    Denied,
}

/// An open transaction that has used a table.
#[derive(Serialize, Deserialize)]
pub(crate) struct TableUser {
    pub connection_id: u64,
    pub user: String,
    pub seconds: u64,
}

impl Engine {
    /// What this node answers when another one asks.
    pub(crate) fn answerer(this: Weak<Engine>) -> Answerer {
        Arc::new(move |question: String| -> Answer {
            let engine = this.upgrade();
            Box::pin(async move {
                match engine {
                    Some(engine) => engine.answer(&question).await.unwrap_or_default(),
                    None => String::new(),
                }
            })
        })
    }

    /// `None`, and so an answer that nobody understands, to what this program does not understand.
    async fn answer(self: Arc<Self>, question: &str) -> Option<String> {
        let question: Question = serde_json::from_str(question).ok()?;
        match question {
            Question::Kill(kill) => serde_json::to_string(&self.kill(&kill)),
            Question::Processes(user) => serde_json::to_string(&self.processes(user.as_deref())),
            Question::Statements(user) => {
                serde_json::to_string(&self.summary.statements(user.as_deref()).within(STATEMENTS_BYTES))
            }
            Question::SlowStatements(user) => {
                serde_json::to_string(&self.summary.slow_statements(user.as_deref()))
            }
            Question::IndexUses => serde_json::to_string(&self.summary.index_uses()),
            Question::UsersOf(tables) => serde_json::to_string(&self.users_of(&tables)),
            Question::WrittenKeys => serde_json::to_string(&self.written_rows.keys.minutes()),
            Question::TellWrittenRows => {
                // A task, which goes on to its end though nobody waits any more.
                let telling = tokio::spawn(async move { self.tell_written_rows().await });
                let told = tokio::time::timeout(TELLING, telling).await;
                serde_json::to_string(&matches!(told, Ok(Ok(Ok(())))))
            }
            Question::SettingsVersion => serde_json::to_string(&self.settings_version()),
            Question::NodeSettings => serde_json::to_string(&self.node_settings()),
        }
        .ok()
    }

    pub(crate) fn users_of(&self, tables: &[TableId]) -> Vec<TableUser> {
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

    fn kill(&self, kill: &Kill) -> Killed {
        let Some(session) = self.registry.get(kill.id) else {
            return Killed::Unknown;
        };
        if kill.only_of.as_ref().is_some_and(|user| session.user != *user) {
            return Killed::Denied;
        }
        if kill.query_only {
            session.stop_statement(StopReason::Killed);
        } else {
            session.kill();
        }
        Killed::Done
    }

    /// This node's connections as other nodes show them: long statements are cut, so that all have room.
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

    async fn ask(&self, nodes: &[NodeInfo], question: &Question) -> Result<BTreeMap<String, String>> {
        let if_overdue = match question {
            Question::Kill(_) | Question::SettingsVersion => ANSWER,
            _ => ANSWER_OVERDUE,
        };
        let question = serde_json::to_string(question).map_err(|e| Error::bug(e.to_string()))?;
        Ok(self.catalog.call(nodes, &question, ANSWER, if_overdue).await?)
    }
}

impl SessionContext {
    /// Whose connections and statements the user sees; `None`: everybody's.
    pub(crate) fn only_of(&self) -> Option<&str> {
        let sees_all = self.privileges.grants.has(Privilege::Process, "", "");
        (!sees_all).then_some(&self.user)
    }

    /// KILL, whichever node the connection is on. 1094, 1095.
    pub(crate) async fn kill(&self, id: u64, query_only: bool) -> Result<()> {
        let may_kill_all = self.check(Privilege::ConnectionAdmin, "", "").is_ok();
        let kill = Kill {
            id,
            query_only,
            only_of: (!may_kill_all).then(|| self.user.clone()),
        };
        let mut killed = self.engine.kill(&kill);
        if killed == Killed::Unknown
            && let Some(number) = ConnectionIds::node_of(id)
        {
            killed = self.interruptible(self.kill_elsewhere(number, kill)).await?;
        }
        match killed {
            Killed::Done => Ok(()),
            Killed::Unknown => Err(Error::no_such_thread(id)),
            Killed::Denied => Err(Error::kill_denied(id)),
        }
    }

    async fn kill_elsewhere(&self, number: u16, kill: Kill) -> Result<Killed> {
        let catalog = &self.engine.catalog;
        let mut nodes = catalog.live_nodes().await?;
        nodes.retain(|node| node.number == number && node.id != catalog.node_id());
        let Some(node) = nodes.first() else {
            return Ok(Killed::Unknown);
        };
        let answers = self.engine.ask(&nodes, &Question::Kill(kill)).await?;
        let killed = answers.get(&node.id).and_then(|a| serde_json::from_str(a).ok());
        killed.ok_or_else(|| {
            let address = &node.address;
            Error::other(
                ErrorClass::Transient,
                format!("node {address}, which has the connection, did not answer: it may still run"),
            )
        })
    }

    /// The connections of a user, or of all, on all nodes, with the address of each one's node. `None`: the node did not
    /// answer.
    pub(crate) async fn cluster_processes(
        &self,
        user: Option<&str>,
    ) -> Result<Vec<(String, Option<Process>)>> {
        let question = Question::Processes(user.map(str::to_string));
        let mut all = Vec::new();
        for (address, processes) in self.ask_all(self.engine.processes(user), question).await? {
            match processes {
                Some(found) => all.extend(found.into_iter().map(|p| (address.clone(), Some(p)))),
                None => all.push((address, None)),
            }
        }
        Ok(all)
    }

    /// This node's `own` answer and those of all others, by their addresses. `None`: the node did not answer.
    pub(crate) async fn ask_all<T: DeserializeOwned>(
        &self,
        own: T,
        question: Question,
    ) -> Result<Vec<(String, Option<T>)>> {
        let catalog = &self.engine.catalog;
        let mut all = vec![(catalog.node_info().address, Some(own))];
        if self.engine.store.exclusive() {
            return Ok(all);
        }
        let others = async {
            let mut nodes = catalog.live_nodes().await?;
            nodes.retain(|node| node.id != catalog.node_id());
            let answers = self.engine.ask(&nodes, &question).await?;
            Ok::<_, Error>((nodes, answers))
        };
        let (nodes, answers) = self.interruptible(others).await?;
        for node in nodes {
            let answer = answers.get(&node.id).and_then(|a| serde_json::from_str(a).ok());
            all.push((node.address, answer));
        }
        Ok(all)
    }

    /// After accounts, variables or bindings were written: returns when they are in force on all nodes, or warns.
    pub(crate) async fn spread_settings(&mut self) -> Result<()> {
        self.engine.load_settings().await?;
        let version = self.engine.settings_version();
        let everywhere = async {
            loop {
                let all = self.ask_all(version, Question::SettingsVersion).await?;
                // Who gives no answer that is understood is an older program.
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
            let said = "The change is stored, but not every node has confirmed it yet";
            self.warnings.push(WarningLevel::Warning, code::unknown, said);
        }
        Ok(())
    }

    /// Ends the wait when the statement is to end.
    async fn interruptible<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        match self.statement.cancel.run_until_cancelled(work).await {
            Some(result) => result,
            None => Err(self.statement.stop_error()),
        }
    }
}
