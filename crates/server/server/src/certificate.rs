//! Extracts the subject and issuer of an X.509 certificate, formatted as in OpenSSL and MySQL
//! (`/C=SE/O=Example/CN=client`).
//!
//! The certificate format is defined in RFC 5280, section 4.1. This module does not verify certificates,
//! because the TLS handshake has already done so.

use x509_parser::asn1_rs::{Any, FromDer, Tag};
use x509_parser::certificate::X509CertificateParser;
use x509_parser::nom::Parser;
use x509_parser::x509::X509Name;

/// The short names of distinguished name attributes, keyed by their DER-encoded object identifiers.
/// Accounts store the formatted names, so adding an entry would lock out those that use its dotted form.
const ATTRIBUTES: &[(&[u8], &str)] = &[
    (&[0x55, 4, 3], "CN"),
    (&[0x55, 4, 4], "SN"),
    (&[0x55, 4, 5], "serialNumber"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "street"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[0x55, 4, 12], "title"),
    (&[0x55, 4, 42], "GN"),
    (&[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1], "emailAddress"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 1], "UID"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 25], "DC"),
];

/// Returns the subject and issuer of a DER-encoded certificate, or `None` if the certificate is malformed.
pub(crate) fn names(certificate: &[u8]) -> Option<(String, String)> {
    let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
    let (_, certificate) = parser.parse(certificate).ok()?;
    Some((
        format_name(certificate.subject())?,
        format_name(certificate.issuer())?,
    ))
}

/// Formats the attributes of a distinguished name in their encoded order, without escaping.
fn format_name(name: &X509Name<'_>) -> Option<String> {
    // The parser silently stops at a malformed component, and the remaining prefix could match another
    // account. In that case the raw bytes are shorter than their header specifies.
    Any::from_der(name.as_raw()).ok()?;
    let attributes = name.iter_attributes().map(|attribute| {
        let identifier = attribute.attr_type().as_bytes();
        let known = ATTRIBUTES.iter().find(|(bytes, _)| *bytes == identifier);
        let label = known.map_or_else(|| dotted(identifier), |(_, label)| label.to_string());
        format!("/{label}={}", text(attribute.attr_value()))
    });
    Some(attributes.collect())
}

/// Decodes an attribute value as UTF-16 if it is a `BMPString`, and otherwise as UTF-8.
fn text(value: &Any<'_>) -> String {
    if value.tag() != Tag::BmpString {
        return String::from_utf8_lossy(value.data).into_owned();
    }
    let (pairs, _) = value.data.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().copied().map(u16::from_be_bytes).collect();
    String::from_utf16_lossy(&units)
}

/// Formats an object identifier in dotted decimal notation. `Oid::to_id_string` is not used, because it
/// misreads identifiers from 2.40 upwards, such as 2.999.1.
fn dotted(identifier: &[u8]) -> String {
    let mut numbers = Vec::new();
    let mut number = 0u64;
    for byte in identifier {
        number = number << 7 | u64::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            numbers.push(number);
            number = 0;
        }
    }
    let mut text = String::new();
    for (at, number) in numbers.into_iter().enumerate() {
        match at {
            0 => text = format!("{}.{}", (number / 40).min(2), number - (number / 40).min(2) * 40),
            _ => text.push_str(&format!(".{number}")),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, Issuer, KeyPair};

    use super::*;

    #[test]
    fn subject_and_issuer_use_the_openssl_format() {
        let mut params = CertificateParams::new(vec!["localhost".to_string()]).unwrap();
        let dn = &mut params.distinguished_name;
        *dn = DistinguishedName::new();
        dn.push(DnType::CountryName, "SE");
        dn.push(DnType::OrganizationName, "Örtagård");
        dn.push(DnType::CommonName, "client");
        dn.push(DnType::CustomDnType(vec![1, 2, 840, 113549, 1, 9, 1]), "a@b.c");
        dn.push(DnType::CustomDnType(vec![2, 5, 4, 99]), "x");
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let expected = "/C=SE/O=Örtagård/CN=client/emailAddress=a@b.c/2.5.4.99=x".to_string();
        let der = certificate.der();
        assert_eq!(names(der), Some((expected.clone(), expected)));
        for cut in 0..der.len() {
            assert_eq!(names(&der[..cut]), None);
        }
    }

    #[test]
    fn unusual_attributes_are_decoded_and_not_escaped() {
        let mut authority = CertificateParams::default();
        authority.distinguished_name = DistinguishedName::new();
        authority.distinguished_name.push(DnType::CommonName, "authority");
        let issuer = Issuer::new(authority, KeyPair::generate().unwrap());
        let mut params = CertificateParams::default();
        let dn = &mut params.distinguished_name;
        *dn = DistinguishedName::new();
        dn.push(DnType::CommonName, "a/b, c=d+e");
        dn.push(
            DnType::LocalityName,
            DnValue::BmpString("Malmö".try_into().unwrap()),
        );
        dn.push(
            DnType::OrganizationName,
            DnValue::UniversalString("x".try_into().unwrap()),
        );
        dn.push(DnType::CustomDnType(vec![2, 999, 1 << 40]), "y");
        let certificate = params.signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap();
        let (subject, issuer) = names(certificate.der()).unwrap();
        assert_eq!(subject, "/CN=a/b, c=d+e/L=Malmö/O=\0\0\0x/2.999.1099511627776=y");
        assert_eq!(issuer, "/CN=authority");
    }

    /// Formats a name whose components are sets with the given contents.
    fn format_sets(sets: &[&[u8]]) -> Option<String> {
        let element = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
        let content: Vec<u8> = sets.iter().flat_map(|set| element(0x31, set)).collect();
        let der = element(0x30, &content);
        let (_, name) = X509Name::from_der(&der).ok()?;
        format_name(&name)
    }

    const CN_A: &[u8] = b"\x30\x08\x06\x03\x55\x04\x03\x0c\x01a";
    const OU_B: &[u8] = b"\x30\x08\x06\x03\x55\x04\x0b\x0c\x01b";

    #[test]
    fn multi_valued_component_keeps_its_encoded_order() {
        assert_eq!(format_sets(&[&[OU_B, CN_A].concat()]).unwrap(), "/OU=b/CN=a");
    }

    #[test]
    fn name_with_a_malformed_component_is_rejected_instead_of_truncated() {
        assert_eq!(format_sets(&[CN_A, OU_B]).unwrap(), "/CN=a/OU=b");
        assert_eq!(format_sets(&[CN_A, b"", OU_B]), None);
    }
}
