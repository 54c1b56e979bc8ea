//! A server with a directory of migration files.

use std::path::PathBuf;

use ilmenite_testkit::data_directory;
use tempfile::TempDir;

use crate::support::migration_files::apply;
use crate::support::{Server, rows, run};

/// Multiplies the value in `u`, so that the value shows how often a file has run.
pub(super) const SCALE: &str = "UPDATE u SET v = v * 10 WHERE id = 1;";

pub(super) struct Project {
    pub server: Server,
    directory: TempDir,
}

impl Project {
    /// Starts a server with the table `u (id, v)`, whose only row is `(1, 1)`.
    pub(super) async fn new(files: &[(&str, &str)]) -> Project {
        let project = Project {
            server: Server::start().await,
            directory: data_directory(),
        };
        project
            .run("CREATE TABLE u (id INT PRIMARY KEY, v BIGINT); INSERT INTO u VALUES (1, 1)")
            .await;
        project.write(files);
        project
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn write(&self, files: &[(&str, &str)]) {
        for (name, text) in files {
            let path = self.path(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
    }

    pub(super) async fn run(&self, sql: &str) {
        run(&mut self.server.connect().await, sql).await;
    }

    /// Returns the first column of a query's rows.
    pub(super) async fn column(&self, sql: &str) -> Vec<String> {
        let rows = rows(&mut self.server.connect().await, sql).await;
        rows.into_iter().map(|mut row| row.remove(0)).collect()
    }

    pub(super) async fn value(&self) -> String {
        self.column("SELECT v FROM u").await.concat()
    }

    pub(super) async fn history(&self) -> Vec<String> {
        self.column("SELECT FILE_NAME FROM information_schema.ddl_files")
            .await
    }

    /// Applies a path within the directory, asserts the exit code and a part of the output, and returns the output.
    pub(super) async fn apply_path(&self, path: &str, args: &[&str], code: i32, part: &str) -> String {
        let (actual, said) = apply(&self.server, &self.path(path), args).await;
        assert!(
            actual == Some(code) && said.contains(part),
            "{args:?}: {actual:?}: {said}"
        );
        said
    }

    pub(super) async fn succeeds(&self, args: &[&str], part: &str) -> String {
        self.apply_path("", args, 0, part).await
    }

    pub(super) async fn fails(&self, args: &[&str], part: &str) -> String {
        self.apply_path("", args, 1, part).await
    }
}
