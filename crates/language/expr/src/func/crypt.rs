//! Cryptographic functions: AES in the mode set by `block_encryption_mode`, and `RANDOM_BYTES`.

use aes::cipher::{Block, BlockCipherDecrypt, BlockCipherEncrypt, BlockSizeUser, KeyInit};
use aes::{Aes128, Aes192, Aes256};
use ilmenite_base::rng;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::types;
use ilmenite_types::Datum;

use super::args::{arg, text};
use super::define::{ResultType, of_bytes, pure, volatile};
use crate::node::{Args, Expr, FuncDef};
use crate::options::BuildOptions;

/// The cryptographic functions. For AES, the argument counts include `@@block_encryption_mode`, which the
/// builder appends as a hidden last argument.
pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("AES_ENCRYPT", 3, 4, t_aes, aes_encrypt),
    pure("AES_DECRYPT", 3, 4, t_aes, aes_decrypt),
    volatile("RANDOM_BYTES", 1, 1, t_random, random_bytes),
];

const BLOCK_BYTES: usize = 16;

fn t_aes(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    let flen = types::text_length(&args[0].ty).saturating_add(BLOCK_BYTES as i32);
    of_bytes(flen)
}

const RANDOM_BYTES_MAX: i64 = 1024;

fn t_random(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    of_bytes(RANDOM_BYTES_MAX as i32)
}

fn random_bytes(a: &Args<'_>) -> Result<Datum> {
    let count = arg!(a.int(0));
    if !(1..=RANDOM_BYTES_MAX).contains(&count) {
        return Err(Error::value_out_of_range("length", a.name()));
    }
    text((0..count).flat_map(|_| rng::bytes::<1>()).collect::<Vec<u8>>())
}

/// The block cipher mode of operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BlockCipherMode {
    Ecb,
    Cbc,
    Cfb,
    Ofb,
}

/// A function that encrypts or decrypts one block in place.
type BlockTransform = Box<dyn Fn(&mut [u8; BLOCK_BYTES])>;

fn on_block<C: BlockSizeUser>(work: impl Fn(&mut Block<C>) + 'static) -> BlockTransform {
    Box::new(move |bytes| {
        let mut block = Block::<C>::default();
        block.copy_from_slice(bytes);
        work(&mut block);
        bytes.copy_from_slice(&block);
    })
}

struct Cipher {
    chaining: BlockCipherMode,
    encrypt: BlockTransform,
    decrypt: BlockTransform,
}

impl Cipher {
    /// Creates the cipher for a `block_encryption_mode` value such as `aes-128-ecb`. The key may have any
    /// length. Returns `None` for an unsupported mode.
    fn of(mode: &str, key: &[u8]) -> Option<Cipher> {
        let mut parts = mode.split('-').skip(1);
        let (bits, chaining) = (parts.next()?, parts.next()?);
        let chaining = match chaining {
            "ecb" => BlockCipherMode::Ecb,
            "cbc" => BlockCipherMode::Cbc,
            "cfb128" => BlockCipherMode::Cfb,
            "ofb" => BlockCipherMode::Ofb,
            _ => return None,
        };
        let key_bytes = bits.parse::<usize>().ok()? / 8;
        // A long key is XOR-folded to the key size, and a short key is padded with zeros.
        let mut folded = vec![0; key_bytes];
        for (at, byte) in key.iter().enumerate() {
            folded[at % key_bytes] ^= byte;
        }
        match key_bytes {
            16 => Cipher::with::<Aes128>(chaining, &folded),
            24 => Cipher::with::<Aes192>(chaining, &folded),
            32 => Cipher::with::<Aes256>(chaining, &folded),
            _ => None,
        }
    }

    fn with<C>(chaining: BlockCipherMode, key: &[u8]) -> Option<Cipher>
    where
        C: KeyInit + BlockCipherEncrypt + BlockCipherDecrypt + Clone + 'static,
    {
        let cipher = C::new_from_slice(key).ok()?;
        let other = cipher.clone();
        Some(Cipher {
            chaining,
            encrypt: on_block::<C>(move |block| cipher.encrypt_block(block)),
            decrypt: on_block::<C>(move |block| other.decrypt_block(block)),
        })
    }

    fn pads(&self) -> bool {
        matches!(self.chaining, BlockCipherMode::Ecb | BlockCipherMode::Cbc)
    }

    fn encrypt(&self, mut text: Vec<u8>, mut last: [u8; BLOCK_BYTES]) -> Vec<u8> {
        if self.pads() {
            let padding = BLOCK_BYTES - text.len() % BLOCK_BYTES;
            text.resize(text.len() + padding, padding as u8);
        }
        for block in text.chunks_mut(BLOCK_BYTES) {
            match self.chaining {
                BlockCipherMode::Ecb => last = [0; BLOCK_BYTES],
                BlockCipherMode::Cbc => {}
                BlockCipherMode::Cfb | BlockCipherMode::Ofb => (self.encrypt)(&mut last),
            }
            if self.chaining == BlockCipherMode::Ofb {
                xor(block, &last);
                continue;
            }
            xor(&mut last, block);
            if self.pads() {
                (self.encrypt)(&mut last);
            }
            block.copy_from_slice(&last[..block.len()]);
        }
        text
    }

