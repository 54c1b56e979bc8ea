//! A scriptable HTTP server on the loopback interface, for behaviour that real servers show only by chance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use crate::ObjectStorage;
use crate::uri::StorageUri;

/// The number of bytes of a body that a slow server transfers between two pauses.
pub(super) const PIECE_BYTES: usize = 256 << 10;
pub(super) const KEYS: &str = "access-key=KEYID&secret-access-key=SECRET";

#[derive(Debug, Clone)]
pub(super) struct Request {
    /// The number of the connection, counted from 0 in the order of acceptance.
    pub connection: usize,
    pub method: String,
    /// The path and the query.
    pub target: String,
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Request {
    /// Returns a header's value, or an empty string if it is absent.
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

pub(super) struct Response {
    status: u16,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

impl Response {
    pub(super) fn new(status: u16, body: impl Into<Vec<u8>>) -> Response {
        let body = body.into();
        let length = body.len().to_string();
        let headers = BTreeMap::new();
        Response {
            status,
            headers,
            body,
        }
        .with("content-length", &length)
        .with("etag", "\"1\"")
        .with("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")
    }

    pub(super) fn ok() -> Response {
        Response::new(200, "")
    }

    pub(super) fn error(status: u16, code: &str) -> Response {
        Response::new(
            status,
            format!("<Error><Code>{code}</Code><Message>refused</Message></Error>"),
        )
    }

    pub(super) fn with(mut self, name: &str, value: &str) -> Response {
        self.headers.insert(name.into(), value.into());
        self
    }
}

type Handler = Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>;

pub(super) struct MockServer {
    pub url: String,
    requests: Arc<Mutex<Vec<Request>>>,
    _accepting: AbortOnDropHandle<()>,
}

impl MockServer {
    /// Starts a server whose handler gets each request and its number, counted from 0.
    pub(super) async fn start(
        handler: impl Fn(&Request, usize) -> Response + Send + Sync + 'static,
    ) -> MockServer {
        let handler = move |request: Request, number| std::future::ready(handler(&request, number));
        MockServer::with_pause(Duration::ZERO, handler).await
    }

    /// Starts a server with an asynchronous handler, which sleeps for `pause` after each piece of a body.
    pub(super) async fn with_pause<F: Future<Output = Response> + Send + 'static>(
        pause: Duration,
        handler: impl Fn(Request, usize) -> F + Send + Sync + 'static,
    ) -> MockServer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::new(Mutex::new(Vec::new()));
        let log = requests.clone();
        let handler: Handler = Arc::new(move |request: Request| {
            let mut log = log.lock();
            log.push(request.clone());
            handler(request, log.len() - 1).boxed()
        });
        let accepting = tokio::spawn(async move {
            for connection in 0..usize::MAX {
                let (socket, _) = listener.accept().await.unwrap();
                tokio::spawn(serve(BufReader::new(socket), connection, pause, handler.clone()));
            }
        });
        MockServer {
            url,
            requests,
            _accepting: AbortOnDropHandle::new(accepting),
        }
    }

    pub(super) fn requests(&self) -> Vec<Request> {
        self.requests.lock().clone()
    }

    /// Opens a bucket on this server with fixed keys and a fixed region.
    pub(super) fn s3(&self) -> ObjectStorage {
        self.open(&format!("s3://b/p?{KEYS}&region=us-east-1"), &[])
    }

    /// Opens `uri` with this server as its endpoint, in an environment that has only the given variables.
    pub(super) fn open(&self, uri: &str, variables: &[(&str, &str)]) -> ObjectStorage {
        self.try_open(uri, variables).unwrap()
    }

    pub(super) fn try_open(&self, uri: &str, variables: &[(&str, &str)]) -> crate::Result<ObjectStorage> {
        let uri = StorageUri::parse(&format!("{uri}&endpoint={}", self.url))?;
        // If a bug loses the credentials, the client asks this server for them and not a metadata service.
        let guard = [("AWS_METADATA_ENDPOINT", self.url.as_str())];
        let variables = variables.iter().chain(&guard);
        let environment = variables.map(|(name, value)| (name.to_string(), value.to_string()));
        ObjectStorage::open_in(&uri, &environment.collect())
    }
}

/// Serves one connection. Returns when the client disconnects.
async fn serve(
    mut socket: BufReader<TcpStream>,
    connection: usize,
    pause: Duration,
    handler: Handler,
) -> Option<()> {
    loop {
        let mut line = String::new();
        socket.read_line(&mut line).await.ok()?;
        let mut words = line.split(' ');
        let (method, target) = (words.next()?.to_owned(), words.next()?.to_owned());
        let mut headers = BTreeMap::new();
        loop {
            line.clear();
            socket.read_line(&mut line).await.ok()?;
            let Some((name, value)) = line.split_once(':') else {
                break;
            };
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
        let mut body = vec![
            0;
            headers
                .get("content-length")
                .map_or(0, |bytes| bytes.parse().unwrap())
        ];
        for piece in body.chunks_mut(PIECE_BYTES) {
            socket.read_exact(piece).await.ok()?;
            tokio::time::sleep(pause).await;
        }
        let response = handler(Request {
            connection,
            method,
            target,
            headers,
            body,
        })
        .await;
        let mut head = format!("HTTP/1.1 {} Status\r\n", response.status);
        head.extend(
            response
                .headers
                .iter()
                .map(|(name, value)| format!("{name}: {value}\r\n")),
        );
        socket.write_all(format!("{head}\r\n").as_bytes()).await.ok()?;
        for piece in response.body.chunks(PIECE_BYTES) {
            socket.write_all(piece).await.ok()?;
            tokio::time::sleep(pause).await;
        }
    }
}

/// Writes a service account file that makes the client use no token service, and returns its parameter.
pub(super) fn gcs_credentials(directory: &tempfile::TempDir) -> String {
    let file = directory.path().join("gcs.json");
    let account = r#"{"private_key":"","private_key_id":"","client_email":"","disable_oauth":true}"#;
    std::fs::write(&file, account).unwrap();
    format!("credentials-file={}", file.display())
}
