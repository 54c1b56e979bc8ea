//! Parses storage URIs, in the format of TiDB's `tidb_cloud_storage_uri`, and redacts their credentials.
//!
//! `Scheme::parameters` lists the parameters of each scheme. They are described in
//! `docs/operations/object-storage.md`.
//!
//! Every scheme also accepts `encryption-key`: 64 hexadecimal digits, used to encrypt each object before it
//! leaves the process.
//!
//! A prefix may contain any characters. Write `?` as `%3F`, and write a `%` that precedes two hexadecimal
//! digits as `%25`. As in TiDB, a `+` in a value is not a space, because secret keys contain it.
//!
//! If the URI has no credentials, they are taken from the environment or the machine's role. An unknown
//! parameter is an error, because ignoring it could silently change the intended behaviour.

use std::collections::BTreeMap;
use std::fmt;

use ilmenite_base::redact::{
    REDACTED, assigns_secret, displayable_name, is_public_name, parameter_name, redact_uri,
};
use object_store::path::Path;
use url::{Url, form_urlencoded};

use crate::error::{Error, Result};

pub(crate) const ENCRYPTION_KEY: &str = "encryption-key";

/// The parameters that determine who accesses a location, and not the location or the form of its objects.
const CREDENTIAL_PARAMETERS: [&str; 9] = [
    "access-key",
    "secret-access-key",
    "session-token",
    "profile",
    "role-arn",
    "external-id",
    "credentials-file",
    "account-key",
    "sas-token",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    S3,
    Gcs,
    Azure,
    File,
}

impl Scheme {
    pub fn as_str(self) -> &'static str {
        match self {
            Scheme::S3 => "s3",
            Scheme::Gcs => "gcs",
            Scheme::Azure => "azure",
            Scheme::File => "file",
        }
    }

    pub(crate) fn parameters(self) -> &'static [&'static str] {
        match self {
            Scheme::S3 => &[
                "endpoint",
                "region",
                "access-key",
                "secret-access-key",
                "session-token",
                "force-path-style",
                "use-accelerate-endpoint",
                "sse",
                "sse-kms-key-id",
                "profile",
                "role-arn",
                "external-id",
                "provider",
                "storage-class",
                "acl",
                "object-lock-enabled",
            ],
            Scheme::Gcs => &["endpoint", "credentials-file", "storage-class", "predefined-acl"],
            Scheme::Azure => &[
                "account-name",
                "account-key",
                "sas-token",
                "endpoint",
                "access-tier",
            ],
            Scheme::File => &[],
        }
    }
}

/// A parsed storage URI. Its `Display` and `Debug` output is redacted.
#[derive(Clone)]
pub struct StorageUri {
    pub scheme: Scheme,
    /// The bucket or container name. It is empty for `file` URIs.
    pub bucket: String,
    /// The path within the bucket, without leading or trailing slashes. For `file` URIs, the absolute
    /// directory path.
    pub prefix: String,
    parameters: BTreeMap<String, String>,
    redacted: String,
    secrets: Secrets,
}

