//! Creates the clients for an S3 URI: selects the address, region, credentials and upload options.
//!
//! A setting in the URI wins over the environment, and the environment wins over the profile.

use std::sync::Arc;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredentialProvider, Checksum};
use object_store::client::{HttpRequest, HttpRequestBody, HttpService};
use object_store::{HeaderMap, HeaderValue};
use reqwest::Method;
use url::{Host, Url};

use super::aws_credentials::{AssumedRole, CredentialSource, RefreshingCredentials, client_error, refusal};
use super::aws_profile::{Profile, ProfileFiles, Role};
use super::classify::by_status;
use super::transport::{Transport, client_options, no_retry};
use super::{Environment, unusable};
use crate::error::{Result, StorageErrorKind};
use crate::uri::StorageUri;

const DEFAULT_REGION: &str = "us-east-1";
/// The values of `provider` whose services accept the bucket only in the host name.
const VIRTUAL_HOSTED_PROVIDERS: [&str; 3] = ["alibaba", "netease", "tencent"];

/// The validated settings of an S3 URI.
pub(super) struct S3Settings {
    builder: AmazonS3Builder,
    transport: Transport,
    /// The region to use if the service does not report one.
    region: String,
    /// The URL at which the bucket's region is discovered. It is `None` if the URI determines the region.
    discovery_url: Option<String>,
    /// The credentials of the URI, the profile or the environment.
    credentials: AwsCredentialProvider,
    /// The roles to assume with these credentials, in order.
    roles: Vec<Role>,
    /// The address of the Security Token Service (STS). `None` means that of AWS.
    sts_endpoint: Option<String>,
    upload_headers: HeaderMap,
}

/// The clients of one bucket. Uploads have their own, because a client sends its additional headers with
/// every request.
pub(super) struct S3Clients {
    pub uploads: AmazonS3,
    pub others: AmazonS3,
}

impl S3Settings {
    pub(super) fn new(uri: &StorageUri, environment: &Environment) -> Result<S3Settings> {
        let transport = Transport::default();
        let mut builder = with_encryption(base_builder(uri, environment), uri)?
            .with_bucket_name(&uri.bucket)
            .with_retry(no_retry())
            .with_client_options(client_options())
            .with_http_connector(transport.clone());
        let mut profile = Profile::default();
        if let Some(name) = uri.get("profile") {
            let files = ProfileFiles::new(environment);
            profile = files.read(name).map_err(|reason| uri.invalid(reason))?;
            if profile.keys.is_some() {
                let source = CredentialSource::Profile(files, name.to_owned());
                builder = builder.with_credentials(Arc::new(RefreshingCredentials::new(source)));
            }
        }
        let region = uri.get("region").map(str::to_owned);
        let region = region
            .or(builder.get_config_value(&AmazonS3ConfigKey::Region))
            .or(profile.region);
        let region = region.unwrap_or_else(|| DEFAULT_REGION.into());
        let configured_endpoint = builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint);
        let configured_endpoint = configured_endpoint
            .or(builder.get_config_value(&AmazonS3ConfigKey::Endpoint))
            .or(profile.endpoint);

        let provider = uri.get("provider").unwrap_or("aws").to_ascii_lowercase();
        let is_path_style = uri.get_bool(
            "force-path-style",
            !VIRTUAL_HOSTED_PROVIDERS.contains(&&*provider),
        )?;
        builder = builder.with_region(&region);
        let bucket = &uri.bucket;
        let url = match bucket_url(uri, configured_endpoint.as_deref(), is_path_style)? {
            Some(url) => {
                // In virtual-hosted style, `object_store` uses the endpoint unchanged as the bucket's URL.
                builder = builder
                    .with_config(AmazonS3ConfigKey::S3Endpoint, &url)
                    .with_virtual_hosted_style_request(true);
                url
            }
            None => {
                builder = builder.with_virtual_hosted_style_request(!is_path_style);
                format!("https://s3.{region}.amazonaws.com/{bucket}")
            }
        };
        // `object_store` panics on an address that it cannot parse.
        if Url::parse(&url).is_err() || request_to(Method::HEAD, &url).is_err() {
            return Err(uri.invalid("the bucket, region and endpoint do not form a valid address"));
        }

