//! Checks whether the reference server returns Ilmenite's answer for another form of a statement.

use super::{Case, CaseRunner, Difference, TABLES};
use crate::client::Outcome;
use crate::compare::{ComparisonMode, is_repeated};
use crate::rewrite::Rewrite;
use crate::tree::Style;

const NULLABLE_COLUMNS: &str = "SELECT table_name, column_name FROM information_schema.columns \
    WHERE table_schema = DATABASE() AND table_name LIKE 't%' AND is_nullable = 'YES'";

impl CaseRunner {
    /// Returns whether the servers agree in this runner's style, and Ilmenite repeats its answer in `found`.
    /// An answer that is not repeated may have depended on stale state in a cache or in the store.
    pub(crate) async fn confirms(&mut self, case: &Case, found: &Difference) -> bool {
        if found.is_fault() || self.judge(case).await.is_some() || self.is_peer_gone || self.is_uneven {
            return false;
        }
        let given = case.given.of_statement(&case.subject[0].sql(Style::Plain));
        match (found.seen.first(), &self.our_outcome) {
            // Any two errors count as agreement, but the other form may simply be invalid.
            (Some((_, Outcome::Error { .. })), _) if self.is_peer_syntax_error => false,
            (Some((_, before)), Some(now)) if is_repeated(before, now, given) => match found.seen.get(2) {
                Some((query, rows)) => is_repeated(rows, &self.ours.run(query).await, ComparisonMode::ROWS),
                None => true,
            },
            _ => false,
        }
    }

    /// Returns whether the reference server confirms Ilmenite's answer when it runs the rewritten statement.
    pub(crate) async fn confirms_rewritten(
        &mut self,
        case: &Case,
        found: &Difference,
        rewrite: Rewrite,
    ) -> bool {
        let texts = case
            .setup
            .iter()
            .chain(&case.subject)
            .map(|tree| tree.sql(Style::Plain));
        if texts.into_iter().all(|sql| rewrite.apply(&sql) == sql) {
            return false;
        }
        // Views are rewritten too, so they must be recreated before and afterwards.
        let keeps_objects = !case.mentions("CREATE VIEW");
        self.made = self.made.take().filter(|_| keeps_objects);
        self.rewrite = rewrite;
        let is_confirmed = self.confirms(case, found).await;
        self.rewrite = Rewrite::default();
        self.made = self.made.take().filter(|_| keeps_objects);
        is_confirmed
    }

    /// Replaces the NULLs in all tables with values, on every server.
    pub(crate) async fn replace_nulls(&mut self) {
        let columns = self
            .ours
            .run(NULLABLE_COLUMNS)
            .await
            .into_rows()
            .unwrap_or_default();
        for row in columns {
            let [Some(table), Some(column)] = &row[..] else {
                continue;
            };
            let update = format!("UPDATE IGNORE {table} SET {column} = '101' WHERE {column} IS NULL");
            for client in std::iter::once(&mut self.ours).chain(&mut self.peers) {
                client.run(&update).await;
            }
        }
    }

    /// Returns the names of Ilmenite's tables that have no rows.
    pub(crate) async fn empty_tables(&mut self) -> Vec<String> {
        let mut empty = Vec::new();
        let tables = self.ours.run(TABLES).await.into_rows().unwrap_or_default();
        for table in tables.into_iter().flatten().flatten() {
            let rows = self
                .ours
                .run(&format!("SELECT 1 FROM {table} LIMIT 1"))
                .await
                .into_rows();
            empty.extend(rows.is_ok_and(|rows| rows.is_empty()).then_some(table));
        }
        empty
    }
}
