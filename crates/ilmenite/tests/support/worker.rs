//! Starts `ilmenite worker` processes and reads their subtask counters.

use super::Server;

impl Server {
    /// Starts a worker on the store at `url`, with no flags except `--store` and `args`.
    pub(crate) async fn worker(url: String, args: &[&str]) -> Server {
        let mut worker = Server::stopped_worker(url, args);
        worker.restart().await;
        worker
    }

    pub(crate) fn stopped_worker(url: String, args: &[&str]) -> Server {
        let mut worker = Server::stopped(Some(url), args);
        worker.is_worker = true;
        worker
    }

    pub(crate) async fn node_id(&self) -> String {
        let status: serde_json::Value = serde_json::from_str(&self.get("/status").await).expect("JSON");
        status["node_id"].as_str().expect("a node id").to_owned()
    }

    /// Returns the number of subtasks that this process has finished successfully.
    pub(crate) async fn succeeded_subtasks(&self) -> u64 {
        let metrics = self.get("/metrics").await;
        let name = "ilmenite_task_subtasks_ended_total{outcome=\"succeed\"} ";
        let count = metrics.lines().find_map(|line| line.strip_prefix(name));
        count.map_or(0, |count| count.parse().expect("a count"))
    }
}
