//! Extracts the subject and issuer of an X.509 certificate, formatted as in OpenSSL and MySQL
//! (`/C=SE/O=Example/CN=client`).
//!
//! The certificate format is defined in RFC 5280, section 4.1. This module does not verify certificates,
//! because the TLS handshake has already done so.

/// The short names of distinguished name attributes, keyed by their DER-encoded object identifiers.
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

const INTEGER: u8 = 0x02;
const BMP_STRING: u8 = 0x1e;
/// The explicit `[0]` tag of the certificate's version field, which version 1 certificates omit.
const VERSION: u8 = 0xa0;

/// Returns the subject and issuer of a DER-encoded certificate, or `None` if the certificate is malformed.
pub(crate) fn names(certificate: &[u8]) -> Option<(String, String)> {
    let (_, certificate, _) = element(certificate)?;
    let (_, mut fields, _) = element(certificate)?;
    let (tag, _, after) = element(fields)?;
    if tag == VERSION {
        fields = after;
    }
    let (tag, _serial_number, after) = element(fields)?;
    if tag != INTEGER {
        return None;
    }
    let (_, _signature, after) = element(after)?;
    let (_, issuer, after) = element(after)?;
    let (_, _validity, after) = element(after)?;
    let (_, subject, _) = element(after)?;
    Some((name(subject)?, name(issuer)?))
}

/// Parses one DER element and returns its tag, its content and the remaining input.
fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = der.split_first()?;
    let (&first, mut rest) = rest.split_first()?;
    let mut length = usize::from(first);
    if first & 0x80 != 0 {
        let bytes = usize::from(first & 0x7f);
        if bytes == 0 || bytes > 4 {
            return None;
        }
        length = rest
            .get(..bytes)?
            .iter()
            .fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        rest = &rest[bytes..];
    }
    Some((tag, rest.get(..length)?, &rest[length..]))
}

/// Formats a distinguished name, which is encoded as a sequence of sets of (object identifier, string) pairs.
fn name(mut sets: &[u8]) -> Option<String> {
    let mut name = String::new();
    while !sets.is_empty() {
        let (_, mut pairs, after) = element(sets)?;
        sets = after;
        while !pairs.is_empty() {
            let (_, pair, after) = element(pairs)?;
            pairs = after;
            let (_, identifier, value) = element(pair)?;
            let (tag, value, _) = element(value)?;
            let known = ATTRIBUTES.iter().find(|(bytes, _)| *bytes == identifier);
            let attribute = known.map_or_else(|| dotted(identifier), |(_, name)| name.to_string());
            let value = match tag {
                BMP_STRING => {
                    let units: Vec<u16> = value
                        .chunks_exact(2)
                        .map(|pair| u16::from_be_bytes([pair[0], pair[1]]))
                        .collect();
                    String::from_utf16_lossy(&units)
                }
                _ => String::from_utf8_lossy(value).into_owned(),
            };
            name.push_str(&format!("/{attribute}={value}"));
        }
    }
    Some(name)
}

/// Formats an object identifier in dotted decimal notation.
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
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    #[test]
    fn subject_and_issuer_use_the_openssl_format() {
        let mut params = CertificateParams::new(vec!["localhost".to_string()]).unwrap();
        let dn = &mut params.distinguished_name;
        *dn = rcgen::DistinguishedName::new();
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
}
