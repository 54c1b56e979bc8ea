//! A database connection that returns each statement's outcome as text, for both the text and the binary
//! protocol. [`compare`](crate::compare) decides whether two outcomes are equivalent.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use mysql_async::consts::{ColumnFlags, ColumnType};
use mysql_async::prelude::{Protocol, Queryable};
use mysql_async::{Column, Conn, Error, OptsBuilder, Params, QueryResult, Value};

/// The default statement timeout. The tables have only a few dozen rows, so a slower statement is considered
/// hung.
const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) const NO_ANSWER: &str = "no answer";

#[derive(Debug, Clone)]
pub(crate) enum ServerEndpoint {
    Port(SocketAddr),
    Socket(PathBuf),
}

impl ServerEndpoint {
    pub(crate) fn port(&self) -> Result<u16, String> {
        match self {
            ServerEndpoint::Port(address) => Ok(address.port()),
            ServerEndpoint::Socket(path) => Err(format!("{} is not a TCP port", path.display())),
        }
    }

    /// Returns the options for connecting as root.
    pub(crate) fn options(&self) -> OptsBuilder {
        let opts = OptsBuilder::default()
            .user(Some("root"))
            .prefer_socket(Some(false));
        match self {
            ServerEndpoint::Port(address) => opts
                .ip_or_hostname(address.ip().to_string())
                .tcp_port(address.port()),
            ServerEndpoint::Socket(path) => opts.socket(Some(path.display().to_string())),
        }
    }
}

pub(crate) struct Client {
    place: ServerEndpoint,
    user: &'static str,
    conn: Option<Conn>,
    /// The initialization statements that each new connection runs.
    greeting: Vec<String>,
    /// The ID of an abandoned connection whose statement may still be running. It is killed on reconnect.
    given_up: Option<u32>,
    /// Whether the server is Ilmenite, whose result column metadata is validated. Other servers are exempt
    /// because their metadata is known to be wrong at times.
    is_ours: bool,
    format: ValueFormat,
    /// The statement timeout.
    patience: Duration,
    /// The time spent waiting for the last statement.
    waited: Duration,
}

/// Converts a value to the text that is compared.
type ValueFormat = fn(Value, &Column) -> Option<String>;

/// A result row with each value as text, and `None` for NULL.
pub(crate) type Row = Vec<Option<String>>;

#[derive(Debug, Clone)]
pub(crate) enum Outcome {
    Rows(Vec<Row>),
    Done {
        affected: u64,
    },
    Error {
        code: u16,
        text: String,
    },
    /// The connection was lost, the statement timed out, or the result contradicts its column metadata.
    Broken(String),
}

impl Outcome {
    /// Returns the rows of a statement that succeeded, or else its error.
    pub(crate) fn into_rows(self) -> Result<Vec<Row>, String> {
        match self {
            Outcome::Rows(rows) => Ok(rows),
            Outcome::Done { .. } => Ok(Vec::new()),
            Outcome::Error { code, text } => Err(format!("error {code}: {text}")),
            Outcome::Broken(problem) => Err(problem),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Rows(rows) => {
                let row = |row: &Row| {
                    let values = Vec::from_iter(row.iter().map(|value| value.as_deref().unwrap_or("NULL")));
                    format!("({})", values.join("|"))
                };
                write!(f, "[{}]", rows.iter().map(row).collect::<String>())
            }
            Outcome::Done { affected } => write!(f, "ok {affected}"),
            Outcome::Error { code, text } => write!(f, "error {code} {text}"),
            Outcome::Broken(text) => write!(f, "broken: {text}"),
        }
    }
}

impl Client {
    pub(crate) fn new(place: ServerEndpoint) -> Client {
        Client {
            place,
            user: "root",
            conn: None,
            greeting: Vec::new(),
            given_up: None,
            is_ours: false,
            format: text,
            patience: PATIENCE,
            waited: Duration::ZERO,
        }
    }

    pub(crate) fn ours(place: ServerEndpoint) -> Client {
        Client {
            is_ours: true,
            ..Client::new(place)
        }
    }

    pub(crate) fn with_patience(self, patience: Duration) -> Client {
        Client { patience, ..self }
    }

    /// Connects as `user`, who has no password, instead of as root.
    pub(crate) fn with_user(self, user: &'static str) -> Client {
        Client { user, ..self }
    }

    /// Keeps every bit of the floating-point numbers in the results of prepared statements.
    pub(crate) fn with_exact_floats(self) -> Client {
        Client {
            format: exact_text,
            ..self
        }
    }

    /// Sets the initialization statements for new connections, and closes the current connection.
    pub(crate) fn greet(&mut self, statements: Vec<String>) {
        self.greeting = statements;
        self.conn = None;
    }

    /// Points the client at the new address of a restarted server.
    pub(crate) fn move_to(&mut self, place: ServerEndpoint) {
        (self.place, self.conn) = (place, None);
    }

