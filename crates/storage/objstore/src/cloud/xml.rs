//! Reads single elements from the XML responses of cloud services, and cleans listings and error responses
//! before `object_store` parses them.

use std::ops::Range;

use quick_xml::escape::{escape, unescape};

/// The elements of a listing that describe an entry, each with the child that holds its name and whether it
/// is a directory. S3 and Google Cloud Storage use the first two, and Azure the others.
const LISTING_ENTRIES: [(&str, &str, bool); 4] = [
    ("Contents", "Key", false),
    ("CommonPrefixes", "Prefix", true),
    ("Blob", "Name", false),
    ("BlobPrefix", "Name", true),
];

/// The elements of an error response that are shown to the user. The others can repeat the request, including
/// its session token.
const ERROR_ELEMENTS: [&str; 5] = [
    "Code",
    "Message",
    "AuthenticationErrorDetail",
    "Region",
    "RequestId",
];
/// The maximum length of an error response in another format, such as a proxy's HTML page.
const MAX_ERROR_CHARS: usize = 1000;

/// Returns the position of the content of the first element `name`, which must have no attributes.
fn find(xml: &str, name: &str) -> Option<Range<usize>> {
    let open = format!("<{name}>");
    let start = xml.find(&open)? + open.len();
    Some(start..start + xml[start..].find(&format!("</{name}>"))?)
}

/// Returns the content of the first element `name`, without decoding its character references.
pub(super) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    find(xml, name).map(|content| &xml[content])
}

/// Returns the decoded text of the first element `name`.
pub(super) fn text(xml: &str, name: &str) -> Option<String> {
    Some(unescape(element(xml, name)?).ok()?.trim().to_owned())
}

pub(super) fn summarize_error(body: &str) -> String {
    if find(body, "Code").is_none() {
        return body.chars().take(MAX_ERROR_CHARS).collect();
    }
    let shown = |name: &&str| Some(format!("<{name}>{}</{name}>", element(body, name)?));
    ERROR_ELEMENTS.iter().filter_map(shown).collect()
}

/// Rewrites the keys that `object_store` would reject or misread, because one of them fails a whole listing.
///
/// Folder markers (`prefix/`) and keys with an empty, `.` or `..` segment are removed, because no path can
/// name them. A control character is replaced by U+FFFD. That key stays visible, so that an import whose
/// pattern matches it fails instead of skipping a file.
pub(super) fn clean_listing(listing: &str) -> String {
    let mut listing = listing.to_owned();
    for (entry, key, is_directory) in LISTING_ENTRIES {
        let mut cleaned = String::with_capacity(listing.len());
        let mut rest = listing.as_str();
        while let Some(content) = find(rest, entry) {
            cleaned.push_str(&rest[..content.start - "<>".len() - entry.len()]);
            if let Some(content) = clean_entry(&rest[content.clone()], key, is_directory) {
                cleaned.extend(["<", entry, ">", &content, "</", entry, ">"]);
            }
            rest = &rest[content.end + "</>".len() + entry.len()..];
        }
        cleaned.push_str(rest);
        listing = cleaned;
    }
    listing
}

/// Returns the cleaned content of a listing's entry, or `None` if the entry must be removed.
fn clean_entry(entry: &str, key: &str, is_directory: bool) -> Option<String> {
    let Some(at) = find(entry, key) else {
        return Some(entry.to_owned());
    };
    let raw = &entry[at.clone()];
    let name = unescape(raw).unwrap_or(raw.into());
    let path = name.strip_suffix('/').filter(|_| is_directory).unwrap_or(&name);
    if path.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
        return None;
    }
    let name = name.replace(|c: char| c.is_ascii_control(), "\u{fffd}");
    Some([&entry[..at.start], &escape(name.as_str()), &entry[at.end..]].concat())
}
