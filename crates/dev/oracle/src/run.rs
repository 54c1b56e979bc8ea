//! Runs seeds until the time limit, and minimizes, classifies and reports the differences found.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::check::{Case, CaseRunner, DATABASE, Difference, OracleKind};
use crate::client::{NO_ANSWER, Outcome};
use crate::evaluation_order::{self, EVALUATION_ORDER};
use crate::excuses::Excuses;
use crate::generator::Dialect;
use crate::plain_plan::{PLAIN_PLAN_AGREES, PlainPlan};
use crate::reduce::Reducer;
use crate::round::{COUNTER, Round, Theme, script};
use crate::search::{self, Severity};
use crate::server::{Server, StoreKind, processor_time};
use crate::tree::{Style, Tree};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ComparisonTarget {
    /// Compare Ilmenite with MySQL or MariaDB.
    BesideMysql,
    /// Compare equivalent forms of each query on one Ilmenite server.
    BesideItself,
    /// Compare a single Ilmenite node, which is periodically killed and restarted, with a three-node cluster
    /// that receives the statements round-robin.
    BesideNodes,
    /// Compare each query with coprocessor push-down on and off, on one server with a remote store.
    BesidePushdown,
}

#[derive(Debug, Clone)]
pub struct Settings {
    /// The path of the server binary under test.
    pub server: PathBuf,
    pub store: StoreKind,
    pub family: ComparisonTarget,
    /// The reference server's binary, for `BesideMysql`. The default is the installed server.
    pub peer: Option<PathBuf>,
    /// The starting seeds. Each starts a range of `rounds` consecutive seeds.
    pub seeds: Vec<u64>,
    pub rounds: u64,
    /// The time limit, after which no new round starts.
    pub patience: Duration,
    /// The kind of tables and statements for all rounds that compare with another server. If it is `None`,
    /// each seed selects its own kind.
    pub theme: Option<Theme>,
    /// The functions and constructs to exclude from generated statements.
    pub without: Vec<String>,
    /// Whether to print every statement.
    pub verbose: bool,
}

/// The maximum number of unexplained differences to minimize per kind and seed. Minimizing takes longer than
/// finding, and differences of one kind usually come from the same bug.
const CUT_DOWN: usize = 3;

/// The number of joined tables at which a timeout is not reported as a bug. Six tables of 20 rows have 64
/// million combinations, and some join orders visit all of them.
const MANY_TABLES: usize = 6;

/// The number of rounds between server restarts. CREATE TABLE slows down with the number of tables dropped
/// since the server started.
const ROUNDS_A_START: u64 = 20;

/// The number of SQL nodes in the cluster for `BesideNodes`.
const NODES: usize = 3;
/// The number of checks between kills of the single node in `BesideNodes`.
const RESTART: usize = 30;

