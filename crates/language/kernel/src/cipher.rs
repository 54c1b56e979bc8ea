//! Encrypts and decrypts with AES, in the modes that `block_encryption_mode` selects.

use aes::cipher::block_padding::Pkcs7;
use aes::cipher::common::InnerInit;
use aes::cipher::consts::{U1, U16};
use aes::cipher::{
    BlockCipherDecBackend, BlockCipherDecClosure, BlockCipherDecrypt, BlockCipherEncBackend,
    BlockCipherEncClosure, BlockCipherEncrypt, BlockModeDecrypt, BlockModeEncrypt, BlockSizeUser, InOut,
    InnerIvInit, KeyInit, ParBlocksSizeUser, StreamCipher,
};
use aes::{Aes128, Aes192, Aes256, Block};

/// The size of an AES block, and therefore of an initialization vector.
pub const BLOCK_BYTES: usize = 16;

/// The block cipher mode of operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BlockCipherMode {
    Ecb,
    Cbc,
    Cfb,
    Ofb,
}

/// An AES key together with a mode of operation.
pub struct Cipher {
    mode: BlockCipherMode,
    aes: DynAes,
}

impl Cipher {
    /// Creates the cipher for a `block_encryption_mode` value such as `aes-128-ecb`. The key may have any
    /// length. Returns `None` for an unsupported mode.
    pub fn new(name: &str, key: &[u8]) -> Option<Cipher> {
        let mut parts = name.split('-').skip(1);
        let aes = match parts.next()? {
            "128" => DynAes(Box::new(Aes128::new(&fold_key::<16>(key).into()))),
            "192" => DynAes(Box::new(Aes192::new(&fold_key::<24>(key).into()))),
            "256" => DynAes(Box::new(Aes256::new(&fold_key::<32>(key).into()))),
            _ => return None,
        };
        let mode = match parts.next()? {
            "ecb" => BlockCipherMode::Ecb,
            "cbc" => BlockCipherMode::Cbc,
            "cfb128" => BlockCipherMode::Cfb,
            "ofb" => BlockCipherMode::Ofb,
            _ => return None,
        };
        Some(Cipher { mode, aes })
    }

    /// Returns whether the mode uses an initialization vector. If not, the `iv` arguments are ignored.
    pub fn needs_iv(&self) -> bool {
        self.mode != BlockCipherMode::Ecb
    }

    /// Encrypts `text`. ECB and CBC add PKCS #7 padding, and the other modes preserve the length.
    pub fn encrypt(&self, mut text: Vec<u8>, iv: [u8; BLOCK_BYTES]) -> Vec<u8> {
        let (aes, iv) = (&self.aes, Block::from(iv));
        match self.mode {
            BlockCipherMode::Ecb => encrypt_padded(ecb::Encryptor::inner_init(aes), &mut text),
            BlockCipherMode::Cbc => encrypt_padded(cbc::Encryptor::inner_iv_init(aes, &iv), &mut text),
            BlockCipherMode::Cfb => cfb_mode::Encryptor::inner_iv_init(aes, &iv).encrypt(&mut text),
            BlockCipherMode::Ofb => apply_ofb(aes, &iv, &mut text),
        }
        text
    }

    /// Decrypts `text`. Returns `None` if the length or padding is invalid, for example because the key is
    /// wrong.
    pub fn decrypt(&self, mut text: Vec<u8>, iv: [u8; BLOCK_BYTES]) -> Option<Vec<u8>> {
        let (aes, iv) = (&self.aes, Block::from(iv));
        match self.mode {
            BlockCipherMode::Ecb => decrypt_padded(ecb::Decryptor::inner_init(aes), &mut text)?,
            BlockCipherMode::Cbc => decrypt_padded(cbc::Decryptor::inner_iv_init(aes, &iv), &mut text)?,
            BlockCipherMode::Cfb => cfb_mode::Decryptor::inner_iv_init(aes, &iv).decrypt(&mut text),
            BlockCipherMode::Ofb => apply_ofb(aes, &iv, &mut text),
        }
        Some(text)
    }
}

