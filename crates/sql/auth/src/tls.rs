//! The TLS properties of a client connection.

/// The negotiated TLS parameters of a client connection.
#[derive(Debug, Clone, Default)]
pub struct TlsClient {
    /// The protocol version, such as `TLSv1.3`.
    pub version: &'static str,
    /// The cipher suite's OpenSSL name.
    pub cipher: String,
    /// The verified client certificate, if the client presented one.
    pub certificate: Option<ClientCertificate>,
}

/// The subject and issuer of a client certificate, in OpenSSL's format: `/C=SE/O=Example/CN=client`.
#[derive(Debug, Clone)]
pub struct ClientCertificate {
    pub subject: String,
    pub issuer: String,
}
