//! Plays the application: creates the database `shop`, and sends random DML and DDL to the primary.
//!
//! The primary may refuse any random statement. Each one that it accepts must reach the other server.

use std::time::Duration;

use super::columns::{any_collation, collate};
use super::objects;
use super::tables::Table;
use super::transcript::{RecordedSession, Side};
use crate::chain::programs;
use crate::generator::Dialect;
use crate::rng::OracleRng;

/// The number of random definitions that are tried for one table.
const CREATE_ATTEMPTS: usize = 20;
/// The number of statements of the script with triggers and FULLTEXT indexes that precede the migration.
const INITIAL_SCRIPT_STEPS: usize = 20;

#[derive(Clone, Copy)]
pub(super) struct Traffic {
    pub steps: usize,
    /// The percentage of the steps that are DDL.
    pub ddl_share: usize,
    /// The pause after each step, which spreads the steps over a concurrent command.
    pub pause: Duration,
}

pub(super) struct Application {
    source: Dialect,
    rng: OracleRng,
    session: RecordedSession,
    /// The session of `root`, whose host differs between the servers.
    administrator: Option<RecordedSession>,
    tables: Vec<Table>,
    /// The remaining statements of [`programs::script`], if the seed uses it.
    script: std::vec::IntoIter<String>,
    /// The number in the name of the newest object.
    serial: usize,
}

impl Application {
    pub(super) fn new(seed: u64, primary: &Side, source: Dialect) -> Application {
        let mut rng = OracleRng::new(seed);
        let script = if rng.percent(15) {
            programs::script(seed)
        } else {
            Vec::new()
        };
        Application {
            source,
            rng,
            session: primary.session("app"),
            administrator: None,
            tables: Vec::new(),
            script: script.into_iter(),
            serial: 0,
        }
    }

    /// Reconnects. If there is an `administrator`, it creates some of the following views and programs.
    pub(super) fn connect(&mut self, primary: &Side, administrator: Option<RecordedSession>) {
        primary
            .transcript
            .comment(&format!("app reconnects to {}", primary.name));
        (self.session, self.administrator) = (primary.session("app"), administrator);
    }

    pub(super) async fn install(&mut self) -> Result<(), String> {
        if self.rng.percent(50) {
            let collation = collate(any_collation(&mut self.rng, self.source));
            self.session
                .attempt(&format!("ALTER DATABASE shop {collation}"))
                .await;
        }
        for _ in 0..self.rng.between(2, 4) {
            self.change_setting().await;
            let table = self.create_table("shop").await;
            self.tables.extend(table);
        }
        if self.tables.is_empty() {
            return Err("the source refused every random table".into());
        }
        for _ in 0..self.rng.below(5) {
            self.create_object().await;
        }
        for sql in objects::probe_table(&mut self.rng) {
            self.session.require(&sql).await?;
        }
        for sql in self.script.by_ref().take(INITIAL_SCRIPT_STEPS) {
            self.session.attempt(&sql).await;
        }
        Ok(())
    }

    pub(super) async fn run(&mut self, traffic: Traffic) {
        for _ in 0..traffic.steps {
            match self.rng.below(100) {
                draw if draw < traffic.ddl_share => self.change_schema().await,
                75..80 => self.change_setting().await,
                80.. => self.transaction().await,
                _ => self.write().await,
            }
            if traffic.ddl_share > 0
                && self.rng.percent(40)
                && let Some(sql) = self.script.next()
            {
                self.session.attempt(&sql).await;
            }
            tokio::time::sleep(traffic.pause).await;
        }
    }

    async fn change_setting(&mut self) {
        self.session
            .attempt(&objects::session_setting(&mut self.rng))
            .await;
    }

    async fn write(&mut self) {
        let sql = self.rng.pick(&self.tables).write(&mut self.rng);
        self.session.attempt(&sql).await;
    }

    async fn transaction(&mut self) {
        self.session.attempt("BEGIN").await;
        self.write().await;
        if self.rng.percent(20) {
            self.session.attempt("SAVEPOINT s").await;
            self.write().await;
            self.session.attempt("ROLLBACK TO s").await;
        }
        self.write().await;
        let end = if self.rng.percent(80) {
            "COMMIT"
        } else {
            "ROLLBACK"
        };
        self.session.attempt(end).await;
    }

    async fn create_table(&mut self, database: &str) -> Option<Table> {
        self.serial += 1;
        let parents = if database == "shop" { &self.tables[..] } else { &[] };
        for _ in 0..CREATE_ATTEMPTS {
            let (table, definition) =
                Table::random(&mut self.rng, self.source, format!("t{}", self.serial), parents);
            let name = format!("{database}.{}", table.name);
            if self
                .session
                .attempt(&format!("CREATE TABLE {name} {definition}"))
                .await
            {
                for _ in 0..*self.rng.pick(&[0, 2, 3, 3, 4, 4]) {
                    let values = table.values(&mut self.rng, 4);
                    self.session
                        .attempt(&format!("INSERT IGNORE INTO {name} {values}"))
                        .await;
                }
                return Some(table);
            }
        }
        None
    }

    async fn create_object(&mut self) {
        self.change_setting().await;
        self.serial += 1;
        let table = self.rng.pick(&self.tables);
        let sql = objects::create(&mut self.rng, &table.name, self.serial);
        let administrator = self.administrator.as_mut().filter(|_| self.rng.percent(40));
        administrator.unwrap_or(&mut self.session).attempt(&sql).await;
    }

    async fn change_schema(&mut self) {
        let at = self.rng.below(self.tables.len());
        let mut table = self.tables[at].clone();
        match self.rng.below(16) {
            0 | 1 => {
                self.session
                    .attempt(&format!("TRUNCATE TABLE {}", table.name))
                    .await;
            }
            2 | 3 => {
                let table = self.create_table("shop").await;
                self.tables.extend(table);
            }
            4 | 5 => {
                if let Some(table) = self.create_table("staging").await {
                    let rename = format!("RENAME TABLE staging.{0} TO shop.{0}", table.name);
                    self.tables
                        .extend(self.session.attempt(&rename).await.then_some(table));
                }
            }
            6 if at > 0 => self.remove_table(at).await,
            7 | 8 => self.create_object().await,
            _ => {
                self.serial += 1;
                let sql = table.alter(&mut self.rng, self.source, self.serial);
                let name = self.tables[at].name.clone();
                if (table.name == name || !self.has_dependents(&name).await)
                    && self.session.attempt(&sql).await
                {
                    self.tables[at] = table;
                }
            }
        }
    }

    async fn remove_table(&mut self, at: usize) {
        let name = self.tables[at].name.clone();
        let sql = match self.rng.below(3) {
            0 => format!("RENAME TABLE {name} TO staging.{name}"),
            1 => format!("DROP TABLE IF EXISTS staging.missing, {name}"),
            _ => format!("DROP TABLE {name}"),
        };
        if !self.has_dependents(&name).await && self.session.attempt(&sql).await {
            self.tables.remove(at);
        }
    }

    /// Returns whether a view or a foreign key needs the table. Removing it would break the application.
    async fn has_dependents(&mut self, table: &str) -> bool {
        let sql = format!(
            "SELECT 1 FROM information_schema.views WHERE table_schema = 'shop' \
             AND view_definition LIKE '%{table}%' UNION SELECT 1 FROM information_schema.key_column_usage \
             WHERE table_schema = 'shop' AND referenced_table_name = '{table}'"
        );
        let session = self.administrator.as_mut().unwrap_or(&mut self.session);
        session.require(&sql).await != Ok(Vec::new())
    }
}
