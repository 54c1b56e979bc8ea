//! Whom `ilmenite_ddl_webhook_url` names, and whom it may not name.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ilmenite_base::redact::REDACTED;
use url::{Host, Url};

/// The parameter with which messages are signed. It is not sent.
const KEY_PARAMETER: &str = "signing-key=";

#[derive(Clone, PartialEq, Eq)]
pub struct WebhookTarget {
    pub url: Url,
    /// As it stands in the URL.
    pub signing_key: Option<String>,
}

impl WebhookTarget {
    /// The error says why not, and has nothing of the text.
    pub(crate) fn parse(text: &str) -> Result<WebhookTarget, String> {
        let mut url = Url::parse(text).map_err(|e| e.to_string())?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err("it begins with neither http:// nor https://".into());
        }
        let is_permitted = match url.host() {
            Some(Host::Ipv4(address)) => WebhookTarget::may_be(address.into()),
            Some(Host::Ipv6(address)) => WebhookTarget::may_be(address.into()),
            _ => true,
        };
        if !is_permitted {
            return Err("link-local, multicast and metadata addresses are not called".into());
        }
        let pairs = url.query().unwrap_or_default().split('&');
        let (keys, others): (Vec<_>, Vec<_>) = pairs.partition(|pair| pair.starts_with(KEY_PARAMETER));
        let signing_key = keys.last().map(|pair| pair[KEY_PARAMETER.len()..].to_owned());
        let query = others.join("&");
        url.set_query(Some(&*query).filter(|query| !query.is_empty()));
        Ok(WebhookTarget { url, signing_key })
    }

    /// Not where a cloud hands out credentials. Private addresses may be: receivers mostly have one, and only administrators name them.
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

    /// No more than the host: with many services the path is the secret.
    pub(crate) fn shown(text: &str) -> String {
        match Url::parse(text).map(|url| url.origin()) {
            Ok(origin) if origin.is_tuple() => format!("{}/{REDACTED}", origin.ascii_serialization()),
            _ => REDACTED.into(),
        }
    }
}
