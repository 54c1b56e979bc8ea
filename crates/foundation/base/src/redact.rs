//! Redacts secrets in object storage URIs, so that they never appear in displayed text.
//!
//! A value is shown only if its parameter is known to be public. Any other parameter may be a misspelled
//! secret one.

/// The placeholder that replaces a secret.
pub const REDACTED: &str = "xxxxxx";

/// The URI parameters whose values are shown.
const PUBLIC_PARAMETERS: [&str; 16] = [
    "access-tier",
    "account-name",
    "acl",
    "credentials-file",
    "endpoint",
    "force-path-style",
    "object-lock-enabled",
    "predefined-acl",
    "profile",
    "provider",
    "region",
    "role-arn",
    "sse",
    "sse-kms-key-id",
    "storage-class",
    "use-accelerate-endpoint",
];

/// The URI parameters that hold credentials. An access key id is not a secret, but TiDB redacts it too.
const SECRET_PARAMETERS: [&str; 7] = [
    "access-key",
    "secret-access-key",
    "session-token",
    "external-id",
    "account-key",
    "sas-token",
    "encryption-key",
];

/// The beginnings of storage URIs.
const SCHEMES: [&str; 6] = ["s3:/", "gcs:/", "gs:/", "azure:/", "azblob:/", "file:/"];

/// The start of the URL of a migration's source. Like `SCHEMES`, it also matches if a slash is missing.
const MYSQL_SCHEME: &str = "mysql:/";

/// The maximum length of an unknown parameter name that is shown. Secret keys are longer.
const MAX_NAME_BYTES: usize = 28;

