//! Subcommands that connect to a running server over the MySQL protocol: `jobs`, `explain`, `backup`,
//! `restore`, `import`, `export` and `take-over`.

mod explain;
pub(crate) mod grid;
mod jobs;
mod take_over;
mod transfer;

use clap::Args;
use mysql_async::{Conn, OptsBuilder};

pub(crate) use explain::{ExplainArgs, run as explain};
pub(crate) use jobs::{JobsArgs, run as jobs};
pub(crate) use take_over::{TakeOverArgs, run as take_over};
pub(crate) use transfer::{BackupArgs, ExportArgs, ImportArgs, RestoreArgs, backup, export, import, restore};

/// The server's address and the credentials to log in with.
#[derive(Debug, Clone, Args)]
pub(crate) struct ClientArgs {
    /// Host name or IP address of the server
    #[arg(
        long,
        env = "ILMENITE_HOST",
        default_value = "127.0.0.1",
        help_heading = "Connection"
    )]
    host: String,

    /// The server's port for MySQL clients
    #[arg(
        long,
        env = "ILMENITE_PORT",
        default_value_t = 4000,
        help_heading = "Connection"
    )]
    port: u16,

    /// User name to log in with
    #[arg(
        long,
        env = "ILMENITE_USER",
        default_value = "root",
        help_heading = "Connection"
    )]
    user: String,

    /// Password. Prefer the environment variable, because other users of this machine can read the command
    /// line [default: none]
    #[arg(
        long,
        env = "ILMENITE_PASSWORD",
        hide_env_values = true,
        help_heading = "Connection"
    )]
    password: Option<String>,
}

impl ClientArgs {
    async fn connect(&self, database: Option<&str>) -> Result<Conn, String> {
        let opts = OptsBuilder::default()
            .ip_or_hostname(self.host.clone())
            .tcp_port(self.port)
            .user(Some(self.user.clone()))
            .pass(self.password.clone())
            .db_name(database)
            .prefer_socket(Some(false));
        let connected = Conn::new(opts).await;
        connected.map_err(|e| format!("{}:{}: {e}", self.host, self.port))
    }
}

fn text(e: mysql_async::Error) -> String {
    match e {
        mysql_async::Error::Server(e) => format!("error {}: {}", e.code, e.message),
        other => other.to_string(),
    }
}
