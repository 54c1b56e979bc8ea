//! Verifies passwords against MySQL's `caching_sha2_password` hashes, so that accounts can be copied from
//! MySQL.
//!
//! A hash is `$A$`, the number of rounds in thousands as three hexadecimal digits, `$`, a salt of 20 bytes,
//! and the password's SHA-256-crypt digest in 43 characters.

use sha2::{Digest, Sha256};

const SALT_BYTES: usize = 20;
const DIGEST_CHARS: usize = 43;
/// The maximum number of rounds. MySQL allows more, but every failed login costs that many.
const MAX_ROUNDS: u32 = 100_000;
const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

pub(super) struct ShaCryptHash<'a> {
    rounds: u32,
    salt: &'a [u8],
    pub digest: &'a [u8],
}

impl ShaCryptHash<'_> {
    pub(super) fn parse(text: &str) -> Option<ShaCryptHash<'_>> {
        let (thousands, rest) = text.strip_prefix("$A$")?.split_once('$')?;
        let rounds = u32::from(u16::from_str_radix(thousands, 16).ok()?) * 1000;
        let (salt, digest) = rest.as_bytes().split_at_checked(SALT_BYTES)?;
        let is_valid = digest.len() == DIGEST_CHARS && (1000..=MAX_ROUNDS).contains(&rounds);
        is_valid.then_some(ShaCryptHash { rounds, salt, digest })
    }

    /// Returns the digest that `password` has with this hash's salt and rounds.
    pub(super) fn digest_of(&self, password: &[u8]) -> Vec<u8> {
        let salt = self.salt;
        let hash = |parts: &[&[u8]]| -> [u8; 32] {
            let hasher = parts
                .iter()
                .fold(Sha256::new(), |hasher, part| hasher.chain_update(part));
            hasher.finalize().into()
        };
        let cycled =
            |digest: [u8; 32], length: usize| Vec::from_iter(digest.into_iter().cycle().take(length));
        let alternate = hash(&[password, salt, password]);
        let filler = cycled(alternate, password.len());
        let mut parts = vec![password, salt, &filler[..]];
        let bits = (0..usize::BITS - password.len().leading_zeros()).map(|at| (password.len() >> at) & 1);
        parts.extend(bits.map(|bit| if bit == 1 { &alternate[..] } else { password }));
        let mut digest = hash(&parts);
        let password = cycled(hash(&vec![password; password.len()]), password.len());
        let salt = cycled(hash(&vec![salt; 16 + usize::from(digest[0])]), salt.len());
        for round in 0..self.rounds {
            let (first, last) = match round % 2 {
                1 => (&password[..], &digest[..]),
                _ => (&digest[..], &password[..]),
            };
            let salt = if round % 3 == 0 { &[][..] } else { &salt[..] };
            let password = if round % 7 == 0 { &[][..] } else { &password[..] };
            digest = hash(&[first, salt, password, last]);
        }
        encode(&digest)
    }
}

/// Encodes a digest in SHA-crypt's variant of base64, which permutes the bytes.
fn encode(digest: &[u8; 32]) -> Vec<u8> {
    let byte = |at: usize| u32::from(digest[at]);
    let triples = (0..10).map(|group| {
        let first = group * 21 % 30;
        (byte(first) << 16) | (byte((first + 10) % 30) << 8) | byte((first + 20) % 30)
    });
    let groups = triples.chain([(byte(31) << 8) | byte(30)]);
    let letters = groups.flat_map(|bits| (0..4).map(move |at| ALPHABET[((bits >> (6 * at)) & 63) as usize]));
    letters.take(DIGEST_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use crate::Credential;

    #[test]
    fn hash_made_by_mysql_accepts_only_its_password() {
        let hash = "244124303035244470335D2919600D557E65382A413F0C2574525233726B6658663570537A36516B53434C79\
             67734134456B3037736969722E736C547775696E44687535752E";
        let hash = String::from_utf8(hex::decode(hash).unwrap()).unwrap();
        let credential = Credential::of_mysql_sha2(&hash).unwrap();
        assert!(credential.accepts(b"pw"));
        assert!(!credential.accepts(b"pW") && !credential.accepts(b""));
        assert_eq!(credential.text(), hash);
        assert_eq!(Credential::of_mysql_sha2(&hash[..60]), None);
    }
}