enum Explanation {
    Cause(&'static str),
    /// Nothing explains the difference of this minimized case.
    None(Case, Difference),
}

struct Findings {
    settings: Settings,
    dialect: Dialect,
    excuses: Excuses,
    plain_plan: Option<PlainPlan>,
    /// The number of explained differences for each explanation.
    explained: BTreeMap<String, usize>,
    /// The number of unexplained differences for each statement shape: the minimized SQL without numbers and
    /// string literals.
    shapes: BTreeMap<String, usize>,
    /// The number of unexplained differences of each kind in the current seed.
    kinds: BTreeMap<String, usize>,
    scripts: Vec<String>,
    statements: usize,
    differences: usize,
}

/// Runs the configured rounds and returns reproduction scripts for the unexplained differences.
pub async fn run(mut settings: Settings) -> Result<Vec<String>, String> {
    if settings.family == ComparisonTarget::BesideNodes {
        // Disable the AUTO_INCREMENT rounds, because `LAST_INSERT_ID()` is per connection and consecutive
        // statements go to different nodes of the cluster.
        settings.without.push(COUNTER.to_owned());
    }
    let began = Instant::now();
    // The servers run until they are dropped.
    let mut own_store = Server::start(&settings.server, &settings.store, 1).await?;
    let mut ilmenite = own_store.pop().ok_or("no server was started")?;
    let (mut servers, dialect) = match settings.family {
        ComparisonTarget::BesideItself | ComparisonTarget::BesidePushdown => (Vec::new(), Dialect::Ilmenite),
        ComparisonTarget::BesideMysql => {
            let (server, dialect) = Server::peer(settings.peer.as_deref()).await?;
            (vec![server], dialect)
        }
        ComparisonTarget::BesideNodes => (Server::cluster(&settings.server, NODES).await?, Dialect::MySql),
    };
    let store = usize::from(settings.family == ComparisonTarget::BesideNodes);
    let mut stand = CaseRunner::new(&ilmenite, &servers[store..], DATABASE);
    let is_mysql = settings.family == ComparisonTarget::BesideMysql && dialect == Dialect::MySql;
    let mut findings = Findings {
        excuses: Excuses::new()?,
        plain_plan: is_mysql.then(|| PlainPlan::new(&ilmenite, &servers[0])),
        explained: BTreeMap::new(),
        shapes: BTreeMap::new(),
        kinds: BTreeMap::new(),
        scripts: Vec::new(),
        settings: settings.clone(),
        dialect,
        statements: 0,
        differences: 0,
    };
    let mut rounds = 0u64;
    let seeds = settings
        .seeds
        .iter()
        .flat_map(|&first| first..first.saturating_add(settings.rounds));
    for seed in seeds.take_while(|_| began.elapsed() < settings.patience) {
        findings.round(&mut stand, &mut ilmenite, seed).await?;
        rounds += 1;
        for server in &mut servers {
            if server.revive().await? {
                println!("a reference server crashed at seed {seed} and was restarted");
            }
        }
        let is_gone = !stand.ours.answers().await;
        if is_gone {
            println!(
                "the server under test is not responding; restarting it\n{}",
                ilmenite.log()
            );
        }
        let is_embedded = matches!(settings.store, StoreKind::Embedded);
        if is_gone || (is_embedded && rounds.is_multiple_of(ROUNDS_A_START)) {
            ilmenite.restart().await?;
            stand.ours.move_to(ilmenite.place.clone());
        }
    }
    if settings.family == ComparisonTarget::BesidePushdown && findings.scripts.is_empty() {
        check_coverage(&stand, &ilmenite).await?;
    }
    for server in [&mut ilmenite]
        .into_iter()
        .chain(&mut servers)
        .chain(&mut own_store)
    {
        server.kill().await?;
    }
    findings.print(rounds, began, &stand);
    Ok(findings.scripts)
}

/// Fails unless many of the compared queries were pushed down, according to both EXPLAIN and the server's
/// request counters. Otherwise the run has compared local execution with itself.
async fn check_coverage(stand: &CaseRunner, server: &Server) -> Result<(), String> {
    let counts = &stand.pushdown;
    let requests = server
        .metric("ilmenite_tikv_requests_total{method=\"Coprocessor\"")
        .await?;
    let fallbacks = server.metric("ilmenite_tikv_coprocessor_fallbacks_total").await?;
    let summary = format!(
        "{} of {} compared queries were pushed down, with {requests} coprocessor requests, of which the node \
         evaluated {fallbacks}: {:?}",
        counts.pushed, counts.compared, counts.operators
    );
    if counts.pushed * 4 <= counts.compared || (requests - fallbacks) * 2.0 < counts.pushed as f64 {
        return Err(format!("only {summary}; does the store have a coprocessor?"));
    }
    println!("{summary}");
    Ok(())
}

impl Findings {
    fn print(&self, rounds: u64, began: Instant, stand: &CaseRunner) {
        println!(
            "{rounds} seeds from {}, {} checks in {:.0?} ({:.0?} of CPU time); failed statements by error \
             code: {:?}",
            self.settings.seeds.first().unwrap_or(&0),
            self.statements,
            began.elapsed(),
            processor_time().unwrap_or_default(),
            stand.refused
        );
        for (explanation, times) in &self.explained {
            println!("{times:6} {explanation}");
        }
        println!(
            "{:6} unexplained differences with {} distinct statement shapes",
            self.differences,
            self.shapes.len()
        );
    }