    /// Decrypts `text` with `last` as the initialization vector. Returns `None` if the length or padding is
    /// invalid, for example because the key is wrong.
    fn decrypt(&self, mut text: Vec<u8>, mut last: [u8; BLOCK_BYTES]) -> Option<Vec<u8>> {
        if !self.pads() {
            for block in text.chunks_mut(BLOCK_BYTES) {
                (self.encrypt)(&mut last);
                let encrypted = block.to_vec();
                xor(block, &last);
                if self.chaining == BlockCipherMode::Cfb {
                    last[..encrypted.len()].copy_from_slice(&encrypted);
                }
            }
            return Some(text);
        }
        let (blocks, rest) = text.as_chunks_mut::<BLOCK_BYTES>();
        if !rest.is_empty() {
            return None;
        }
        for block in blocks {
            let encrypted = *block;
            (self.decrypt)(block);
            if self.chaining == BlockCipherMode::Cbc {
                xor(block, &last);
                last = encrypted;
            }
        }
        let padding = usize::from(*text.last()?);
        let length = text.len().checked_sub(padding)?;
        let is_padding = (1..=BLOCK_BYTES).contains(&padding)
            && text[length..].iter().all(|byte| usize::from(*byte) == padding);
        is_padding.then(|| {
            text.truncate(length);
            text
        })
    }
}

fn xor(into: &mut [u8], with: &[u8]) {
    into.iter_mut().zip(with).for_each(|(a, b)| *a ^= b);
}

/// The input data, the cipher and the initialization vector of an AES call.
type AesArguments = (Vec<u8>, Cipher, [u8; BLOCK_BYTES]);

fn given(a: &Args<'_>) -> Result<Option<AesArguments>> {
    let mode_at = a.len() - 1;
    let (Some(plain), Some(key), Some(mode)) = (a.bytes(0)?, a.bytes(1)?, a.string(mode_at)?) else {
        return Ok(None);
    };
    let cipher = Cipher::of(&mode, &key);
    let cipher = cipher.ok_or_else(|| Error::not_supported_yet(format!("block_encryption_mode {mode}")))?;
    let mut first = [0; BLOCK_BYTES];
    if cipher.chaining == BlockCipherMode::Ecb {
        if mode_at > 2 {
            a.ctx.warn(Error::option_ignored("IV"));
        }
    } else if mode_at == 2 {
        return Err(Error::wrong_param_count(a.name()));
    } else {
        let vector = a.text(2)?.unwrap_or_default();
        let vector = vector.first_chunk::<BLOCK_BYTES>();
        first = *vector.ok_or_else(|| Error::aes_invalid_iv(a.name(), BLOCK_BYTES))?;
    }
    Ok(Some((plain.to_vec(), cipher, first)))
}

fn aes_encrypt(a: &Args<'_>) -> Result<Datum> {
    let (plain, cipher, first) = arg!(given(a));
    text(cipher.encrypt(plain, first))
}

fn aes_decrypt(a: &Args<'_>) -> Result<Datum> {
    let (encrypted, cipher, first) = arg!(given(a));
    let plain = cipher.decrypt(encrypted, first);
    Ok(plain.map_or(Datum::Null, |plain| Datum::Bytes(plain.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the test vectors from NIST SP 800-38A.
    #[test]
    fn aes_modes_match_nist_vectors_and_round_trip() {
        let bytes = |digits: &str| hex::decode(digits).unwrap();
        let key = bytes("2b7e151628aed2a6abf7158809cf4f3c");
        let first: [u8; 16] = std::array::from_fn(|at| at as u8);
        let plain = bytes("6bc1bee22e409f96e93d7e117393172aae2d8a571e03ac9c9eb76fac45af8e51");
        for (mode, expected) in [
            (
                "ecb",
                "3ad77bb40d7a3660a89ecaf32466ef97f5d3d58503b9699de785895a96fdbaaf",
            ),
            (
                "cbc",
                "7649abac8119b246cee98e9b12e9197d5086cb9b507219ee95db113a917678b2",
            ),
            (
                "cfb128",
                "3b3fd92eb72dad20333449f8e83cfb4ac8a64537a0b3a93fcde3cdad9f1ce58b",
            ),
            (
                "ofb",
                "3b3fd92eb72dad20333449f8e83cfb4a7789508d16918f03f53c52dac54ed825",
            ),
        ] {
            let cipher = Cipher::of(&format!("aes-128-{mode}"), &key).unwrap();
            let encrypted = cipher.encrypt(plain.clone(), first);
            assert_eq!(hex::encode(&encrypted[..32]), expected, "{mode}");
            assert_eq!(cipher.decrypt(encrypted, first), Some(plain.clone()), "{mode}");
            // Round-trip a partial block with the longer key sizes.
            for bits in [192, 256] {
                let cipher = Cipher::of(&format!("aes-{bits}-{mode}"), &key).unwrap();
                let encrypted = cipher.encrypt(plain[..21].to_vec(), first);
                assert_eq!(
                    cipher.decrypt(encrypted, first).as_deref(),
                    Some(&plain[..21]),
                    "{mode}"
                );
            }
        }
    }
}
