//! Minimizes a failing test case to the smallest statements that still show the same difference.

use std::time::{Duration, Instant};

use crate::check::{Case, CaseRunner, Difference, OracleKind};
use crate::compare::ComparisonMode;

/// The time limit for reducing one case. The smallest case found by then is used.
const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) struct Reducer<'a> {
    stand: &'a mut CaseRunner,
    pub(crate) case: Case,
    pub(crate) found: Difference,
    /// The tables that were empty when the reduction began.
    empty_tables: Vec<String>,
    began: Instant,
}

impl<'a> Reducer<'a> {
    /// Starts a reduction by minimizing the statement under test, which is the fast part. Returns `None` if
    /// the difference does not reproduce on fresh tables.
    pub(crate) async fn begin(stand: &'a mut CaseRunner, case: Case) -> Option<Reducer<'a>> {
        let found = stand.judge(&case).await?;
        let mut reducer = Reducer {
            empty_tables: stand.empty_tables().await,
            stand,
            case,
            found,
            began: Instant::now(),
        };
        if !reducer.reads_only() {
            reducer.query_within().await;
        }
        if !reducer.reads_only() {
            reducer.statements().await;
        }
        reducer.subject(!reducer.reads_only()).await;
        Some(reducer)
    }

    /// Replaces a write with one of its subqueries if that subquery alone shows a difference. A subquery is
    /// the usual cause when a write's result differs.
    async fn query_within(&mut self) {
        let queries = self.case.subject[0].queries();
        for query in queries.into_iter().filter(|_| self.case.way == OracleKind::Peer) {
            let case = Case {
                given: ComparisonMode::LOOSE,
                subject: vec![query],
                ..self.case.clone()
            };
            if let Some(found) = self.stand.judge(&case).await {
                (self.case, self.found) = (case, found);
                return;
            }
        }
    }

    fn reads_only(&self) -> bool {
        match self.case.way {
            OracleKind::Checked | OracleKind::Altered | OracleKind::Uncommitted => false,
            OracleKind::Peer => self.case.is_query(),
            _ => true,
        }
    }

    /// Completes the reduction by also minimizing the tables and rows.
    pub(crate) async fn finish(mut self) -> (Case, Difference) {
        // Repeat until no pass makes progress, because one pass can enable another. For example, a column can
        // be removed once no index uses it.
        loop {
            let before = self.size();
            self.statements().await;
            self.columns().await;
            self.parts_of_setup().await;
            self.stand.fresh(&self.case.setup).await;
            self.subject(!self.reads_only()).await;
            if self.size() == before || !self.has_time() {
                return (self.case, self.found);
            }
        }
    }

    fn has_time(&self) -> bool {
        self.began.elapsed() < PATIENCE
    }

    fn size(&self) -> usize {
        let all = self.case.setup.iter().chain(&self.case.subject);
        all.map(|tree| tree.sql(crate::tree::Style::Plain).len() + 1)
            .sum()
    }

    /// Keeps the smaller case if it shows the same kind of difference. `anew` resets the database first.
    async fn try_case(&mut self, case: Case, anew: bool) -> bool {
        if !self.has_time() {
            return false;
        }

        let found = match anew {
            true => self.stand.judge(&case).await,
            false => self.stand.differs(&case).await,
        };
        match found {
            Some(found) if found.kind == self.found.kind => {
                // Reject a smaller case whose difference may have an unrelated cause: its GROUP BY has become
                // nondeterministic, or its changed rows make a setup ALTER fail on only one server.
                if self.stand.is_uneven || self.stand.is_undetermined(&case).await {
                    return false;
                }
                // Keep one row, because a server need not evaluate anything for an empty table.
                if found.one_sided_error().is_some() && case.setup != self.case.setup {
                    let empty = self.stand.empty_tables().await;
                    if empty.iter().any(|table| !self.empty_tables.contains(table)) {
                        return false;
                    }
                }
                (self.case, self.found) = (case, found);
                true
            }
            _ => false,
        }
    }

    async fn subject(&mut self, anew: bool) {
        for at in 0..self.case.subject.len() {
            let mut next = 0;
            while self.has_time()
                && let Some(tree) = self.case.subject[at].smaller(next)
            {
                let mut case = self.case.clone();
                case.subject[at] = tree;
                if !self.try_case(case, anew).await {
                    next += 1;
                }
            }
        }
    }

    /// Removes setup statements in chunks of decreasing size. Starts from the end, because later statements
    /// depend on earlier statements.
    async fn statements(&mut self) {
        let mut size = self.case.setup.len();
        while size > 0 {
            let mut end = self.case.setup.len();
            while end > 0 {
                let begin = end.saturating_sub(size);
                let mut case = self.case.clone();
                case.setup.drain(begin..end);
                self.try_case(case, true).await;
                end = begin;
            }
            size /= 2;
        }
    }

    async fn columns(&mut self) {
        let mut columns = Vec::new();
        self.case.setup.iter().for_each(|tree| tree.columns(&mut columns));
        for column in columns {
            let mut case = self.case.clone();
            let all = case.setup.iter_mut().chain(&mut case.subject);
            all.for_each(|tree| *tree = tree.without_column(column));
            self.try_case(case, true).await;
        }
    }

    async fn parts_of_setup(&mut self) {
        for at in 0..self.case.setup.len() {
            let mut next = 0;
            while self.has_time()
                && let Some(tree) = self.case.setup[at].smaller(next)
            {
                let mut case = self.case.clone();
                case.setup[at] = tree;
                if !self.try_case(case, true).await {
                    next += 1;
                }
            }
        }
    }
}