/// Returns the canonical name of a storage URI parameter. TiDB also accepts spellings such as `access_key`
/// and `Access-Key`.
pub fn parameter_name(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

/// Returns `uri` with any password and the values of all but the public parameters redacted. The input does
/// not have to be a well-formed URI.
pub fn redact_uri(uri: &str) -> String {
    let (base, query) = match uri.split_once('?') {
        Some((base, query)) => (base, Some(query)),
        None => (uri, None),
    };
    let mut out = redact_user_info(base).unwrap_or_else(|| base.to_string());
    // A secret parameter before the URI's query string means that the `?` was mistyped.
    if assigns_secret(&out) {
        return redact_values(&out);
    }
    if let Some(query) = query {
        let pairs: Vec<String> = query.split('&').map(redact_pair).collect();
        out.push('?');
        out.push_str(&pairs.join("&"));
    }
    out
}

/// Redacts text that may contain a storage URI or a part of one, such as the rest of a statement after a
/// syntax error. The end of the URI is unknown, so text that follows it may be redacted too.
pub fn redact_text(text: &str) -> String {
    // The password in a MySQL URL may contain any character, so everything up to the last `@` is removed.
    let text = match text.to_ascii_lowercase().find(MYSQL_SCHEME) {
        Some(start) => {
            let host = text.rfind('@').filter(|at| *at > start).unwrap_or(text.len());
            &format!("{}{MYSQL_SCHEME}/{REDACTED}{}", &text[..start], &text[host..])
        }
        None => text,
    };
    let is_start = |at: &usize| has_storage_scheme(&text.as_bytes()[*at..]);
    let (before, uri) = text.split_at((0..text.len()).find(is_start).unwrap_or(text.len()));
    match assigns_secret(before) {
        true => redact_values(before),
        false => format!("{before}{}", redact_uri(uri)),
    }
}

/// Returns whether `text` begins like a storage URI.
pub fn has_storage_scheme(text: &[u8]) -> bool {
    SCHEMES.iter().any(|scheme| {
        text.get(..scheme.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(scheme.as_bytes()))
    })
}

/// Redacts everything after the first `=`, for text in which it is unclear where a secret ends.
fn redact_values(text: &str) -> String {
    format!("{}={REDACTED}", text.split('=').next().unwrap_or_default())
}

fn redact_pair(pair: &str) -> String {
    match pair.split_once('=') {
        Some((name, value)) if is_public_name(name) => {
            // A value such as an endpoint URL may contain a password, or the next parameter if the `&` was
            // mistyped.
            let value = redact_user_info(&percent_decode(value)).unwrap_or_else(|| value.to_string());
            match percent_decode(&value).contains('=') {
                true => format!("{name}={}", redact_values(&percent_decode(&value))),
                false => format!("{name}={value}"),
            }
        }
        Some(_) => format!("{}={REDACTED}", displayable_name(pair)),
        None => displayable_name(pair).to_owned(),
    }
}

/// Returns the name of the parameter in `pair`, or the placeholder if the text may be a secret instead. That
/// happens if a `=` was mistyped, or if a secret contains an unescaped `&`.
pub fn displayable_name(pair: &str) -> &str {
    let name = pair.split('=').next().unwrap_or_default();
    let is_word =
        name.len() <= MAX_NAME_BYTES && name.chars().all(|c| c.is_ascii_alphabetic() || "-_".contains(c));
    match pair.is_empty() || is_public_name(name) || is_secret_name(name) || (is_word && name != pair) {
        true => name,
        false => REDACTED,
    }
}

/// Returns `url` with its user name and password redacted, or `None` if it has neither.
fn redact_user_info(url: &str) -> Option<String> {
    let scheme_end = url.find("://")?;
    let at = url.rfind('@').filter(|at| *at > scheme_end)?;
    Some(format!("{}://{REDACTED}{}", &url[..scheme_end], &url[at..]))
}

/// Percent-decodes part of a URI.
fn percent_decode(part: &str) -> String {
    let decode = |text: &str| {
        let mut pairs = form_urlencoded::parse(text.as_bytes());
        pairs.next().map_or(String::new(), |(text, _)| text.into_owned())
    };
    part.split('=').map(decode).collect::<Vec<_>>().join("=")
}

/// Returns whether the value of the parameter `name` may be shown. `name` is spelled as in the URI.
pub fn is_public_name(name: &str) -> bool {
    // Decode first, because a name may spell `-` as `%2D`.
    PUBLIC_PARAMETERS.contains(&parameter_name(&percent_decode(name)).as_str())
}

fn is_secret_name(name: &str) -> bool {
    SECRET_PARAMETERS.contains(&parameter_name(&percent_decode(name)).as_str())
}

/// Returns whether `text`, a URI or a fragment of one, assigns a secret parameter or a misspelling of one.
pub fn assigns_secret(text: &str) -> bool {
    let mut parts = text.split('=');
    // The text after the last `=` is a value, not a parameter name.
    parts.next_back();
    parts.any(|part| {
        let name = part
            .rsplit(|c: char| !c.is_ascii_alphanumeric() && !"-_%".contains(c))
            .next();
        let name = parameter_name(&percent_decode(name.unwrap_or_default()));
        // Ordinary data and partition directories have names such as `key`, `token` and `external_id`, so a
        // single word is not enough.
        let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
        (name != "external-id" && is_secret_name(&name))
            || (has(&["secr", "acces", "aces"]) && has(&["key", "kye"]))
            || (has(&["secr"]) && has(&["acces", "aces"]))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redaction_handles_well_formed_and_malformed_uris() {
        for (uri, redacted) in [
            ("", ""),
            ("?", "?"),
            (
                "s3://b/p#secret-access-key=a&x=1",
                "s3://b/p#secret-access-key=xxxxxx",
            ),
            ("s3://b/day=1/key=2?region=r", "s3://b/day=1/key=2?region=r"),
            (
                "s3://b?access-key=a&x=1&secret-access-key",
                "s3://b?access-key=xxxxxx&x=xxxxxx&secret-access-key",
            ),
            (
                "s3://b?SECRET_ACCESS_KEY=a=b&secret%2Daccess%2Dkey=c",
                "s3://b?SECRET_ACCESS_KEY=xxxxxx&secret%2Daccess%2Dkey=xxxxxx",
            ),
            ("s3://u:p@b/x?sas-token=s", "s3://xxxxxx@b/x?sas-token=xxxxxx"),
            ("broken session-token=y", "broken session-token=xxxxxx"),
            (
                "s3://b?endpoint=http://u:p@h:9&region=r",
                "s3://b?endpoint=http://xxxxxx@h:9&region=r",
            ),
            (
                "s3://b?endpoint=https%3A%2F%2Fu:p=q%40h",
                "s3://b?endpoint=https://xxxxxx@h",
            ),
        ] {
            assert_eq!(redact_uri(uri), redacted);
        }
    }

    #[test]
    fn secrets_after_typing_errors_are_redacted() {
        for uri in [
            "s3://b/p?secret-acess-key=hush",
            "s3://b/p?password=hush&region=r",
            "s3://b/p?secret-access-key:hush",
            "s3://b/p?secret-access-key hush=",
            "s3://b/p?secret-access-key=a&hush",
            "s3://b/p?secret-access-key&hush/1+2==",
            "s3://b/p?region=r;secret-access-key=hush",
            "s3://b/p?region=r?secret=hush",
            "s3://b/p?region=r%26secret%3Dhush",
            "s3://b/p?region=r&amp;secret-access-key=hush",
            "s3://b/p&secret-acess-key=hush",
            "S3:/b/p?AWS_SECRET=hush",
            "azure://c?sas-token=sv=1&sig=hush",
        ] {
            assert!(!redact_uri(uri).contains("hush"), "{}", redact_uri(uri));
            let text = redact_text(&format!("TOO '{uri}' LAST_BACKUP = 1"));
            assert!(text.starts_with("TOO '") && !text.contains("hush"), "{text}");
        }
        assert_eq!(
            redact_text("FORM 'mysql://u:hu?s@h@db:1' x"),
            "FORM 'mysql://xxxxxx@db:1' x"
        );
        assert_eq!(redact_text("'MySQL:/u:hush"), "'mysql://xxxxxx");
        assert_eq!(redact_text("&secret-key=hush' x"), "&secret-key=xxxxxx");
        assert_eq!(redact_text("größe = ? AND b = 2"), "größe = ? AND b = 2");
    }

    #[test]
    fn names_of_secrets_are_found_in_parts_of_uris() {
        for (text, found) in [
            ("s3://b?x=1&secret-access-key=", true),
            ("Account_Key=abc", true),
            ("secret%2Daccess%2Dkey=abc", true),
            ("secret-access-key", false),
            ("a = b = 'key='", false),
            ("ä=ß=€secret-access-key=", true),
            ("", false),
        ] {
            assert_eq!(assigns_secret(text), found, "{text}");
        }
    }
}
