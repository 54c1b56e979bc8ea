//! Cryptographic functions: AES in the mode set by `block_encryption_mode`, and `RANDOM_BYTES`.

use ilmenite_base::rng;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::cipher::{BLOCK_BYTES, Cipher};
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

/// The input data, the cipher and the initialization vector of an AES call.
type AesArguments = (Vec<u8>, Cipher, [u8; BLOCK_BYTES]);

fn given(a: &Args<'_>) -> Result<Option<AesArguments>> {
    let mode_at = a.len() - 1;
    let (Some(plain), Some(key), Some(mode)) = (a.bytes(0)?, a.bytes(1)?, a.string(mode_at)?) else {
        return Ok(None);
    };
    let cipher = Cipher::new(&mode, &key);
    let cipher = cipher.ok_or_else(|| Error::not_supported_yet(format!("block_encryption_mode {mode}")))?;
    let mut iv = [0; BLOCK_BYTES];
    if !cipher.needs_iv() {
        if mode_at > 2 {
            a.ctx.warn(Error::option_ignored("IV"));
        }
    } else if mode_at == 2 {
        return Err(Error::wrong_param_count(a.name()));
    } else {
        let vector = a.text(2)?.unwrap_or_default();
        let vector = vector.first_chunk::<BLOCK_BYTES>();
        iv = *vector.ok_or_else(|| Error::aes_invalid_iv(a.name(), BLOCK_BYTES))?;
    }
    Ok(Some((plain.to_vec(), cipher, iv)))
}

fn aes_encrypt(a: &Args<'_>) -> Result<Datum> {
    let (plain, cipher, iv) = arg!(given(a));
    text(cipher.encrypt(plain, iv))
}

fn aes_decrypt(a: &Args<'_>) -> Result<Datum> {
    let (encrypted, cipher, iv) = arg!(given(a));
    let plain = cipher.decrypt(encrypted, iv);
    Ok(plain.map_or(Datum::Null, |plain| Datum::Bytes(plain.into())))
}
