//! Creates the client for an Azure Blob Storage URI.

use std::sync::Arc;

use object_store::ObjectStore;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};

use super::transport::{Transport, client_options, no_retry};
use super::unusable;
use crate::error::Result;
use crate::uri::StorageUri;

pub(super) fn client(uri: &StorageUri) -> Result<Arc<dyn ObjectStore>> {
    let mut builder = match uri.get("account-key").or(uri.get("sas-token")) {
        Some(_) => MicrosoftAzureBuilder::new(),
        None => MicrosoftAzureBuilder::from_env(),
    };
    for (parameter, key) in [
        ("account-name", AzureConfigKey::AccountName),
        ("account-key", AzureConfigKey::AccessKey),
        ("sas-token", AzureConfigKey::SasKey),
    ] {
        if let Some(value) = uri.get(parameter) {
            builder = builder.with_config(key, value);
        }
    }
    if let Some(endpoint) = uri.endpoint()? {
        // The environment can select the emulator, whose address would replace the endpoint.
        builder = builder
            .with_endpoint(endpoint.to_owned())
            .with_use_emulator(false);
    }
    let builder = builder
        .with_container_name(&uri.bucket)
        .with_retry(no_retry())
        .with_client_options(client_options())
        .with_http_connector(Transport::default());
    Ok(Arc::new(builder.build().map_err(|error| unusable(uri, &error))?))
}
