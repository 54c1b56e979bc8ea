//! An in-process S3 server for tests, served over HTTP on the loopback interface.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures::future::OptionFuture;
use hyper::service::service_fn;
use hyper::{Request, StatusCode, body::Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use ilmenite_testkit::data_directory;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::SimpleAuth;
use s3s::dto::{GetObjectInput, Range};
use s3s::path::S3Path;
use s3s::service::S3ServiceBuilder;
use s3s::{Body, HttpError, HttpResponse, S3Request, S3Result, s3_error};

use super::files_below;

pub(crate) const KEY_ID: &str = "AKIDOFTHETESTS";
/// A second key with the same secret, which is valid until [`S3::expire_temporary_key`].
pub(crate) const TEMPORARY_KEY_ID: &str = "ASIAOFTHETESTS";
pub(crate) const SECRET: &str = "very/secret+key&with=signs";
/// The name of the only bucket.
pub(crate) const BUCKET: &str = "bucket";

/// Adds S3 behaviour that s3s-fs lacks: a bucket must exist, operations can be denied, and a suffix range
/// that is longer than the object returns the whole object.
struct TestBucketPolicy {
    root: PathBuf,
    denied: &'static [&'static str],
    has_expired: Arc<AtomicBool>,
}

#[async_trait::async_trait]
impl S3Access for TestBucketPolicy {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        if context.credentials().is_none() || self.denied.contains(&context.s3_op().name()) {
            return Err(s3_error!(
                AccessDenied,
                "the policy denies {}",
                context.s3_op().name()
            ));
        }
        let is_temporary = context
            .credentials()
            .is_some_and(|keys| keys.access_key == TEMPORARY_KEY_ID);
        if is_temporary && self.has_expired.load(Ordering::SeqCst) {
            return Err(s3_error!(ExpiredToken));
        }
        if let S3Path::Bucket { bucket } | S3Path::Object { bucket, .. } = context.s3_path()
            && !self.root.join(&**bucket).is_dir()
        {
            return Err(s3_error!(NoSuchBucket));
        }
        Ok(())
    }

    async fn get_object(&self, request: &mut S3Request<GetObjectInput>) -> S3Result<()> {
        let input = &mut request.input;
        if let Some(Range::Suffix { length }) = &mut input.range
            && let Ok(object) = self.root.join(&input.bucket).join(&input.key).metadata()
        {
            *length = object.len().min(*length);
        }
        Ok(())
    }
}

