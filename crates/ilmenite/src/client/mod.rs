//! Commands that ask a running server, by the MySQL protocol: `ilmenite jobs`, `explain`, `backup`, `restore`, `import`, `export`, `take-over`.

mod explain;
mod grid;
mod jobs;
mod take_over;
mod transfer;

use clap::Args;
use mysql_async::{Conn, OptsBuilder};

pub(crate) use explain::{ExplainArgs, run as explain};
pub(crate) use jobs::{JobsArgs, run as jobs};
pub(crate) use take_over::{TakeOverArgs, run as take_over};
pub(crate) use transfer::{BackupArgs, ExportArgs, ImportArgs, RestoreArgs, backup, export, import, restore};

/// Where the server is, and as whom to ask it.
#[derive(Debug, Clone, Args)]
pub(crate) struct ClientArgs {
    /// Where the server listens
    #[arg(long, env = "ILMENITE_HOST", default_value = "127.0.0.1")]
    host: String,

    #[arg(long, env = "ILMENITE_PORT", default_value_t = 4000)]
    port: u16,

    #[arg(long, env = "ILMENITE_USER", default_value = "root")]
    user: String,

    /// Others on this machine can read what stands on a command line: better set the variable [default: none]
    #[arg(long, env = "ILMENITE_PASSWORD", hide_env_values = true)]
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