impl StorageUri {
    pub fn parse(uri: &str) -> Result<StorageUri> {
        let redacted = redact_uri(uri);
        let invalid = |detail: String| Error::InvalidUri(format!("{detail}: '{redacted}'"));
        // Reject a secret that appears before the `?`. It would become part of the object names, and requests
        // would use any ambient credentials instead.
        if uri.split('?').next().is_some_and(assigns_secret) {
            return Err(invalid("parameters must follow a '?'".into()));
        }
        // Object stores have no URL fragments, so treat '#' as an ordinary character.
        let url = Url::parse(&uri.trim().replace('#', "%23")).map_err(|error| match error {
            url::ParseError::RelativeUrlWithoutBase => {
                invalid("no scheme; write file:///PATH for a directory, or s3://, gcs:// or azure://".into())
            }
            error => invalid(error.to_string()),
        })?;
        let scheme = match url.scheme() {
            "s3" => Scheme::S3,
            "gcs" | "gs" => Scheme::Gcs,
            "azure" | "azblob" => Scheme::Azure,
            "file" => Scheme::File,
            other => {
                return Err(invalid(format!(
                    "unknown scheme '{other}' (known: s3, gcs, gs, azure, azblob, file)"
                )));
            }
        };
        if !url.username().is_empty() || url.password().is_some() {
            return Err(invalid(
                "a user or password before the bucket is not supported".into(),
            ));
        }
        if url.port().is_some() {
            return Err(invalid(
                "a bucket name cannot have a port; use the parameter 'endpoint'".into(),
            ));
        }

        let parameters = parse_parameters(scheme, url.query().unwrap_or_default()).map_err(invalid)?;
        let mut secrets = Secrets::default();
        for (name, value) in &parameters {
            if !is_public_name(name) {
                secrets.add(value);
            }
            if let Ok(url) = Url::parse(value) {
                secrets.add(url.username());
                secrets.add(url.password().unwrap_or_default());
            }
        }
        let (bucket, prefix) = if scheme == Scheme::File {
            if url
                .host_str()
                .is_some_and(|host| !host.is_empty() && host != "localhost")
            {
                return Err(invalid(
                    "a file URI needs three slashes, as in file:///directory".into(),
                ));
            }
            let path = url
                .to_file_path()
                .map_err(|()| invalid("not a file path".into()))?;
            let path = path
                .to_str()
                .ok_or_else(|| invalid("the path is not UTF-8".into()))?;
            (String::new(), path.to_string())
        } else {
            let bucket = url.host_str().unwrap_or_default().to_string();
            if bucket.is_empty() {
                return Err(invalid("the bucket is missing".into()));
            }
            let path = Path::from_url_path(url.path()).map_err(|error| invalid(error.to_string()))?;
            // The Google Cloud Storage client does not escape object names in URLs.
            if scheme == Scheme::Gcs && path.as_ref().contains(['%', '?', '#']) {
                return Err(invalid(
                    "a prefix with '%', '?' or '#' cannot be used on gcs".into(),
                ));
            }
            (bucket, path.as_ref().to_string())
        };
        Ok(StorageUri {
            scheme,
            bucket,
            prefix,
            parameters,
            redacted,
            secrets,
        })
    }

    pub fn get(&self, parameter: &str) -> Option<&str> {
        self.parameters
            .get(parameter)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// Returns the `endpoint` parameter without a trailing slash.
    pub(crate) fn endpoint(&self) -> Result<Option<&str>> {
        let is_valid = |endpoint: &str| {
            !endpoint.contains(|c: char| !c.is_ascii_graphic() || "?#<>`\"".contains(c))
                && endpoint.contains("://")
                && Url::parse(endpoint).is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
        };
        match self.get("endpoint") {
            Some(endpoint) if !is_valid(endpoint) => {
                Err(self.invalid("'endpoint' must be a URL that begins with http:// or https://"))
            }
            endpoint => Ok(endpoint.map(|endpoint| endpoint.trim_end_matches('/'))),
        }
    }

    /// Returns whether both URIs name the same objects and store them in the same way.
    pub fn differs_only_in_credentials(&self, other: &StorageUri) -> bool {
        let is_setting = |(name, _): &(&String, &String)| !CREDENTIAL_PARAMETERS.contains(&name.as_str());
        let settings = self.parameters.iter().filter(is_setting);
        (self.scheme, &self.bucket, &self.prefix) == (other.scheme, &other.bucket, &other.prefix)
            && settings.eq(other.parameters.iter().filter(is_setting))
    }

    pub fn is_encrypted(&self) -> bool {
        self.get(ENCRYPTION_KEY).is_some()
    }

    /// Returns a boolean parameter, or `default` if it is not set.
    pub(crate) fn get_bool(&self, parameter: &str, default: bool) -> Result<bool> {
        match self.get(parameter).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(default),
            Some("true" | "t" | "1" | "on") => Ok(true),
            Some("false" | "f" | "0" | "off") => Ok(false),
            Some(_) => Err(self.invalid(format!("'{parameter}' must be true or false"))),
        }
    }