/// Fits a key to `N` bytes as MySQL does: a long key is XOR-folded, and a short key is padded with zeros.
fn fold_key<const N: usize>(key: &[u8]) -> [u8; N] {
    let mut folded = [0; N];
    for (at, byte) in key.iter().enumerate() {
        folded[at % N] ^= byte;
    }
    folded
}

fn encrypt_padded(mode: impl BlockModeEncrypt, text: &mut Vec<u8>) {
    let length = text.len();
    text.resize((length + 1).next_multiple_of(BLOCK_BYTES), 0);
    mode.encrypt_padded::<Pkcs7>(text, length)
        .expect("the buffer has space for the padding");
}

fn decrypt_padded(mode: impl BlockModeDecrypt, text: &mut Vec<u8>) -> Option<()> {
    let length = mode.decrypt_padded::<Pkcs7>(text).ok()?.len();
    text.truncate(length);
    Some(())
}

/// Encrypts or decrypts `text`, which are the same operation in OFB mode.
fn apply_ofb(aes: &DynAes, iv: &Block, text: &mut [u8]) {
    ofb::Ofb::from_core(ofb::OfbCore::inner_iv_init(aes, iv)).apply_keystream(text);
}

/// AES with any key size. Each mode is compiled once for this type. With the types of the `aes` crate, it
/// would be compiled for every combination of key size and CPU backend.
struct DynAes(Box<dyn BlockTransform>);

/// A dyn-compatible interface to a cipher with 16-byte blocks.
trait BlockTransform {
    fn forward(&self, block: InOut<'_, '_, Block>);
    fn inverse(&self, block: InOut<'_, '_, Block>);
}

impl<C: BlockSizeUser<BlockSize = U16> + BlockCipherEncrypt + BlockCipherDecrypt> BlockTransform for C {
    fn forward(&self, block: InOut<'_, '_, Block>) {
        self.encrypt_block_inout(block);
    }

    fn inverse(&self, block: InOut<'_, '_, Block>) {
        self.decrypt_block_inout(block);
    }
}

impl BlockSizeUser for DynAes {
    type BlockSize = U16;
}

impl ParBlocksSizeUser for DynAes {
    type ParBlocksSize = U1;
}

impl BlockCipherEncBackend for DynAes {
    fn encrypt_block(&self, block: InOut<'_, '_, Block>) {
        self.0.forward(block);
    }
}

impl BlockCipherDecBackend for DynAes {
    fn decrypt_block(&self, block: InOut<'_, '_, Block>) {
        self.0.inverse(block);
    }
}

impl BlockCipherEncrypt for DynAes {
    fn encrypt_with_backend(&self, closure: impl BlockCipherEncClosure<BlockSize = U16>) {
        closure.call(self);
    }
}

