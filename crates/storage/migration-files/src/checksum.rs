//! The checksums that identify a file in our history and in Flyway's.

use sha2::{Digest, Sha256};

/// Returns the checksum of a file's text, which does not depend on its line ends. Histories store it.
pub fn checksum(text: &[u8]) -> String {
    let mut hash = Sha256::new();
    for line in text.trim_ascii_end().split(|byte| *byte == b'\n') {
        hash.update(line.strip_suffix(b"\r").unwrap_or(line));
        hash.update(b"\n");
    }
    hex::encode(hash.finalize())
}

/// Returns Flyway's checksum of a decoded file: the CRC-32 of its lines without their ends, as a signed number.
pub(crate) fn flyway_checksum(text: &[u8]) -> i32 {
    let mut hash = crc32fast::Hasher::new();
    for line in text.split(|byte| matches!(byte, b'\r' | b'\n')) {
        hash.update(line);
    }
    hash.finalize().cast_signed()
}
