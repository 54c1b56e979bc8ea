//! Parses and validates `ilmenite_ddl_webhook_url`, and defines the addresses that a webhook may not target.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ilmenite_base::redact::REDACTED;
use url::{Host, Url};

/// The URL query parameter that holds the key for signing messages. It is removed from the URL before
/// requests are sent.
const KEY_PARAMETER: &str = "signing-key=";

#[derive(Clone, PartialEq, Eq)]
pub struct WebhookTarget {
    pub url: Url,
    /// The signing key exactly as it appears in the URL, without percent-decoding.
    pub signing_key: Option<String>,
}

impl WebhookTarget {
    /// Parses a webhook URL. The error gives the reason but never quotes the URL, which may contain secrets.
    pub fn parse(text: &str) -> Result<WebhookTarget, String> {
        let mut url = Url::parse(text).map_err(|e| e.to_string())?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err("the URL must start with http:// or https://".into());
        }
        let is_permitted = match url.host() {
            Some(Host::Ipv4(address)) => WebhookTarget::may_be(address.into()),
            Some(Host::Ipv6(address)) => WebhookTarget::may_be(address.into()),
            _ => true,
        };
        if !is_permitted {
            return Err(
                "link-local, multicast, unspecified and cloud metadata addresses are not allowed".into(),
            );
        }
        let pairs = url.query().unwrap_or_default().split('&');
        let (keys, others): (Vec<_>, Vec<_>) = pairs.partition(|pair| pair.starts_with(KEY_PARAMETER));
        let signing_key = keys.last().map(|pair| pair[KEY_PARAMETER.len()..].to_owned());
        let query = others.join("&");
        url.set_query(Some(&*query).filter(|query| !query.is_empty()));
        Ok(WebhookTarget { url, signing_key })
    }

    /// Returns whether a webhook may connect to `address`. Cloud metadata endpoints are forbidden because
    /// they hand out credentials. Private addresses are allowed, because most receivers have one and only
    /// administrators can set the URL.
    pub fn may_be(address: IpAddr) -> bool {
        let address = address.to_canonical();
        let is_metadata = match address {
            IpAddr::V4(v4) => v4.is_link_local() || v4 == Ipv4Addr::new(100, 100, 100, 200),
            IpAddr::V6(v6) => {
                v6.is_unicast_link_local() || v6 == Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)
            }
        };
        !(is_metadata || address.is_unspecified() || address.is_multicast())
    }

    /// Returns the URL with everything after the origin redacted, because many webhook services use the path
    /// as the secret.
    pub fn shown(text: &str) -> String {
        match Url::parse(text).map(|url| url.origin()) {
            Ok(origin) if origin.is_tuple() => format!("{}/{REDACTED}", origin.ascii_serialization()),
            _ => REDACTED.into(),
        }
    }
}
