//! The REQUIRE clause: the TLS requirements that a connection must meet to log in to an account.

use ilmenite_parser::TlsRequirement;
use serde::{Deserialize, Serialize};

use crate::quote::quoted;
use crate::tls::TlsClient;

/// An account's TLS requirement, stored in the account's row.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Requirement {
    #[default]
    None,
    Ssl,
    /// Requires a client certificate issued by one of the server's certificate authorities (`--tls-ca`).
    X509,
    /// Requires TLS with the given certificate subject, certificate issuer and cipher. The names are in
    /// OpenSSL's format.
    Specified {
        subject: Option<String>,
        issuer: Option<String>,
        cipher: Option<String>,
    },
}

impl From<&TlsRequirement> for Requirement {
    fn from(required: &TlsRequirement) -> Self {
        match required.clone() {
            TlsRequirement::None => Requirement::None,
            TlsRequirement::Ssl => Requirement::Ssl,
            TlsRequirement::X509 => Requirement::X509,
            TlsRequirement::Specified {
                subject,
                issuer,
                cipher,
            } => Requirement::Specified {
                subject,
                issuer,
                cipher,
            },
        }
    }
}

impl Requirement {
    pub(crate) fn is_met_by(&self, tls: Option<&TlsClient>) -> bool {
        let certificate = tls.and_then(|tls| tls.certificate.as_ref());
        match self {
            Requirement::None => true,
            Requirement::Ssl => tls.is_some(),
            Requirement::X509 => certificate.is_some(),
            Requirement::Specified {
                subject,
                issuer,
                cipher,
            } => {
                let is = |wanted: &Option<String>, found: Option<&String>| {
                    wanted.is_none() || wanted.as_ref() == found
                };
                tls.is_some()
                    && is(subject, certificate.map(|c| &c.subject))
                    && is(issuer, certificate.map(|c| &c.issuer))
                    && is(cipher, tls.map(|tls| &tls.cipher))
            }
        }
    }

    pub fn needs_certificate(&self) -> bool {
        match self {
            Requirement::None | Requirement::Ssl => false,
            Requirement::X509 => true,
            Requirement::Specified { subject, issuer, .. } => subject.is_some() || issuer.is_some(),
        }
    }

    /// Returns the SQL text that follows the REQUIRE keyword.
    pub fn text(&self) -> String {
        match self {
            Requirement::None => "NONE".into(),
            Requirement::Ssl => "SSL".into(),
            Requirement::X509 => "X509".into(),
            Requirement::Specified {
                subject,
                issuer,
                cipher,
            } => {
                let all = [("SUBJECT", subject), ("ISSUER", issuer), ("CIPHER", cipher)];
                let said = all
                    .into_iter()
                    .filter_map(|(word, value)| Some((word, value.as_ref()?)));
                let said: Vec<String> = said
                    .map(|(word, value)| format!("{word} {}", quoted(value)))
                    .collect();
                said.join(" ")
            }
        }
    }

    /// Returns the values of the `mysql.user` columns `ssl_type`, `ssl_cipher`, `x509_issuer` and
    /// `x509_subject`.
    pub fn columns(&self) -> [&str; 4] {
        match self {
            Requirement::None => [""; 4],
            Requirement::Ssl => ["ANY", "", "", ""],
            Requirement::X509 => ["X509", "", "", ""],
            Requirement::Specified {
                subject,
                issuer,
                cipher,
            } => {
                let [cipher, issuer, subject] =
                    [cipher, issuer, subject].map(|value| value.as_deref().unwrap_or_default());
                ["SPECIFIED", cipher, issuer, subject]
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::ClientCertificate;

    #[test]
    fn each_require_clause_accepts_only_matching_connections() {
        let plain = TlsClient {
            version: "TLSv1.3",
            cipher: "C".into(),
            certificate: None,
        };
        let known = TlsClient {
            certificate: Some(ClientCertificate {
                subject: "/CN=me".into(),
                issuer: "/CN=us".into(),
            }),
            ..plain.clone()
        };
        let specified = |subject: Option<&str>, issuer: Option<&str>, cipher: Option<&str>| {
            let text = |value: Option<&str>| value.map(str::to_string);
            Requirement::Specified {
                subject: text(subject),
                issuer: text(issuer),
                cipher: text(cipher),
            }
        };
        for (required, met) in [
            (Requirement::None, [true, true, true]),
            (Requirement::Ssl, [false, true, true]),
            (Requirement::X509, [false, false, true]),
            (specified(Some("/CN=me"), None, None), [false, false, true]),
            (specified(Some("/CN=you"), None, None), [false; 3]),
            (
                specified(Some("/CN=me"), Some("/CN=us"), Some("C")),
                [false, false, true],
            ),
            (specified(None, Some("/CN=them"), None), [false; 3]),
            (specified(None, None, Some("C")), [false, true, true]),
            (specified(None, None, Some("D")), [false; 3]),
        ] {
            let found = [None, Some(&plain), Some(&known)].map(|tls| required.is_met_by(tls));
            assert_eq!(found, met, "{}", required.text());
        }
        let all = specified(Some("/CN=me"), Some("/CN=us"), Some("C"));
        assert_eq!(all.text(), "SUBJECT '/CN=me' ISSUER '/CN=us' CIPHER 'C'");
    }
}
