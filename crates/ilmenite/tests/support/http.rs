//! A minimal HTTP client that writes requests by hand, so that tests can send malformed or hostile ones.

use std::net::{IpAddr, SocketAddr};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

use super::within;

#[derive(Debug)]
pub(crate) struct TestHttpResponse {
    pub status: u16,
    head: String,
    pub body: String,
}

impl TestHttpResponse {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let pairs = self.head.lines().filter_map(|line| line.split_once(": "));
        let mut named = pairs.filter(|(known, _)| known.eq_ignore_ascii_case(name));
        named.next().map(|(_, value)| value)
    }
}

/// Sends one request on a new connection from the local address `from`.
pub(crate) async fn request_from(
    from: IpAddr,
    to: SocketAddr,
    line: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> TestHttpResponse {
    let response = try_request(from, to, line, headers, body).await;
    response.unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// Works like `request_from`, for a server that may not answer.
pub(crate) async fn try_request(
    from: IpAddr,
    to: SocketAddr,
    line: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> std::io::Result<TestHttpResponse> {
    let mut request = format!("{line} HTTP/1.1\r\nConnection: close\r\n");
    if !headers.iter().any(|(name, _)| *name == "Host") {
        request += &format!("Host: {to}\r\n");
    }
    for (name, value) in headers {
        request += &format!("{name}: {value}\r\n");
    }
    if !body.is_empty() {
        request += &format!("Content-Length: {}\r\n", body.len());
        if !headers.iter().any(|(name, _)| *name == "Content-Type") {
            request += "Content-Type: application/x-www-form-urlencoded\r\n";
        }
    }
    request += "\r\n";
    let work = async {
        let socket = TcpSocket::new_v4()?;
        socket.bind((from, 0).into())?;
        let mut stream = socket.connect(to).await?;
        // The server may close the connection before it has read the whole request.
        let _ = stream.write_all((request + body).as_bytes()).await;
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer).await;
        Ok::<_, std::io::Error>(String::from_utf8_lossy(&answer).into_owned())
    };
    let answer = within(60, line, work).await?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Ok(TestHttpResponse {
        status: status.ok_or_else(|| std::io::Error::other(format!("no answer: {answer:?}")))?,
        head: head.to_owned(),
        body: body.to_owned(),
    })
}

pub(crate) async fn request(
    to: SocketAddr,
    line: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> TestHttpResponse {
    request_from([127, 0, 0, 1].into(), to, line, headers, body).await
}

/// URL-encodes form fields.
pub(crate) fn form(fields: &[(&str, &str)]) -> String {
    let encode = |text: &str| -> String {
        let bytes = text.bytes().map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => char::from(byte).to_string(),
            other => format!("%{other:02X}"),
        });
        bytes.collect()
    };
    let fields = fields
        .iter()
        .map(|(name, value)| format!("{name}={}", encode(value)));
    fields.collect::<Vec<_>>().join("&")
}

/// A logged-in console session, with its cookie and CSRF token.
pub(crate) struct ConsoleClient {
    to: SocketAddr,
    pub cookie: String,
    pub token: String,
}

impl ConsoleClient {
    pub(crate) async fn login(to: SocketAddr, user: &str, password: &str) -> ConsoleClient {
        let fields = form(&[("user", user), ("password", password), ("next", "/settings")]);
        let answer = request(to, "POST /login", &[], &fields).await;
        assert_eq!(answer.status, 303, "{answer:?}");
        assert_eq!(answer.header("location"), Some("/settings"));
        let cookie = answer.header("set-cookie").expect("a cookie");
        assert!(
            cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict"),
            "{cookie}"
        );
        let (cookie, _) = cookie.split_once(';').expect("attributes");
        let mut visitor = ConsoleClient {
            to,
            cookie: cookie.to_owned(),
            token: String::new(),
        };
        let page = visitor.get("/settings").await;
        let (_, token) = page.body.split_once("name=\"token\" value=\"").expect("a form");
        visitor.token = token.split('"').next().expect("a token").to_owned();
        visitor
    }

    pub(crate) async fn get(&self, path: &str) -> TestHttpResponse {
        request(self.to, &format!("GET {path}"), &[("Cookie", &self.cookie)], "").await
    }

    /// Submits a form as the console's own pages do, with the session cookie, CSRF token and Origin header.
    pub(crate) async fn post(&self, path: &str, fields: &[(&str, &str)]) -> TestHttpResponse {
        let mut all = vec![("token", self.token.as_str())];
        all.extend(fields);
        let origin = format!("http://{}", self.to);
        let headers = [("Cookie", self.cookie.as_str()), ("Origin", origin.as_str())];
        request(self.to, &format!("POST {path}"), &headers, &form(&all)).await
    }
}
