//! Redacts secrets in object storage URIs, so that they never appear in displayed text.

/// The placeholder that replaces a secret.
pub const REDACTED: &str = "xxxxxx";

/// The URI parameters whose values are redacted. An access key id is not a secret, but TiDB redacts it too.
const SECRET_PARAMETERS: [&str; 6] = [
    "access-key",
    "secret-access-key",
    "session-token",
    "account-key",
    "sas-token",
    "encryption-key",
];

/// Returns the canonical name of a storage URI parameter. TiDB also accepts spellings such as `access_key`
/// and `Access-Key`.
pub fn parameter_name(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

/// Returns `uri` with any password and the values of secret parameters redacted. The input does not have to
/// be a well-formed URI.
pub fn redact_uri(uri: &str) -> String {
    let (base, query) = match uri.split_once('?') {
        Some((base, query)) => (base, Some(query)),
        None => (uri, None),
    };
    let mut out = without_user(base).unwrap_or_else(|| base.to_string());
    // A secret parameter before the URI's query string means that the `?` was mistyped. It is then unclear
    // where the secret ends, so redact everything after the first `=`.
    if names_secret(&out) {
        return format!("{}={REDACTED}", out.split('=').next().unwrap_or_default());
    }
    if let Some(query) = query {
        let mut separator = '?';
        for pair in query.split('&') {
            out.push(separator);
            separator = '&';
            match pair.split_once('=') {
                Some((name, _)) if is_secret_name(name) => {
                    out.push_str(name);
                    out.push('=');
                    out.push_str(REDACTED);
                }
                // A parameter value such as an endpoint URL may also contain a password.
                Some((name, value)) => {
                    out.push_str(name);
                    out.push('=');
                    out.push_str(&without_user(&decoded(value)).unwrap_or_else(|| value.to_string()));
                }
                None => out.push_str(pair),
            }
        }
    }
    out
}

/// Returns `url` with its user name and password redacted, or `None` if it has neither.
fn without_user(url: &str) -> Option<String> {
    let scheme_end = url.find("://")?;
    let at = url.rfind('@').filter(|at| *at > scheme_end)?;
    Some(format!("{}://{REDACTED}{}", &url[..scheme_end], &url[at..]))
}

/// Percent-decodes part of a URI.
fn decoded(part: &str) -> String {
    let (name, value) = match part.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (part, None),
    };
    let decode = |text: &str| {
        let mut pairs = form_urlencoded::parse(text.as_bytes());
        pairs.next().map_or(String::new(), |(text, _)| text.into_owned())
    };
    match value {
        Some(value) => format!("{}={}", decode(name), decoded(value)),
        None => decode(name),
    }
}

/// Returns whether the value of the parameter `name` must be redacted. `name` is spelled as in the URI.
pub fn is_secret_name(name: &str) -> bool {
    // Decode first, because a name may spell `-` as `%2D`.
    SECRET_PARAMETERS.contains(&parameter_name(&decoded(name)).as_str())
}

/// Returns whether `text`, a URI or a fragment of one, assigns a secret parameter.
pub fn names_secret(text: &str) -> bool {
    let mut parts = text.split('=');
    // The text after the last `=` is a value, not a parameter name.
    parts.next_back();
    parts.any(|part| {
        let name = part
            .rsplit(|c: char| !c.is_ascii_alphanumeric() && !"-_%".contains(c))
            .next();
        name.is_some_and(is_secret_name)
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
            ("s3://b/day=1?x=1", "s3://b/day=1?x=1"),
            (
                "s3://b?access-key=a&x=1&secret-access-key",
                "s3://b?access-key=xxxxxx&x=1&secret-access-key",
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
            assert_eq!(names_secret(text), found, "{text}");
        }
    }
}
