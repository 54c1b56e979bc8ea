//! Starts a MySQL server and an Ilmenite server, and runs `ilmenite migrate` between them.

use std::process::Command;

use ilmenite_oracle::Mysqld;
use ilmenite_testkit::data_root;
use mysql_async::{Conn, OptsBuilder};

use crate::support::{Server, binary, mysqld_program, output, reserve_port, run};

/// The password of the account `mover`, which has all privileges on MySQL.
pub(super) const PASSWORD: &str = "hush-Source-1";
const MYSQL_OPTIONS: [&str; 6] = [
    "--gtid-mode=ON",
    "--enforce-gtid-consistency=ON",
    "--innodb-doublewrite=OFF",
    "--innodb-flush-log-at-trx-commit=2",
    "--innodb-log-writer-threads=OFF",
    "--sync-binlog=0",
];

pub(super) struct ServerPair {
    pub mysql: Mysqld,
    /// The server has a binary log, and keeps its port when it restarts.
    pub ilmenite: Server,
    /// The value of `ILMENITE_FROM`.
    pub url: String,
}

impl ServerPair {
    /// Starts both servers. `mysql_options` override the defaults, which include GTIDs.
    pub(super) async fn start(mysql_options: &[&str]) -> ServerPair {
        let options = [&MYSQL_OPTIONS, mysql_options].concat();
        ServerPair::with_source(
            Mysqld::start(&mysqld_program(), &data_root(), &options)
                .await
                .unwrap(),
        )
        .await
    }

    pub(super) async fn with_source(mysql: Mysqld) -> ServerPair {
        let mut ilmenite = Server::stopped(None, &["--log-bin"]);
        ilmenite.set_port(reserve_port());
        ilmenite.restart().await;
        let url = format!("mysql://mover:{PASSWORD}@127.0.0.1:{}", mysql.port());
        let pair = ServerPair { mysql, ilmenite, url };
        let create = format!("CREATE USER mover IDENTIFIED BY '{PASSWORD}'");
        run_all(
            &mut pair.connect_mysql().await,
            &[&create, "GRANT ALL ON *.* TO mover"],
        )
        .await;
        pair
    }

    /// Connects to MySQL as `root`.
    pub(super) async fn connect_mysql(&self) -> Conn {
        let opts = OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(self.mysql.port());
        Conn::new(opts.user(Some("root")).prefer_socket(false))
            .await
            .unwrap()
    }

    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = binary();
        command.env("ILMENITE_FROM", &self.url).arg("migrate").args(args);
        command.args(["--port", &self.ilmenite.address().port().to_string()]);
        command
    }

    /// Runs `ilmenite migrate`, checks its exit code, and returns its output.
    pub(super) async fn migrate(&self, args: &[&str], exit_code: i32) -> String {
        let (status, printed) = output(self.command(args), 300).await;
        assert_eq!(status, Some(exit_code), "{args:?}: {printed}");
        assert!(!printed.contains(PASSWORD), "{printed}");
        printed
    }
}

pub(super) async fn run_all(conn: &mut Conn, statements: &[&str]) {
    for sql in statements {
        run(conn, sql).await;
    }
}
