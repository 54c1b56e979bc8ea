//! Submits schema changes while earlier ones on the same table are still running. Each must take effect on the
//! definition that its predecessors leave, so the reference server runs them one after another.

use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::sync::oneshot;

use super::server_pair::{HistoryResult, rows};
use super::steps::History;
use super::table_definition::ParsedTableDefinition;
use crate::client::Client;

/// How long a statement may take to submit its job. A statement that is invalid for the present
/// definition submits none until the earlier jobs have finished.
const SUBMISSION: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(10);

/// Returns the newest of the database's unfinished or just finished jobs, if `sql` submitted it.
async fn job_of(client: &mut Client, sql: &str) -> HistoryResult<Option<u64>> {
    let listed = rows(client, "ADMIN SHOW DDL JOBS 1 WHERE DB_NAME = DATABASE()").await?;
    let Some(id) = listed
        .iter()
        .filter_map(|row| row[0].as_ref()?.parse::<u64>().ok())
        .max()
    else {
        return Ok(None);
    };
    let query = rows(client, &format!("ADMIN SHOW DDL JOB QUERIES {id}")).await?;
    Ok(query
        .into_iter()
        .flatten()
        .flatten()
        .any(|text| text == sql)
        .then_some(id))
}

impl History<'_> {
    /// Queues two to four ALTERs behind an open transaction, each on its own connection, and then commits.
    pub(super) async fn queued_alters(&mut self, shape: &ParsedTableDefinition) -> HistoryResult {
        let statements = self.generator.dependent_alters(shape);
        for sql in ["BEGIN", "SELECT id FROM t FOR UPDATE"] {
            self.pair.on_ours(sql).await?;
        }
        let (mut signals, mut sessions) = (Vec::new(), Vec::new());
        for sql in &statements {
            let ((start, started), (answer, answered)) = (oneshot::channel(), oneshot::channel());
            let mut client = (self.connect)(sessions.len());
            signals.push((sql.as_str(), start, answered));
            sessions.push(async move {
                started.await.ok()?;
                let outcome = client.run(sql).await;
                let _ = answer.send(());
                Some(outcome)
            });
        }
        let submitting = async {
            let queued = self.submit_in_order(signals).await;
            self.pair.on_ours("COMMIT").await.and(queued)
        };
        let (queued, outcomes) = tokio::join!(submitting, join_all(sessions));
        let jobs = queued?;
        let ran: Vec<_> = statements.iter().zip(outcomes.into_iter().flatten()).collect();
        let texts: Vec<&str> = ran.iter().map(|(sql, _)| sql.as_str()).collect();
        self.pair.log.push(format!(
            "-- submitted before that COMMIT, as jobs {jobs:?}: {}",
            texts.join("; ")
        ));
        self.pair.count(
            "reached: jobs queued behind another",
            jobs.len().saturating_sub(1),
        );
        for (sql, outcome) in ran {
            self.pair.follow(sql, outcome).await?;
        }
        Ok(())
    }

    /// Starts each session once its predecessor has a job or an answer, and returns the jobs. If a session gets
    /// neither, the others are not started, because they could overtake it.
    async fn submit_in_order(
        &mut self,
        sessions: Vec<(&str, oneshot::Sender<()>, oneshot::Receiver<()>)>,
    ) -> HistoryResult<Vec<u64>> {
        let mut waiting = Vec::new();
        for (sql, start, mut answered) in sessions {
            let began = Instant::now();
            let _ = start.send(());
            while answered.try_recv().is_err() {
                tokio::time::sleep(POLL).await;
                let job = job_of(&mut self.other, sql).await?;
                if job > waiting.last().copied() {
                    waiting.extend(job);
                    break;
                }
                if began.elapsed() > SUBMISSION {
                    return Ok(waiting);
                }
            }
        }
        Ok(waiting)
    }
}