        let mut roles = profile.roles;
        roles.extend(uri.get("role-arn").map(|arn| Role {
            arn: arn.to_owned(),
            external_id: uri.get("external-id").map(str::to_owned),
        }));
        // An S3-compatible service such as MinIO issues its own temporary credentials.
        let own_sts = uri.endpoint()?.map(str::to_owned).or(configured_endpoint);
        let own_sts = own_sts.filter(|endpoint| !endpoint.contains(".amazonaws.com"));

        let mut upload_headers = HeaderMap::new();
        if let Some(acl) = uri.get("acl") {
            let acl = HeaderValue::from_str(acl).map_err(|error| uri.invalid(error))?;
            upload_headers.insert("x-amz-acl", acl);
        }
        // TiDB needs this parameter to send checksums. Every upload has one here, so both values hold.
        uri.get_bool("object-lock-enabled", false)?;

        let client = builder.clone().build().map_err(|error| unusable(uri, &error))?;
        Ok(S3Settings {
            builder,
            transport,
            region,
            // Some other providers report a region that they do not accept in signatures.
            discovery_url: (uri.get("region").is_none() && provider == "aws").then_some(url),
            credentials: client.credentials().clone(),
            roles,
            sts_endpoint: environment.get("AWS_ENDPOINT_URL_STS").cloned().or(own_sts),
            upload_headers,
        })
    }

    /// Discovers the bucket's region if necessary, and creates the clients.
    pub(super) async fn connect(&self) -> object_store::Result<S3Clients> {
        let region = self
            .discover_region()
            .await?
            .unwrap_or_else(|| self.region.clone());
        let mut credentials = self.credentials.clone();
        for role in &self.roles {
            let aws = || format!("https://sts.{region}.amazonaws.com");
            credentials = Arc::new(RefreshingCredentials::new(CredentialSource::Role(AssumedRole {
                role: role.clone(),
                caller: credentials,
                endpoint: self.sts_endpoint.clone().unwrap_or_else(aws),
                region: region.clone(),
                transport: self.transport.clone(),
            })));
        }
        let builder = self
            .builder
            .clone()
            .with_region(region)
            .with_credentials(credentials);
        let upload_options = client_options().with_default_headers(self.upload_headers.clone());
        Ok(S3Clients {
            uploads: builder.clone().with_client_options(upload_options).build()?,
            others: builder.build()?,
        })
    }

    /// Asks the service for the bucket's region. The request is not signed, because a signature depends on
    /// the region. S3 reports the region even when it refuses or redirects the request.
    async fn discover_region(&self) -> object_store::Result<Option<String>> {
        let Some(url) = &self.discovery_url else {
            return Ok(None);
        };
        let response = self.transport.call(request_to(Method::HEAD, url)?).await;
        let response = response.map_err(client_error)?;
        let region = response.headers().get("x-amz-bucket-region");
        let is_name = |region: &&str| {
            !region.is_empty()
                && region
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        };
        match region.and_then(|region| region.to_str().ok()).filter(is_name) {
            None if by_status(response.status().as_u16()) == StorageErrorKind::Transient => Err(refusal(
                "cannot discover the bucket's region",
                response.status(),
                "",
            )),
            region => Ok(region.map(str::to_owned)),
        }
    }
}

fn request_to(method: Method, url: &str) -> object_store::Result<HttpRequest> {
    let mut request = HttpRequest::new(HttpRequestBody::empty());
    *request.method_mut() = method;
    *request.uri_mut() = url.parse().map_err(client_error)?;
    Ok(request)
}