    async fn round(
        &mut self,
        stand: &mut CaseRunner,
        ilmenite: &mut Server,
        seed: u64,
    ) -> Result<(), String> {
        self.kinds.clear();
        let mut round = Round::new(seed, self.dialect, self.settings.theme, &self.settings.without);
        round.switches_pushdown = self.settings.family == ComparisonTarget::BesidePushdown;
        let greeting = round.greeting(Dialect::Ilmenite);
        let peer = match self.settings.family {
            ComparisonTarget::BesideMysql => self.dialect,
            _ => Dialect::Ilmenite,
        };
        stand.greet(&greeting, &round.greeting(peer));
        if let Some(plain_plan) = &mut self.plain_plan {
            plain_plan.greet(ilmenite, &greeting, &round.greeting(peer));
        }
        stand.fresh(&[]).await;
        while let Some(case) = round.next() {
            self.statements += 1;
            if self.settings.verbose {
                case.subject
                    .iter()
                    .for_each(|tree| println!("{};", tree.sql(Style::Plain)));
            }
            if self.settings.family == ComparisonTarget::BesideNodes
                && self.statements.is_multiple_of(RESTART)
            {
                ilmenite.restart().await?;
                stand.ours.move_to(ilmenite.place.clone());
            }
            let began = Instant::now();
            let found = stand.differs(&case).await;
            if stand.is_peer_gone {
                return Ok(());
            }
            let refused = stand.refused.clone();
            if self.settings.verbose {
                println!("-- {:?}, {:.0?}", case.way, began.elapsed());
            }
            let Some(found) = found else {
                round.keep(&case);
                continue;
            };
            let is_up = stand.ours.answers().await;
            let kind = found.kind.clone();
            let times = self.kinds.get(&kind).copied().unwrap_or(0);
            let is_new = match !is_up || times < CUT_DOWN {
                true => self.found(stand, seed, &greeting, case, found).await?,
                false => true,
            };
            if is_new {
                self.differences += 1;
                self.kinds.insert(kind, times + 1);
            }
            if !is_up {
                return Ok(());
            }
            // Restore the counts of failed statements, so that they exclude the statements that ran while the
            // difference was being minimized.
            stand.refused = refused;
            round.again(stand).await;
        }
        Ok(())
    }

    /// Returns the explanation of a difference that holds without an excuse. The runner must have the case's
    /// tables.
    async fn general_cause(
        &mut self,
        stand: &mut CaseRunner,
        case: &Case,
        found: &Difference,
    ) -> Option<&'static str> {
        if evaluation_order::explains(stand, case, found).await {
            return Some(EVALUATION_ORDER);
        }
        self.plain_plan
            .as_mut()?
            .agrees(case, found)
            .await
            .then_some(PLAIN_PLAN_AGREES)
    }

    /// Minimizes a difference until it is explained. Returns the cause, or else the smallest case.
    async fn explain(
        &mut self,
        stand: &mut CaseRunner,
        greeting: &[String],
        mut case: Case,
        mut first: Difference,
    ) -> Result<Explanation, String> {
        if !stand.ours.answers().await {
            return Ok(Explanation::None(case, first));
        }
        if first.kind.contains(NO_ANSWER) && tables_joined(&case) >= MANY_TABLES {
            return Ok(Explanation::Cause(
                "Not compared: a statement that joins many tables timed out.",
            ));
        }
        if let Some((_, code, _)) = first.one_sided_error()
            && !stand.empty_tables().await.is_empty()
        {
            // A server need not evaluate anything for an empty table, so bring the deleted rows back.
            let mut refilled = case.clone();
            refilled
                .setup
                .retain(|tree| !tree.sql(Style::Plain).starts_with("DELETE"));
            match stand.judge(&refilled).await {
                Some(found) if found.kind == first.kind => (case, first) = (refilled, found),
                None if matches!(stand.our_outcome, Some(Outcome::Error { code: own, .. }) if own == code) => {
                    return Ok(Explanation::Cause(EVALUATION_ORDER));
                }
                _ => stand.fresh(&case.setup).await,
            }
        }
        // A write that fails on only one server is always reduced to one row before it is judged.
        let needs_one_row =
            |case: &Case, found: &Difference| case.is_change() && found.one_sided_error().is_some();
        if !needs_one_row(&case, &first)
            && let Some(cause) = self.general_cause(stand, &case, &first).await
        {
            return Ok(Explanation::Cause(cause));
        }
        // The statement is minimized before the tables, which is slower and often unnecessary.
        let mut found = first;
        for minimizes_tables in [false, true] {
            // A difference that does not reproduce on fresh tables depends on timing or on earlier statements.
            let Some(reducer) = Reducer::begin(stand, case.clone()).await else {
                break;
            };
            (case, found) = match minimizes_tables || needs_one_row(&case, &found) {
                true => reducer.finish().await,
                false => (reducer.case, reducer.found),
            };
            stand.fresh(&case.setup).await;
            let cause = match self.general_cause(stand, &case, &found).await {
                Some(cause) => Some(cause),
                None => {
                    self.excuses
                        .cause(stand, &case, &found, &script(greeting, &case, &found))
                        .await?
                }
            };
            if let Some(cause) = cause {
                return Ok(Explanation::Cause(cause));
            }
            if found.one_sided_error().is_some() {
                // A server need not convert an operand that it compares with NULL.
                stand.fresh(&case.setup).await;
                stand.replace_nulls().await;
                if evaluation_order::explains(stand, &case, &found).await {
                    return Ok(Explanation::Cause(EVALUATION_ORDER));
                }
                stand.fresh(&case.setup).await;
            }
            if needs_one_row(&case, &found) {
                break;
            }
        }
        Ok(Explanation::None(case, found))
    }