/// Corrupts half of the responses to range reads. Of every four responses, one claims to be the whole object
/// (status 200) and one has a flipped bit.
async fn spoil(answer: &mut HttpResponse, nth: u64) {
    match nth % 4 {
        0 => *answer.status_mut() = StatusCode::OK,
        2 => {
            let body = answer.body_mut().store_all_limited(usize::MAX).await;
            let mut data = body.expect("the object").to_vec();
            let middle = data.len() / 2;
            data[middle] ^= 0x10;
            *answer.body_mut() = Body::from(data);
        }
        _ => {}
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Defect {
    None,
    CorruptReads,
    RacyConditions,
}

pub(crate) struct S3 {
    root: tempfile::TempDir,
    port: u16,
    /// The number of range reads served so far.
    parts: Arc<AtomicU64>,
    has_expired: Arc<AtomicBool>,
}

impl S3 {
    /// Starts a server that rejects the operations named in `denied`, such as `DeleteObject`.
    pub(crate) async fn start(denied: &'static [&'static str]) -> S3 {
        S3::serve(denied, Defect::None).await
    }

    /// Starts a server that corrupts up to half of all range reads, but never three in a row of one range.
    pub(crate) async fn unreliable() -> S3 {
        S3::serve(&[], Defect::CorruptReads).await
    }

    /// Starts a server that evaluates `If-None-Match` only before an upload.
    pub(crate) async fn without_atomic_conditions() -> S3 {
        S3::serve(&[], Defect::RacyConditions).await
    }

    async fn serve(denied: &'static [&'static str], defect: Defect) -> S3 {
        let root = data_directory();
        std::fs::create_dir(root.path().join(BUCKET)).expect("a bucket");
        let mut builder = S3ServiceBuilder::new(s3s_fs::FileSystem::new(root.path()).expect("an S3 service"));
        let mut keys = SimpleAuth::from_single(KEY_ID, SECRET);
        keys.register(TEMPORARY_KEY_ID.into(), SECRET.into());
        builder.set_auth(keys);
        let has_expired = Arc::new(AtomicBool::new(false));
        builder.set_access(TestBucketPolicy {
            root: root.path().to_path_buf(),
            denied,
            has_expired: has_expired.clone(),
        });
        let service = builder.build();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        let parts = Arc::new(AtomicU64::new(0));
        let counter = parts.clone();
        let reads_of_range = Arc::new(Mutex::new(HashMap::<_, u32>::new()));
        let conditional_writes = Arc::new(tokio::sync::Mutex::new(()));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                // Ignore the error, because the client may already have disconnected.
                let _ = socket.set_nodelay(true);
                let (service, counter, reads_of_range) =
                    (service.clone(), counter.clone(), reads_of_range.clone());
                let conditional_writes = conditional_writes.clone();
                let service = service_fn(move |request: Request<Incoming>| {
                    let (service, counter, lock) =
                        (service.clone(), counter.clone(), conditional_writes.clone());
                    // Concurrent readers can fall into step, so that one of them would get every corrupted response.
                    let range = (request.uri().clone(), request.headers().get("range").cloned());
                    let may_spoil = defect == Defect::CorruptReads && {
                        let mut reads = reads_of_range.lock().expect("no handler panics");
                        *reads.entry(range).and_modify(|count| *count += 1).or_insert(1) % 3 != 0
                    };
                    // s3s-fs evaluates the condition before the upload, so it is atomic only for one write at a time.
                    let is_exclusive =
                        defect != Defect::RacyConditions && request.headers().contains_key("if-none-match");
                    // A real race would depend on the load, so each of the probe's concurrent writes wins.
                    let wins = defect == Defect::RacyConditions && request.uri().path().contains("/race-");
                    async move {
                        let _turn = OptionFuture::from(is_exclusive.then(|| lock.lock())).await;
                        let mut answer = service.call(request.map(Body::from)).await?;
                        if wins && answer.status() == StatusCode::PRECONDITION_FAILED {
                            let created = hyper::Response::builder().header("etag", "\"0\"");
                            answer = created.body(Body::empty()).expect("a response");
                        }
                        if answer.status() == StatusCode::PARTIAL_CONTENT {
                            let nth = counter.fetch_add(1, Ordering::Relaxed);
                            if may_spoil {
                                spoil(&mut answer, nth).await;
                            }
                        }
                        Ok::<_, HttpError>(answer)
                    }
                });
                tokio::spawn(async move {
                    let builder = Builder::new(TokioExecutor::new());
                    drop(builder.serve_connection(TokioIo::new(socket), service).await);
                });
            }
        });
        S3 {
            root,
            port,
            parts,
            has_expired,
        }
    }

    pub(crate) fn expire_temporary_key(&self) {
        self.has_expired.store(true, Ordering::SeqCst);
    }

    pub(crate) fn uri(&self) -> String {
        self.uri_with(BUCKET, KEY_ID, SECRET)
    }

    pub(crate) fn uri_with(&self, bucket: &str, key_id: &str, secret: &str) -> String {
        self.uri_of(&format!("{bucket}/some/prefix"), key_id, secret)
    }

    /// Returns a URI for `prefix` in the test bucket. The prefix is inserted verbatim, without escaping.
    pub(crate) fn uri_below(&self, prefix: &str) -> String {
        self.uri_of(&format!("{BUCKET}/{prefix}"), KEY_ID, SECRET)
    }

    /// Returns the directory that backs the bucket. Removing the directory removes the bucket.
    pub(crate) fn bucket_dir(&self) -> PathBuf {
        self.root.path().join(BUCKET)
    }

    /// Returns the number of range reads served so far.
    pub(crate) fn reads(&self) -> u64 {
        self.parts.load(Ordering::Relaxed)
    }

    fn uri_of(&self, place: &str, key_id: &str, secret: &str) -> String {
        let secret: String = url::form_urlencoded::byte_serialize(secret.as_bytes()).collect();
        format!(
            "s3://{place}?endpoint=http://127.0.0.1:{}&access-key={key_id}&secret-access-key={secret}\
             &region=us-east-1",
            self.port
        )
    }

    /// Returns the files of objects and multipart upload parts, excluding the server's own metadata files.
    pub(crate) fn objects(&self) -> Vec<PathBuf> {
        let is_note = |path: &Path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with('.') && !name.contains(".part-")
        };
        files_below(self.root.path())
            .into_iter()
            .filter(|path| !is_note(path))
            .collect()
    }
}
