//! Sends shuffled index entries to another node with a POST to that node's status port.
//!
//! ```text
//! body := message by AES-256-GCM, tag (16 bytes), salt (16 bytes)
//! ```
//!
//! Messages are encrypted because index entries contain user data and nodes communicate over plain HTTP. Each
//! message's key is the HMAC-SHA256 of its salt, keyed with a secret that is kept in the store and never sent
//! between nodes.

use std::sync::Arc;
use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use ilmenite_base::rng;
use ilmenite_boxed_async::boxed_async;
use ilmenite_ddl::ShuffleTransport;
use ilmenite_session::NodeServices;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use tokio::sync::Semaphore;

use crate::peers::{client, is_of_a_node};

pub(crate) const PATH: &str = "/shuffle";
const SALT_BYTES: usize = 16;
/// The maximum request body size. A batch of shuffled index entries is much smaller unless a single entry is
/// very large.
const MAX_BODY_BYTES: usize = 4 << 20;
/// The maximum number of request bodies that are read concurrently. This limit and `BODY_TIMEOUT` are needed
/// because a body is not charged to a memory budget while it is read.
const MAX_BODIES: usize = 16;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
const IDLE_CONNECTIONS: usize = 8;

#[derive(Clone)]
struct ShuffleCipher(hmac::Key);

impl ShuffleCipher {
    fn new(secret: &str) -> ShuffleCipher {
        ShuffleCipher(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()))
    }

    /// Derives the key and nonce for the message with this salt. A fixed nonce is safe because each key is
    /// used only once.
    fn of_message(&self, salt: &[u8]) -> Option<(LessSafeKey, Nonce)> {
        let key = UnboundKey::new(&AES_256_GCM, hmac::sign(&self.0, salt).as_ref()).ok()?;
        Some((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12])))
    }

    fn close(&self, mut message: Vec<u8>) -> Option<Vec<u8>> {
        let salt = rng::bytes::<SALT_BYTES>();
        let (key, nonce) = self.of_message(&salt)?;
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut message)
            .ok()?;
        message.extend_from_slice(&salt);
        Some(message)
    }

    fn open(&self, mut body: Vec<u8>) -> Option<Vec<u8>> {
        let (sealed, salt) = body.split_last_chunk_mut::<SALT_BYTES>()?;
        let (key, nonce) = self.of_message(salt)?;
        let length = key.open_in_place(nonce, Aad::empty(), sealed).ok()?.len();
        body.truncate(length);
        Some(body)
    }
}

pub(crate) struct HttpShuffle {
    client: reqwest::Client,
    /// The cluster secret, which authenticates this node to the other nodes.
    secret: String,
    seal: ShuffleCipher,
}

impl HttpShuffle {
    pub(crate) fn new(engine: &NodeServices) -> Result<HttpShuffle, String> {
        Ok(HttpShuffle {
            // Use a separate HTTP client from the one that sends wake-up notifications to other nodes. A
            // pooled connection is driven by the threads that opened it, so a wake-up could otherwise be
            // delayed by throttled index build threads.
            client: client(IDLE_CONNECTIONS)?,
            secret: engine.secret().to_owned(),
            seal: ShuffleCipher::new(engine.shuffle_secret()),
        })
    }
}

#[boxed_async]
impl ShuffleTransport for HttpShuffle {
    async fn push(&self, status_address: &str, message: Vec<u8>) -> Result<(), String> {
        let body = self
            .seal
            .close(message)
            .ok_or("cannot encrypt the shuffle batch")?;
        let request = self.client.post(format!("http://{status_address}{PATH}"));
        let answer = request.bearer_auth(&self.secret).body(body).send().await;
        match answer.map_err(|error| error.to_string())? {
            answer if answer.status().is_success() => Ok(()),
            answer => Err(format!(
                "{}: {}",
                answer.status(),
                answer.text().await.unwrap_or_default()
            )),
        }
    }
}

pub(crate) struct ShuffleEndpoint {
    engine: Arc<NodeServices>,
    seal: ShuffleCipher,
    bodies: Semaphore,
}

impl ShuffleEndpoint {
    pub(crate) fn new(engine: Arc<NodeServices>) -> Arc<ShuffleEndpoint> {
        Arc::new(ShuffleEndpoint {
            seal: ShuffleCipher::new(engine.shuffle_secret()),
            bodies: Semaphore::new(MAX_BODIES),
            engine,
        })
    }
}

pub(crate) async fn receive(
    State(at): State<Arc<ShuffleEndpoint>>,
    request: Request,
) -> (StatusCode, String) {
    if !is_of_a_node(&at.engine, request.headers()) {
        return (StatusCode::UNAUTHORIZED, String::new());
    }
    let _turn = at.bodies.acquire().await;
    let body = tokio::time::timeout(BODY_TIMEOUT, to_bytes(request.into_body(), MAX_BODY_BYTES)).await;
    let body = body.ok().and_then(Result::ok);
    let Some(message) = body.and_then(|body| at.seal.open(body.into())) else {
        return (
            StatusCode::BAD_REQUEST,
            "the shuffle batch is too large, arrived too slowly, or cannot be decrypted".into(),
        );
    };
    match at.engine.ddl.receive(message) {
        Ok(()) => (StatusCode::NO_CONTENT, String::new()),
        Err(why) => (StatusCode::CONFLICT, why),
    }
}

#[cfg(test)]
#[test]
fn messages_are_encrypted_and_tampering_is_detected() {
    let (seal, message) = (ShuffleCipher::new("secret"), b"values of rows".to_vec());
    let body = seal.close(message.clone()).unwrap();
    assert!(!body.starts_with(&message));
    assert_ne!(seal.close(message.clone()).unwrap(), body);
    assert_eq!(ShuffleCipher::new("another").open(body.clone()), None);
    for at in 0..body.len() {
        let mut changed = body.clone();
        changed[at] ^= 1;
        assert_eq!((seal.open(changed), seal.open(body[..at].to_vec())), (None, None));
    }
    assert_eq!(seal.open(body), Some(message));
}