    /// Minimizes a difference and tries to explain it. Returns true if it is unexplained, and prints a script
    /// for each new statement shape.
    async fn found(
        &mut self,
        stand: &mut CaseRunner,
        seed: u64,
        greeting: &[String],
        case: Case,
        first: Difference,
    ) -> Result<bool, String> {
        let began = Instant::now();
        let (case, found) = match self.explain(stand, greeting, case, first).await? {
            Explanation::Cause(cause) => {
                *self.explained.entry(cause.to_owned()).or_default() += 1;
                return Ok(false);
            }
            Explanation::None(case, found) => (case, found),
        };
        let subject = case.subject.iter().map(|tree| tree.sql(Style::Plain) + "; ");
        let shape = format!("{}: {}", found.kind, shape(&subject.collect::<String>()));
        let script = script(greeting, &case, &found);
        let times = self.shapes.entry(shape).or_default();
        *times += 1;
        if *times > 1 {
            return Ok(true);
        }
        let family = match self.settings.family {
            ComparisonTarget::BesideItself => "beside-itself",
            ComparisonTarget::BesideMysql => "beside-mysql",
            ComparisonTarget::BesideNodes => "beside-nodes",
            ComparisonTarget::BesidePushdown => "beside-pushdown",
        };
        let theme = self
            .settings
            .theme
            .map(|theme| format!(" --theme {theme:?}").to_lowercase());
        let theme = theme.unwrap_or_default();
        let script = format!(
            "-- {:?}: {} (minimized in {:.0?}); reproduce with: --family {family}{theme} --seed {seed} \
             --replay\n{script}",
            case.way,
            found.kind,
            began.elapsed()
        );
        println!("{script}");
        let is_minor =
            self.settings.family == ComparisonTarget::BesideMysql && case.is_query() && !found.is_fault();
        let severity = if is_minor {
            Severity::Minor
        } else {
            Severity::Severe
        };
        self.scripts.extend(search::record(family, severity, script)?);
        Ok(true)
    }
}

/// Counts the table references in a statement, including those inside views. Each reference to a CTE counts
/// as one more table.
fn tables_joined(case: &Case) -> usize {
    let parts = match case.way {
        OracleKind::Partition | OracleKind::Counted | OracleKind::Deleted => &case.subject[..],
        _ => &case.subject[..1],
    };
    let sql = String::from_iter(parts.iter().map(|part| part.sql(Style::Plain)));
    let through = |view: &Tree| {
        let definition = view.sql(Style::Plain);
        let name = definition.strip_prefix("CREATE VIEW ")?.split(' ').next()?;
        Some(sql.matches(&format!("{name} AS ")).count() * view.tables())
    };
    let ctes = sql.matches(" AS w").count();
    parts.iter().map(Tree::tables).sum::<usize>()
        + ctes
        + case.setup.iter().filter_map(through).sum::<usize>()
}

/// Normalizes SQL by removing digits and replacing string literals with `?`.
pub(crate) fn shape(sql: &str) -> String {
    let mut shape = String::new();
    let mut letters = sql.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\'' => {
                while letters.next().is_some_and(|next| next != '\'') {}
                shape.push('?');
            }
            '0'..='9' => {}
            other => shape.push(other),
        }
    }
    shape
}
