//! The pages are a client of the SQL engine: each is a few statements of the account that has logged in. So its rights decide what
//! is shown and done, by the same checks as everywhere.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ilmenite_auth::{Login, TlsClient};
use ilmenite_base::lanes::Lanes;
use ilmenite_error::{Error, Result};
use ilmenite_frontend::{ConnectionInfo, Session};
use ilmenite_planner::Privilege;
use ilmenite_session::NodeServices;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::answer::Answer;

/// Pages whose statements run at the same time. Others wait for them: the server has more to do than this.
const AT_ONCE: usize = 8;
/// Of those, for one user: nobody keeps the others out.
const AT_ONCE_OF_USER: usize = AT_ONCE / 2;
/// Nobody waits longer for a page.
const TURN: Duration = Duration::from_secs(10);
const STATEMENT: Duration = Duration::from_secs(20);
/// utf8mb4_bin, by MySQL's number.
const COLLATION: u16 = 46;
/// Times are the same for all, and given out with their zone; a change answers with its job's id and goes on by itself.
const SETTINGS: &str =
    "SET time_zone = '+00:00', ilmenite_ddl_async = ON, sql_select_limit = 18446744073709551615";

/// Who asks, as of this moment.
pub(crate) struct Account {
    pub user: String,
    pub host: String,
    pub login: Login,
    pub tls: Option<TlsClient>,
}

/// What to ask: each statement has an answer of its own, whatever the others come to.
#[derive(Default, Clone)]
pub(crate) struct Question {
    pub database: Option<String>,
    /// What SET assigns first: where that fails, nothing is run.
    pub settings: Option<String>,
    pub statements: Vec<String>,
    pub then: Option<FollowUp>,
}

/// Further statements, made of the answers to the first.
pub(crate) type FollowUp = Arc<dyn Fn(&[Result<Answer>]) -> Vec<String> + Send + Sync>;

impl Question {
    pub(crate) fn of<const N: usize>(statements: [String; N]) -> Question {
        Question {
            statements: statements.into(),
            ..Question::default()
        }
    }
}

/// The answers, in the order of the statements, and what else the account may do.
pub(crate) struct Answers {
    pub answers: Vec<Result<Answer>>,
    pub may_steer: bool,
    /// What others do, too.
    pub may_see: bool,
}

pub(crate) struct Client {
    pub engine: Arc<NodeServices>,
    lanes: Lanes,
    turns: Arc<Semaphore>,
    /// Of users who ask just now.
    turns_of_users: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Client {
    pub(crate) fn new(engine: Arc<NodeServices>, lanes: Lanes) -> Client {
        Client {
            engine,
            lanes,
            turns: Arc::new(Semaphore::new(AT_ONCE)),
            turns_of_users: Mutex::default(),
        }
    }

    fn turns_of(&self, user: &str) -> Arc<Semaphore> {
        let mut all = self.turns_of_users.lock();
        all.retain(|_, turns| turns.strong_count() > 0);
        all.get(user).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turns = Arc::new(Semaphore::new(AT_ONCE_OF_USER));
            all.insert(user.to_owned(), Arc::downgrade(&turns));
            turns
        })
    }

    /// Errors: the account may not come in, or the server has too much to do.
    pub(crate) async fn ask(&self, account: Account, question: Question) -> Result<Answers> {
        let own = self.turns_of(&account.user);
        let turn = async {
            own.acquire_owned()
                .await
                .ok()
                .zip(self.turns.clone().acquire_owned().await.ok())
        };
        let Ok(Some(turn)) = tokio::time::timeout(TURN, turn).await else {
            return Err(Error::too_many_connections());
        };
        let engine = self.engine.clone();
        // Whoever asked may leave: the statements end as they would have.
        let work = async move {
            let answers = run(&engine, account, question).await;
            drop(turn);
            answers
        };
        let work = self.lanes.short.spawn(self.lanes.clone().run(work));
        work.await.map_err(|e| Error::bug(e.to_string()))?
    }
}

async fn run(engine: &Arc<NodeServices>, account: Account, question: Question) -> Result<Answers> {
    let info = ConnectionInfo {
        id: engine.next_connection_id(),
        user: account.user,
        host: account.host,
        account: account.login,
        database: question.database.clone(),
        collation: COLLATION,
        found_rows: false,
        interactive: false,
        attributes: vec![("program_name".into(), "ilmenite console".into())],
        tls: account.tls,
        changes_expired_password: false,
    };
    let mut session = Session::open(engine, info).await?;
    session.leave_uncounted();
    let result = ask_all(engine, &mut session, question).await;
    session.close().await;
    result
}

async fn ask_all(engine: &NodeServices, session: &mut Session, question: Question) -> Result<Answers> {
    let settings = question
        .settings
        .map_or(SETTINGS.to_owned(), |more| format!("{SETTINGS}, {more}"));
    session
        .execute(settings.as_bytes(), false, &mut Answer::default())
        .await?;
    let mut answers = Vec::new();
    for statement in &question.statements {
        answers.push(within_time(engine, session, statement).await);
    }
    for statement in question.then.map(|then| then(&answers)).unwrap_or_default() {
        answers.push(within_time(engine, session, &statement).await);
    }
    Ok(Answers {
        answers,
        may_steer: session.may(Privilege::Super),
        may_see: session.may(Privilege::Process),
    })
}

/// Runs one statement, as its client would who leaves when it takes too long.
async fn within_time(engine: &NodeServices, session: &mut Session, statement: &str) -> Result<Answer> {
    let id = session.id();
    let mut run = std::pin::pin!(async {
        let mut answer = Answer::default();
        session.execute(statement.as_bytes(), false, &mut answer).await?;
        Ok(answer)
    });
    tokio::select! {
        result = &mut run => return result,
        () = tokio::time::sleep(STATEMENT) => engine.client_gone(id),
    }
    run.await
}