    async fn connect(&mut self) -> Result<(), Error> {
        let mut conn = Conn::new(self.place.options().user(Some(self.user))).await?;
        if let Some(id) = self.given_up.take() {
            // Ignore errors, because the old connection may already be closed.
            drop(conn.query_drop(format!("KILL {id}")).await);
        }
        for statement in &self.greeting {
            conn.query_drop(statement).await?;
        }
        self.conn = Some(conn);
        Ok(())
    }

    /// Returns whether the last statement timed out on this connection and was also slow on the connection
    /// `other`. Such a statement is expensive rather than hung.
    pub(crate) fn is_overworked_like(&self, other: &Client) -> bool {
        self.waited >= PATIENCE && other.waited >= PATIENCE / 4
    }

    pub(crate) async fn answers(&mut self) -> bool {
        matches!(self.run("SELECT 1").await, Outcome::Rows(_))
    }

    pub(crate) async fn run(&mut self, sql: &str) -> Outcome {
        let (is_ours, format) = (self.is_ours, self.format);
        self.outcome(async |conn| read(conn.query_iter(sql).await?, is_ours, format).await)
            .await
    }

    /// Runs a statement, and also returns the names of its result columns.
    pub(crate) async fn run_with_column_names(&mut self, sql: &str) -> (Outcome, Vec<String>) {
        let (mut names, is_ours, format) = (Vec::new(), self.is_ours, self.format);
        let outcome = self.outcome(async |conn| {
            let result = conn.query_iter(sql).await?;
            names.extend(
                result
                    .columns_ref()
                    .iter()
                    .map(|column| column.name_str().into_owned()),
            );
            read(result, is_ours, format).await
        });
        (outcome.await, names)
    }

    /// Runs a prepared statement over the binary protocol.
    pub(crate) async fn execute(&mut self, sql: &str, parameters: Vec<Value>) -> Outcome {
        let parameters = match parameters.is_empty() {
            true => Params::Empty,
            false => Params::Positional(parameters),
        };
        let (is_ours, format) = (self.is_ours, self.format);
        self.outcome(async |conn| read(conn.exec_iter(sql, parameters).await?, is_ours, format).await)
            .await
    }

    /// Prepares, runs and closes a statement, so that the parameter types of earlier executions do not apply.
    pub(crate) async fn execute_once(&mut self, sql: &str, parameters: Vec<Value>) -> Outcome {
        let (is_ours, format) = (self.is_ours, self.format);
        self.outcome(async |conn| {
            let statement = conn.prep(sql).await?;
            let outcome = match conn.exec_iter(&statement, parameters).await {
                Ok(result) => read(result, is_ours, format).await,
                Err(error) => Err(error),
            };
            conn.close(statement).await?;
            outcome
        })
        .await
    }

    /// Runs a statement that may return several result sets, and returns them followed by its final outcome.
    pub(crate) async fn run_with_all_results(&mut self, sql: &str, is_prepared: bool) -> Vec<Outcome> {
        let (mut results, format) = (Vec::new(), self.format);
        let last = self.outcome(async |conn| match is_prepared {
            true => read_all(conn.exec_iter(sql, ()).await?, &mut results, format).await,
            false => read_all(conn.query_iter(sql).await?, &mut results, format).await,
        });
        let last = last.await;
        results.push(last);
        results
    }

    async fn outcome(&mut self, work: impl AsyncFnOnce(&mut Conn) -> Result<Outcome, Error>) -> Outcome {
        self.waited = Duration::ZERO;
        if self.conn.is_none()
            && let Err(e) = self.connect().await
        {
            return Outcome::Broken(format!("no connection: {e}"));
        }
        let Some(conn) = &mut self.conn else {
            return Outcome::Broken("no connection".into());
        };
        let began = Instant::now();
        let answer = tokio::time::timeout(self.patience, work(conn)).await;
        self.waited = began.elapsed();
        let broken = match answer {
            Ok(Ok(outcome)) => return outcome,
            Ok(Err(Error::Server(e))) => {
                return Outcome::Error {
                    code: e.code,
                    text: e.message,
                };
            }
            Ok(Err(e)) => e.to_string(),
            Err(_) => format!("{NO_ANSWER} in {} s", self.patience.as_secs()),
        };
        // After a lost connection, the id may belong to another client of a restarted server.
        let conn = self.conn.take().filter(|_| self.waited >= self.patience);
        self.given_up = conn.map(|conn| conn.id());
        Outcome::Broken(broken)
    }
}