impl BlockCipherDecrypt for DynAes {
    fn decrypt_with_backend(&self, closure: impl BlockCipherDecClosure<BlockSize = U16>) {
        closure.call(self);
    }
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_BYTES, Cipher};

    const IV: [u8; BLOCK_BYTES] = *b"sixteen byte iv.";

    /// Uses the test vectors from NIST SP 800-38A.
    #[test]
    fn aes_modes_match_nist_vectors_and_round_trip() {
        let bytes = |digits: &str| hex::decode(digits).unwrap();
        let key = bytes("2b7e151628aed2a6abf7158809cf4f3c");
        let iv: [u8; 16] = std::array::from_fn(|at| at as u8);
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
            let cipher = Cipher::new(&format!("aes-128-{mode}"), &key).unwrap();
            let encrypted = cipher.encrypt(plain.clone(), iv);
            assert_eq!(hex::encode(&encrypted[..32]), expected, "{mode}");
            assert_eq!(cipher.decrypt(encrypted, iv), Some(plain.clone()), "{mode}");
        }
    }

    /// The expected values are the output of `openssl enc`, with the key bytes 0, 1, 2 and so on.
    #[test]
    fn every_mode_and_key_size_matches_openssl() {
        let plain = b"more than one block".to_vec();
        for (name, expected) in [
            (
                "aes-128-ecb",
                "999f84cc39ee35457eb2d0d53a965b19d2143e22118e3026ed6f2ff9200b367c",
            ),
            (
                "aes-192-ecb",
                "bff410f7112b5ab598de9770c248c5f60d3b65568dbd98627f17315194262a1b",
            ),
            (
                "aes-256-ecb",
                "cb4bddf88ad93006de4c608a35baaf5f06f82dfb415b0b3a48dba0a958321bcc",
            ),
            (
                "aes-128-cbc",
                "10b1fd6f2899335737dd4d4b880723e687c712606baba9677f127f97a0aceb01",
            ),
            (
                "aes-192-cbc",
                "82f3a4c71a8c88b45ffd2bd6cadef4d72cf50bff655584e99075e51b0b1e9cb9",
            ),
            (
                "aes-256-cbc",
                "8662a554579cbbb01ddc82aa8756238ba5520cb4f1346ad27d2d486849c2de61",
            ),
            ("aes-128-cfb128", "105de709fcadcbf962c4e3c1235fd8cbc9081e"),
            ("aes-192-cfb128", "eb35a59a2392588b4fa77546419c81cbe2821e"),
            ("aes-256-cfb128", "ce961ac459df6928b2b7b6c29efae2088df8c7"),
            ("aes-128-ofb", "105de709fcadcbf962c4e3c1235fd8cb26429a"),
            ("aes-192-ofb", "eb35a59a2392588b4fa77546419c81cbbb998c"),
            ("aes-256-ofb", "ce961ac459df6928b2b7b6c29efae208ddc4fa"),
        ] {
            let bits: u16 = name[4..7].parse().unwrap();
            let key: Vec<u8> = (0..bits / 8).map(|byte| byte as u8).collect();
            let cipher = Cipher::new(name, &key).unwrap();
            let encrypted = cipher.encrypt(plain.clone(), IV);
            assert_eq!(hex::encode(&encrypted), expected, "{name}");
            assert_eq!(cipher.decrypt(encrypted, IV), Some(plain.clone()), "{name}");
        }
    }

    #[test]
    fn empty_text_is_padded_only_in_ecb_and_cbc() {
        for (mode, length) in [("ecb", 16), ("cbc", 16), ("cfb128", 0), ("ofb", 0)] {
            let cipher = Cipher::new(&format!("aes-128-{mode}"), b"key").unwrap();
            let encrypted = cipher.encrypt(Vec::new(), IV);
            assert_eq!(encrypted.len(), length, "{mode}");
            assert_eq!(cipher.decrypt(encrypted, IV), Some(Vec::new()), "{mode}");
        }
    }

    #[test]
    fn invalid_length_or_padding_is_rejected() {
        for name in ["aes-128-ecb", "aes-128-cbc"] {
            let cipher = Cipher::new(name, b"key").unwrap();
            // Dropping the block of real padding makes the end of the text act as the padding.
            let with_padding = |padding: &[u8]| {
                let mut block = vec![b'x'; BLOCK_BYTES - padding.len()];
                block.extend(padding);
                cipher.decrypt(cipher.encrypt(block, IV)[..BLOCK_BYTES].to_vec(), IV)
            };
            assert_eq!(with_padding(&[2, 2]), Some(vec![b'x'; 14]), "{name}");
            assert_eq!(with_padding(&[1, 2]), None, "{name}");
            assert_eq!(with_padding(&[0]), None, "{name}");
            assert_eq!(with_padding(&[17; 16]), None, "{name}");
            assert_eq!(cipher.decrypt(Vec::new(), IV), None, "{name}");
            assert_eq!(cipher.decrypt(vec![0; 17], IV), None, "{name}");
        }
    }
}
