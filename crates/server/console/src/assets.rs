//! Serves the stylesheet, the script and the icon. Browsers may cache them indefinitely, because each URL
//! contains a hash of the content.

use axum::extract::{Path, RawQuery};
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) struct Asset {
    name: &'static str,
    media_type: &'static str,
    text: &'static str,
}

pub(crate) const STYLE: Asset = Asset {
    name: "style.css",
    media_type: "text/css; charset=utf-8",
    text: include_str!("../assets/style.css"),
};
pub(crate) const SCRIPT: Asset = Asset {
    name: "live.js",
    media_type: "text/javascript; charset=utf-8",
    text: include_str!("../assets/live.js"),
};
pub(crate) const ICON: Asset = Asset {
    name: "icon.svg",
    media_type: "image/svg+xml",
    text: include_str!("../assets/icon.svg"),
};

impl Asset {
    pub(crate) fn address(&self) -> String {
        format!("/assets/{}?{}", self.name, self.version())
    }

    fn version(&self) -> String {
        format!("{:016x}", xxh3_64(self.text.as_bytes()))
    }
}

pub(crate) async fn show(Path(name): Path<String>, RawQuery(version): RawQuery) -> Response {
    let Some(asset) = [STYLE, SCRIPT, ICON].into_iter().find(|asset| asset.name == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    // Allow caching only if the hash in the URL matches this node's copy of the asset. A load balancer may
    // send the request to a node of another version, whose content must not be cached under this URL.
    let caching = match version == Some(asset.version()) {
        true => "max-age=31536000, immutable",
        false => "no-store",
    };
    (
        [(CONTENT_TYPE, asset.media_type), (CACHE_CONTROL, caching)],
        asset.text,
    )
        .into_response()
}