async fn read<P: Protocol>(
    mut result: QueryResult<'_, '_, P>,
    is_ours: bool,
    format: ValueFormat,
) -> Result<Outcome, Error> {
    let columns = result.columns().unwrap_or_default();
    if columns.is_empty() {
        let affected = result.affected_rows();
        result.drop_result().await?;
        return Ok(Outcome::Done { affected });
    }
    let rows = read_rows(&mut result, &columns, format).await?;
    result.drop_result().await?;
    let is_wrong = |(at, column): (usize, &Column)| {
        column.flags().contains(ColumnFlags::NOT_NULL_FLAG) && rows.iter().any(|row| row[at].is_none())
    };
    if is_ours && columns.iter().enumerate().any(is_wrong) {
        return Ok(Outcome::Broken("NULL in a column that is marked NOT NULL".into()));
    }
    Ok(Outcome::Rows(rows))
}

/// Appends every result set to `sets`, and returns the outcome that follows them.
async fn read_all<P: Protocol>(
    mut result: QueryResult<'_, '_, P>,
    sets: &mut Vec<Outcome>,
    format: ValueFormat,
) -> Result<Outcome, Error> {
    while let Some(columns) = result.columns().filter(|columns| !columns.is_empty()) {
        sets.push(Outcome::Rows(read_rows(&mut result, &columns, format).await?));
    }
    let affected = result.affected_rows();
    result.drop_result().await?;
    Ok(Outcome::Done { affected })
}

async fn read_rows<P: Protocol>(
    result: &mut QueryResult<'_, '_, P>,
    columns: &[Column],
    format: ValueFormat,
) -> Result<Vec<Row>, Error> {
    let mut rows = Vec::new();
    while let Some(row) = result.next().await? {
        let cells = row.unwrap().into_iter().zip(columns);
        rows.push(cells.map(|(value, column)| format(value, column)).collect());
    }
    Ok(rows)
}

fn exact_text(value: Value, column: &Column) -> Option<String> {
    match value {
        Value::Float(number) => Some(format!("{number:?}")),
        Value::Double(number) => Some(format!("{number:?}")),
        other => text(other, column),
    }
}

/// Formats a value as the text protocol would. Doubles are rounded to nine significant digits, because
/// floating-point sums depend on row order.
fn text(value: Value, column: &Column) -> Option<String> {
    let digits = usize::from(column.decimals().min(6));
    let fraction = |micros: u32| match digits {
        0 => String::new(),
        _ => format!(".{:06}", micros)[..=digits].to_owned(),
    };
    let rounded = |number: f64| format!("{:.8e}", if number == 0.0 { 0.0 } else { number });
    let is_double = column.column_type() == ColumnType::MYSQL_TYPE_DOUBLE;
    let is_float = column.column_type() == ColumnType::MYSQL_TYPE_FLOAT;
    // Round FLOAT further, because the text protocol sends only six significant digits for it.
    let rounded_float = |number: f64| format!("{:.4e}", if number == 0.0 { 0.0 } else { number });
    // Apply the fixed scale of FLOAT(M,D) and of values computed from it. A scale of 31 or more means that
    // the scale is not fixed.
    let as_shown = |number: f64| match usize::from(column.decimals()) {
        digits @ ..31 => format!("{number:.digits$}").parse().unwrap_or(number),
        _ => number,
    };
    let text = match value {
        Value::NULL => return None,
        Value::Bytes(bytes) => match String::from_utf8(bytes) {
            Ok(text) => match text.parse::<f64>() {
                Ok(number) if is_double => rounded(number),
                Ok(number) if is_float => rounded_float(number),
                Ok(year) if column.column_type() == ColumnType::MYSQL_TYPE_YEAR => year.to_string(),
                _ => text,
            },
            Err(e) => {
                let bytes = e.into_bytes();
                bytes
                    .iter()
                    .fold("0x".to_owned(), |text, byte| text + &format!("{byte:02x}"))
            }
        },
        Value::Int(number) => number.to_string(),
        Value::UInt(number) => number.to_string(),
        Value::Float(number) => rounded_float(as_shown(number.into())),
        Value::Double(number) => rounded(as_shown(number)),
        Value::Date(year, month, day, hour, minute, second, micros) => {
            let date = format!("{year:04}-{month:02}-{day:02}");
            match column.column_type() {
                ColumnType::MYSQL_TYPE_DATE => date,
                _ => format!("{date} {hour:02}:{minute:02}:{second:02}{}", fraction(micros)),
            }
        }
        Value::Time(negative, days, hours, minutes, seconds, micros) => {
            let sign = if negative { "-" } else { "" };
            let hours = days * 24 + u32::from(hours);
            format!("{sign}{hours:02}:{minutes:02}:{seconds:02}{}", fraction(micros))
        }
    };
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_is_a_hang_only_if_the_other_server_is_fast() {
        let after = |seconds| Client {
            waited: Duration::from_secs(seconds),
            ..Client::new(ServerEndpoint::Socket(PathBuf::new()))
        };
        assert!(after(60).is_overworked_like(&after(17)));
        assert!(!after(60).is_overworked_like(&after(1)));
        assert!(!after(10).is_overworked_like(&after(17)));
    }
}
