//! Creates the client for a Google Cloud Storage URI. The client uses the service's XML API.

use std::sync::Arc;

use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{HeaderMap, HeaderValue, ObjectStore};

use super::transport::{Transport, client_options, no_retry};
use super::unusable;
use crate::error::Result;
use crate::uri::StorageUri;

pub(super) fn client(uri: &StorageUri) -> Result<Arc<dyn ObjectStore>> {
    let mut builder = match uri.get("credentials-file") {
        Some(file) => GoogleCloudStorageBuilder::new().with_service_account_path(file),
        None => GoogleCloudStorageBuilder::from_env(),
    };
    if let Some(endpoint) = uri.endpoint()? {
        // TiDB uses the JSON API, so its endpoints end with the path of that API.
        builder = builder.with_base_url(endpoint.trim_end_matches("/storage/v1"));
    }
    let mut upload_headers = HeaderMap::new();
    if let Some(acl) = uri.get("predefined-acl") {
        let acl = HeaderValue::from_str(&hyphenated(acl)).map_err(|error| uri.invalid(error))?;
        upload_headers.insert("x-goog-acl", acl);
    }
    let builder = builder
        .with_bucket_name(&uri.bucket)
        .with_retry(no_retry())
        .with_client_options(client_options())
        .with_http_connector(Transport::with_upload_headers(upload_headers));
    Ok(Arc::new(builder.build().map_err(|error| unusable(uri, &error))?))
}

/// Converts a name of the JSON API, such as `projectPrivate`, to that of the XML API, `project-private`.
fn hyphenated(name: &str) -> String {
    let mut converted = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() {
            converted.push('-');
        }
        converted.push(letter.to_ascii_lowercase());
    }
    converted
}
