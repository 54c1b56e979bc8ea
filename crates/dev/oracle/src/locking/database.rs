//! Creates the tables of a test case, or empties them if the previous case had the same definitions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::JoinHandle;

use super::case::Isolation;
use super::session::ScriptSession;
use crate::client::ServerEndpoint;

pub(super) struct CaseDatabase {
    pub endpoint: ServerEndpoint,
    pub admin: ScriptSession,
    pub is_mysql: bool,
    /// The number of completed background index builds.
    pub index_builds: usize,
    name: &'static str,
    /// The statements that created the current tables, if the tables can be reused.
    definitions: Option<Vec<String>>,
    builder: Option<IndexBuilder>,
}

struct IndexBuilder {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Result<usize, String>>,
}

impl CaseDatabase {
    pub(super) async fn new(endpoint: &ServerEndpoint, name: &'static str) -> Result<Self, String> {
        let mut admin = ScriptSession::new(endpoint);
        let is_mysql = admin
            .require("SHOW VARIABLES LIKE 'ilmenite_ddl_undo_hours'")
            .await?
            .is_empty();
        if !is_mysql {
            admin.require("SET ilmenite_ddl_undo_hours = 0").await?;
        }
        Ok(CaseDatabase {
            endpoint: endpoint.clone(),
            admin,
            is_mysql,
            index_builds: 0,
            name,
            definitions: None,
            builder: None,
        })
    }

    /// Prepares a session for a case in this database.
    pub(super) async fn enter(&self, session: &mut ScriptSession, level: Isolation) -> Result<(), String> {
        session.require(&format!("USE {}", self.name)).await?;
        let level = level.name().replace(' ', "-");
        let settings =
            format!("SET autocommit = 1, innodb_lock_wait_timeout = 120, transaction_isolation = '{level}'");
        session.require(&settings).await.map(drop)
    }

    /// Puts the database into the state that `setup` produces.
    pub(super) async fn reset(&mut self, setup: &[String]) -> Result<(), String> {
        // DELETE is faster than TRUNCATE, but InnoDB would lock the deleted records until it purges them.
        self.reset_with(setup, self.is_mysql).await
    }

    /// Resets the database for a single session, whose locks do not matter.
    pub(super) async fn reset_for_replay(&mut self, setup: &[String]) -> Result<(), String> {
        self.reset_with(setup, false).await
    }

    async fn reset_with(&mut self, setup: &[String], must_truncate: bool) -> Result<(), String> {
        let is_ddl = |sql: &String| sql.starts_with("CREATE") || sql.starts_with("ALTER");
        let (definitions, rest) = setup.split_at(setup.iter().take_while(|sql| is_ddl(sql)).count());
        if self.definitions.take().as_deref() == Some(definitions) {
            self.empty_tables(definitions, must_truncate).await?;
        } else {
            self.stop_index_builds().await?;
            let name = self.name;
            let recreate = [
                format!("DROP DATABASE IF EXISTS {name}"),
                format!("CREATE DATABASE {name} COLLATE utf8mb4_0900_ai_ci"),
                format!("USE {name}"),
            ];
            for sql in recreate.iter().chain(definitions) {
                self.admin.require(sql).await?;
            }
        }
        for sql in rest {
            self.admin.require(sql).await?;
        }
        self.definitions = (!rest.iter().any(is_ddl)).then(|| definitions.to_vec());
        Ok(())
    }

    async fn empty_tables(&mut self, definitions: &[String], must_truncate: bool) -> Result<(), String> {
        self.admin.require("SET foreign_key_checks = 0").await?;
        let delete_inserts = definitions
            .iter()
            .any(|sql| sql.contains(" DELETE ON ") && sql.contains("INSERT"));
        for definition in definitions
            .iter()
            .filter_map(|sql| sql.strip_prefix("CREATE TABLE "))
        {
            let table = definition.split([' ', '(']).next().unwrap_or_default();
            let truncates = must_truncate || delete_inserts || definition.contains("AUTO_INCREMENT");
            let verb = if truncates { "TRUNCATE" } else { "DELETE FROM" };
            self.admin.require(&format!("{verb} {table}")).await?;
        }
        self.admin.require("SET foreign_key_checks = 1").await.map(drop)
    }

    /// Makes Ilmenite build, check and drop an index in a loop, until the tables are replaced. The index is
    /// invisible, so that it changes no query plan.
    pub(super) async fn start_index_builds(&mut self) -> Result<(), String> {
        if self.is_mysql || self.builder.is_some() {
            return Ok(());
        }
        let mut session = ScriptSession::new(&self.endpoint);
        self.enter(&mut session, Isolation::RepeatableRead).await?;
        session.require("SET ilmenite_ddl_undo_hours = 0").await?;
        let stop = Arc::new(AtomicBool::new(false));
        let is_stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut builds = 0;
            while !is_stopped.load(Ordering::Relaxed) {
                session
                    .require("ALTER TABLE t ADD INDEX building (v, u) INVISIBLE")
                    .await?;
                session.require("ADMIN CHECK TABLE t").await?;
                session.require("ALTER TABLE t DROP INDEX building").await?;
                builds += 1;
            }
            Ok(builds)
        });
        self.builder = Some(IndexBuilder { stop, task });
        Ok(())
    }

    pub(super) async fn stop_index_builds(&mut self) -> Result<(), String> {
        if let Some(builder) = self.builder.take() {
            builder.stop.store(true, Ordering::Relaxed);
            self.index_builds += builder.task.await.map_err(|e| e.to_string())??;
        }
        Ok(())
    }
}