    /// Returns the error for a problem with this URI. `reason` must not contain a secret.
    pub(crate) fn invalid(&self, reason: impl fmt::Display) -> Error {
        Error::InvalidUri(format!("{reason}: '{}'", self.redacted))
    }

    /// Returns the URI with its secrets replaced by `xxxxxx`. Use only this form in status records, logs and
    /// user-visible output.
    pub fn redacted(&self) -> &str {
        &self.redacted
    }

    pub(crate) fn secrets(&self) -> &Secrets {
        &self.secrets
    }
}

/// Parses and validates a query string. An error contains no value, because a typing error can move a secret
/// into any of them.
fn parse_parameters(scheme: Scheme, query: &str) -> std::result::Result<BTreeMap<String, String>, String> {
    let mut parameters = BTreeMap::new();
    for pair in query.split('&') {
        let escaped = pair.replace('+', "%2B");
        let Some((name, value)) = form_urlencoded::parse(escaped.as_bytes()).next() else {
            continue;
        };
        let name = parameter_name(&name);
        if name != ENCRYPTION_KEY && !scheme.parameters().contains(&name.as_str()) {
            return Err(format!(
                "unknown parameter '{}' for {} (known: {})",
                displayable_name(pair),
                scheme.as_str(),
                [scheme.parameters(), &[ENCRYPTION_KEY]].concat().join(", ")
            ));
        }
        if value.contains(|c: char| c.is_ascii_control()) {
            return Err(format!("parameter '{name}' contains a control character"));
        }
        // Requests and their errors repeat a public value, so it must not include the next parameter.
        let has_next = match name.as_str() {
            "credentials-file" | "profile" | "role-arn" => assigns_secret(&value),
            _ => value.rsplit('@').next().is_some_and(|rest| rest.contains('=')),
        };
        if has_next && is_public_name(&name) {
            return Err(format!(
                "parameter '{name}' contains '='; separate parameters with '&'"
            ));
        }
        if parameters.insert(name.clone(), value.into_owned()).is_some() {
            return Err(format!("parameter '{name}' is given twice"));
        }
    }
    let has = |name: &str| {
        parameters
            .get(name)
            .is_some_and(|value: &String| !value.is_empty())
    };
    if has("access-key") != has("secret-access-key") {
        return Err("'access-key' and 'secret-access-key' must be given together".into());
    }
    if has("profile") && (has("access-key") || has("session-token")) {
        return Err("'profile' cannot be combined with 'access-key' or 'session-token'".into());
    }
    if has("external-id") && !has("role-arn") {
        return Err("'external-id' requires 'role-arn'".into());
    }
    if parameters.get(ENCRYPTION_KEY).is_some_and(String::is_empty) {
        return Err(format!("'{ENCRYPTION_KEY}' is empty"));
    }
    Ok(parameters)
}

impl fmt::Display for StorageUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.redacted)
    }
}

impl fmt::Debug for StorageUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StorageUri({})", self.redacted)
    }
}

/// The credentials that must be redacted from all text that leaves this crate.
#[derive(Clone, Default)]
pub(crate) struct Secrets(Vec<String>);

impl Secrets {
    fn add(&mut self, secret: &str) {
        if secret.is_empty() {
            return;
        }
        let encoded: String = form_urlencoded::byte_serialize(secret.as_bytes()).collect();
        // An object store may echo the value with XML escaping.
        let escaped = secret
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;");
        for form in [secret.to_string(), encoded.replace('+', "%20"), encoded, escaped] {
            if !self.0.contains(&form) {
                self.0.push(form);
            }
        }
        // Replace longer secrets first, so that a secret contained in another does not leave the rest of the
        // longer one visible.
        self.0.sort_by_key(|form| std::cmp::Reverse(form.len()));
    }

    pub(crate) fn scrub(&self, text: &str) -> String {
        let mut text = text.to_string();
        for secret in &self.0 {
            if text.contains(secret.as_str()) {
                text = text.replace(secret.as_str(), REDACTED);
            }
        }
        text
    }
}