/// Returns a builder with the URI's access keys, or else with the settings of the environment.
fn base_builder(uri: &StorageUri, environment: &Environment) -> AmazonS3Builder {
    // Buckets with Object Lock require a checksum. SHA-256 is free, because the signature needs it too.
    let mut builder = AmazonS3Builder::new().with_checksum_algorithm(Checksum::SHA256);
    match uri.get("access-key").zip(uri.get("secret-access-key")) {
        // A session token from the environment must not be combined with these keys.
        Some((id, secret)) => builder = builder.with_access_key_id(id).with_secret_access_key(secret),
        None => {
            for (name, value) in environment.iter().filter(|(name, _)| name.starts_with("AWS_")) {
                if let Ok(key) = name.to_ascii_lowercase().parse() {
                    builder = builder.with_config(key, value);
                }
            }
        }
    }
    match uri.get("session-token") {
        Some(token) => builder.with_token(token),
        None => builder,
    }
}

fn with_encryption(builder: AmazonS3Builder, uri: &StorageUri) -> Result<AmazonS3Builder> {
    match (uri.get("sse"), uri.get("sse-kms-key-id")) {
        (None, None) => Ok(builder),
        (None | Some("aws:kms"), Some(key)) => Ok(builder.with_sse_kms_encryption(key)),
        (Some("aws:kms:dsse"), Some(key)) => Ok(builder.with_dsse_kms_encryption(key)),
        (Some(_), Some(_)) => {
            Err(uri.invalid("'sse-kms-key-id' requires 'sse' to be aws:kms or aws:kms:dsse"))
        }
        (Some(sse), None) => {
            let key = "aws_server_side_encryption".parse::<AmazonS3ConfigKey>();
            Ok(builder.with_config(key.map_err(|error| unusable(uri, &error))?, sse))
        }
    }
}

/// Returns the URL of the bucket, or `None` if it is the regional address at AWS. `configured` is the
/// endpoint of the environment or the profile.
fn bucket_url(uri: &StorageUri, configured: Option<&str>, is_path_style: bool) -> Result<Option<String>> {
    let bucket = &uri.bucket;
    if uri.get_bool("use-accelerate-endpoint", false)? {
        return Ok(Some(format!("https://{bucket}.s3-accelerate.amazonaws.com")));
    }
    let Some(endpoint) = uri.endpoint()? else {
        // In virtual-hosted style, a configured endpoint already includes the bucket.
        return Ok(configured.map(|endpoint| match is_path_style {
            true => format!("{}/{bucket}", endpoint.trim_end_matches('/')),
            false => endpoint.to_owned(),
        }));
    };
    // An IP address cannot have the bucket as a subdomain.
    let is_domain = Url::parse(endpoint).is_ok_and(|url| matches!(url.host(), Some(Host::Domain(_))));
    Ok(Some(match is_domain && !is_path_style {
        true => endpoint.replacen("://", &format!("://{bucket}."), 1),
        false => format!("{endpoint}/{bucket}"),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This test only computes addresses. It creates no client.
    #[test]
    fn parameters_select_the_address_of_the_bucket() {
        for (parameters, is_path_style, expected) in [
            ("endpoint=http://localhost:9/", true, "http://localhost:9/b"),
            ("endpoint=http://localhost:9", false, "http://b.localhost:9"),
            ("endpoint=http://127.0.0.1:9", false, "http://127.0.0.1:9/b"),
            (
                "use-accelerate-endpoint=true",
                true,
                "https://b.s3-accelerate.amazonaws.com",
            ),
            ("", true, "http://127.0.0.1:7/b"),
        ] {
            let uri = StorageUri::parse(&format!("s3://b/p?{parameters}")).unwrap();
            let url = bucket_url(&uri, Some("http://127.0.0.1:7"), is_path_style).unwrap();
            assert_eq!(url.as_deref(), Some(expected), "{parameters}");
        }
    }
}
