//! Holds a job at a hold point (`task/hold_point.rs`), so that a test can act on the job without racing it.

use std::path::PathBuf;

use super::{Server, wait_until};

/// The hold point at which a subtask has written index entries or rows, but has not made them visible.
pub(crate) const INGEST: &str = "ingest";

/// A guard that holds subtasks until it is dropped. A held subtask is shown as running, and it stops if its
/// job is paused or cancelled.
#[must_use]
pub(crate) struct Hold {
    files: Vec<PathBuf>,
}

impl Hold {
    /// Holds the subtasks of `nodes` at `point`, which is [`INGEST`] or the name of a step. A step's subtasks
    /// are held after their work, before their results are recorded.
    pub(crate) fn at<'a>(point: &str, nodes: impl IntoIterator<Item = &'a Server>) -> Hold {
        let create = |node: &Server| {
            let file = node.dir().join(format!("{point}.hold"));
            std::fs::write(&file, "").expect("the server's directory is writable");
            file
        };
        Hold {
            files: nodes.into_iter().map(create).collect(),
        }
    }

    /// Waits until subtasks have reached the hold point on at least `count` nodes.
    pub(crate) async fn wait_for_nodes(&self, count: usize) {
        let is_reached = |file: &&PathBuf| file.metadata().expect("the hold file exists").len() > 0;
        let what = format!("subtasks reach {count} of {:?}", self.files);
        wait_until(300, &what, || async {
            self.files.iter().filter(is_reached).count() >= count
        })
        .await;
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        for file in &self.files {
            // The file is already gone if its server was dropped first.
            let _ = std::fs::remove_file(file);
        }
    }
}
