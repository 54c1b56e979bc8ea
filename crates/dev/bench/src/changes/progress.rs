//! Runs an index build and polls its progress, as an operator would.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use serde_json::Value;

use super::table::Table;
use crate::peers::{DATABASE, mysql};
use crate::workload::Index;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct ObservedBuild {
    pub seconds: f64,
    /// The job's final record, from the HTTP API.
    pub job: Value,
    looks: Vec<ProgressPoll>,
}

struct ProgressPoll {
    at_seconds: f64,
    percent: f64,
    eta_seconds: Option<f64>,
}

impl Table<'_> {
    pub(super) async fn build(&self, index: Index) -> Result<ObservedBuild, String> {
        let mut conn = self.server.address()?.connect(Some(DATABASE)).await?;
        mysql::run(&mut conn, "SET ilmenite_ddl_async = ON").await?;
        let (began, sql) = (Instant::now(), index.add_mysql(&self.name, ""));
        let id: Option<i64> = conn.query_first(&sql).await.map_err(|e| format!("{sql}: {e}"))?;
        let id = id.ok_or("the asynchronous ALTER TABLE returned no job ID")?;
        let (mut looks, wait) = (Vec::new(), format!("ADMIN WAIT FOR DDL JOBS {id}"));
        tokio::select! {
            ended = mysql::run(&mut conn, &wait) => ended?,
            Err(error) = self.follow(id, began, &mut looks) => return Err(error),
        }
        let seconds = began.elapsed().as_secs_f64();
        let job = self.job(id).await?;
        if !job["error"].is_null() {
            return Err(format!("{sql}: {}", job["error"]));
        }
        Ok(ObservedBuild { seconds, job, looks })
    }

    async fn job(&self, id: i64) -> Result<Value, String> {
        let text = self.server.get(&format!("/api/ddl/jobs/{id}")).await?;
        serde_json::from_str(&text).map_err(|e| format!("job {id}: {e}"))
    }

    async fn follow(
        &self,
        id: i64,
        began: Instant,
        looks: &mut Vec<ProgressPoll>,
    ) -> Result<Infallible, String> {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let progress = self.job(id).await?["progress"].take();
            looks.extend(progress["percent"].as_f64().map(|percent| ProgressPoll {
                at_seconds: began.elapsed().as_secs_f64(),
                percent,
                eta_seconds: progress["eta_seconds"].as_f64(),
            }));
        }
    }
}

impl ObservedBuild {
    pub(super) fn is_monotone(&self) -> bool {
        self.looks.is_sorted_by(|a, b| a.percent <= b.percent)
    }

    /// Returns the longest time, in seconds, for which the progress percentage did not change.
    pub(super) fn still_seconds(&self) -> f64 {
        let same = self.looks.chunk_by(|a, b| a.percent == b.percent);
        let spans = same.map(|same| same[same.len() - 1].at_seconds - same[0].at_seconds);
        spans.fold(0.0, f64::max)
    }

    /// Returns the ETA reported at 50 % progress, divided by the actual remaining time.
    pub(super) fn eta_at_half(&self) -> Option<f64> {
        let look = self.looks.iter().find(|look| look.percent >= 50.0)?;
        Some(look.eta_seconds? / (self.seconds - look.at_seconds))
    }
}

#[cfg(test)]
#[test]
fn progress_samples_yield_monotonicity_stall_time_and_eta_accuracy() {
    let look = |at_seconds, percent| ProgressPoll {
        at_seconds,
        percent,
        eta_seconds: Some(3.0),
    };
    let mut watched = ObservedBuild {
        seconds: 10.0,
        job: Value::Null,
        looks: vec![look(1.0, 20.0), look(3.5, 20.0), look(4.0, 55.0), look(9.0, 90.0)],
    };
    assert!(watched.is_monotone());
    assert_eq!((watched.still_seconds(), watched.eta_at_half()), (2.5, Some(0.5)));
    watched.looks.push(look(9.5, 89.0));
    assert!(!watched.is_monotone());
}
