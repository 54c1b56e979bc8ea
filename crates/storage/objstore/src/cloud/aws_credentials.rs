//! Supplies and refreshes the S3 credentials of a named profile or an assumed role.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ilmenite_base::clock;
use object_store::aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpRequest, HttpService};
use object_store::{CredentialProvider, HeaderValue, Result};
use parking_lot::Mutex;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, StatusCode};
use tokio::time::Instant;
use url::form_urlencoded;

use super::aws_profile::{ProfileFiles, Role};
use super::classify::STATUS_LABEL;
use super::transport::{Transport, time_until};
use super::xml;
use crate::attempt::Attempt;

/// How long the keys of a profile are cached. Another program may replace them in the file.
const PROFILE_CACHE: Duration = Duration::from_secs(60);
/// The maximum time that the credentials of a role are cached, which is half of their default lifetime.
const ROLE_CACHE: Duration = Duration::from_secs(1800);

pub(super) enum CredentialSource {
    Profile(ProfileFiles, String),
    Role(AssumedRole),
}

pub(super) struct AssumedRole {
    pub role: Role,
    /// The credentials that sign the `AssumeRole` request.
    pub caller: AwsCredentialProvider,
    pub endpoint: String,
    pub region: String,
    pub transport: Transport,
}

/// Credentials that are fetched again before they expire, and after the service has rejected them as expired.
pub(super) struct RefreshingCredentials {
    source: CredentialSource,
    /// The current credentials, and the time at which they must be refreshed.
    cached: Mutex<Option<(Arc<AwsCredential>, Instant)>>,
}

impl RefreshingCredentials {
    pub(super) fn new(source: CredentialSource) -> RefreshingCredentials {
        RefreshingCredentials {
            source,
            cached: Mutex::default(),
        }
    }
}

impl fmt::Debug for RefreshingCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RefreshingCredentials")
    }
}

#[async_trait]
impl CredentialProvider for RefreshingCredentials {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> Result<Arc<AwsCredential>> {
        let is_rejected = Attempt::current().take_needs_new_credentials();
        let cached = self.cached.lock().clone();
        if let Some((credential, _)) = cached.filter(|(_, end)| !is_rejected && Instant::now() < *end) {
            return Ok(credential);
        }
        *self.cached.lock() = None;
        let (credential, cache_for) = match &self.source {
            CredentialSource::Profile(files, name) => {
                let keys = files.read(name).map_err(client_error)?.keys;
                let removed = || client_error(format!("AWS profile '{name}' no longer has access keys"));
                (keys.ok_or_else(removed)?, PROFILE_CACHE)
            }
            CredentialSource::Role(role) => role.assume().await?,
        };
        // `object_store` panics on a value that is not valid in a header.
        let is_invalid = |value: &String| HeaderValue::from_str(value).is_err();
        if is_invalid(&credential.key_id) || credential.token.as_ref().is_some_and(is_invalid) {
            return Err(client_error("the credentials contain a control character"));
        }
        let credential = Arc::new(credential);
        *self.cached.lock() = Some((credential.clone(), Instant::now() + cache_for));
        Ok(credential)
    }
}

impl AssumedRole {
    /// Calls `AssumeRole`, and returns the role's credentials and how long they may be cached.
    async fn assume(&self) -> Result<(AwsCredential, Duration)> {
        let caller = self.caller.get_credential().await?;
        let mut request = HttpRequest::new(self.form().into());
        *request.method_mut() = Method::POST;
        let url = url::Url::parse(&self.endpoint).map_err(client_error)?;
        *request.uri_mut() = url.as_str().parse().map_err(client_error)?;
        let form_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        request.headers_mut().insert(CONTENT_TYPE, form_type);
        AwsAuthorizer::new(&caller, "sts", &self.region).try_authorize(&mut request, None)?;

        let response = self.transport.call(request).await.map_err(client_error)?;
        let status = response.status();
        let body = response.into_body().bytes().await.map_err(client_error)?;
        let body = String::from_utf8_lossy(&body);
        let action = format!("cannot assume the role {}", self.role.arn);
        if !status.is_success() {
            return Err(refusal(&action, status, &body));
        }
        let field = |name: &str| {
            xml::text(&body, name)
                .ok_or_else(|| client_error(format!("{action}: the response has no {name}")))
        };
        let credential = AwsCredential {
            key_id: field("AccessKeyId")?,
            secret_key: field("SecretAccessKey")?,
            token: Some(field("SessionToken")?),
        };
        let expiration = field("Expiration")?
            .parse::<jiff::Timestamp>()
            .map_err(client_error)?;
        Ok((credential, (time_until(expiration) / 2).min(ROLE_CACHE)))
    }

    fn form(&self) -> String {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("Action", "AssumeRole")
            .append_pair("Version", "2011-06-15")
            .append_pair("RoleArn", &self.role.arn)
            .append_pair("RoleSessionName", &format!("ilmenite-{}", clock::wall_ms()));
        if let Some(id) = &self.role.external_id {
            form.append_pair("ExternalId", id);
        }
        form.finish()
    }
}

pub(super) fn client_error(
    source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
) -> object_store::Error {
    object_store::Error::Generic {
        store: "S3",
        source: source.into(),
    }
}

/// Returns the error for an unsuccessful response, in the format that `classify` reads.
pub(super) fn refusal(action: &str, status: StatusCode, body: &str) -> object_store::Error {
    client_error(format!("{action}: {STATUS_LABEL}{status}: {body}"))
}
