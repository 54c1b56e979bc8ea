//! IP address and UUID functions.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use ilmenite_base::rng;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::value;
use ilmenite_types::{Datum, FixedBinaryType, parse_ipv4};
use uuid::{Builder, Uuid};

use super::args::{arg, int, text};
use super::define::{ResultType, of_bytes, pure, t_ascii, t_bool, t_uint, volatile};
use crate::node::{Args, Expr, FuncDef};
use crate::options::BuildOptions;

pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("INET_ATON", 1, 1, t_uint, inet_aton),
    pure("INET_NTOA", 1, 1, t_ascii::<31>, inet_ntoa),
    pure("INET6_ATON", 1, 1, t_bytes, inet6_aton),
    pure("INET6_NTOA", 1, 1, t_ascii::<45>, inet6_ntoa),
    pure("IS_IPV4", 1, 1, t_bool, is_ipv4),
    pure("IS_IPV6", 1, 1, t_bool, is_ipv6),
    pure("IS_IPV4_COMPAT", 1, 1, t_bool, is_ipv4_compat),
    pure("IS_IPV4_MAPPED", 1, 1, t_bool, is_ipv4_mapped),
    volatile("UUID", 0, 0, t_ascii::<36>, uuid),
    volatile("UUID_V4", 0, 0, t_uuid, uuid),
    volatile("UUID_V7", 0, 0, t_uuid, uuid_v7),
    volatile("UUID_SHORT", 0, 0, t_uint, uuid_short),
    pure("UUID_TO_BIN", 1, 2, t_bytes, uuid_to_bin),
    pure("BIN_TO_UUID", 1, 2, t_ascii::<36>, bin_to_uuid),
    pure("IS_UUID", 1, 1, t_bool, is_uuid),
];

/// Returns the type `VARBINARY(16)`, which fits an IPv6 address or a UUID.
fn t_bytes(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    of_bytes(16)
}

fn t_uuid(_: &mut [Expr], _: &BuildOptions) -> ResultType {
    Ok((FixedBinaryType::Uuid.field_type(), crate::Coercibility::Numeric))
}

fn inet_aton(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.string(0));
    let parts: Vec<Option<u64>> = s
        .split('.')
        .map(|part| part.parse::<u64>().ok().filter(|n| *n <= 255))
        .collect();
    let parts: Option<Vec<u64>> = parts.into_iter().collect();
    // In a short-form address, the omitted octets come before the last one: 127.1 means 127.0.0.1.
    let Some([rest @ .., last]) = parts.as_deref().filter(|parts| parts.len() <= 4) else {
        return incorrect(a, s.as_bytes());
    };
    let high = rest.iter().enumerate().map(|(at, n)| n << (24 - 8 * at));
    Ok(Datum::UInt(high.sum::<u64>() + last))
}

fn inet_ntoa(a: &Args<'_>) -> Result<Datum> {
    let n = arg!(a.int(0));
    match u32::try_from(n) {
        Ok(n) => text(std::net::Ipv4Addr::from(n).to_string()),
        Err(_) => a
            .ctx
            .lossy(Error::wrong_value_for_function("integer", n, a.name()))
            .map(|()| Datum::Null),
    }
}

fn inet6_aton(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.string(0));
    if let Some(address) = parse_ipv4(&s) {
        return text(address.octets().to_vec());
    }
    match s.parse::<Ipv6Addr>() {
        Ok(address) => text(address.octets().to_vec()),
        Err(_) => incorrect(a, s.as_bytes()),
    }
}

/// Reports `given` as an invalid argument and returns NULL.
fn incorrect(a: &Args<'_>, given: &[u8]) -> Result<Datum> {
    let error = Error::wrong_value_for_function("string", value::shown(given), a.name());
    a.ctx.lossy(error).map(|()| Datum::Null)
}

fn inet6_ntoa(a: &Args<'_>) -> Result<Datum> {
    let bytes = arg!(a.text(0));
    if let (true, Ok(octets)) = (a.is_binary(0), <[u8; 4]>::try_from(&bytes[..])) {
        return text(Ipv4Addr::from(octets).to_string());
    }
    let Some(address) = ipv6_of(a, &bytes) else {
        return incorrect(a, &bytes);
    };
    let segments = address.segments();
    if segments[..6].iter().all(|segment| *segment == 0) && segments[6] != 0 {
        let [.., a, b, c, d] = address.octets();
        return text(format!("::{}", Ipv4Addr::new(a, b, c, d)));
    }
    text(address.to_string())
}

/// Interprets `bytes` as an IPv6 address. The argument must be an INET6, or a binary string of 16 bytes.
fn ipv6_of(a: &Args<'_>, bytes: &[u8]) -> Option<Ipv6Addr> {
    if a.ty(0).fixed_binary() == Some(FixedBinaryType::Inet6) {
        return std::str::from_utf8(bytes).ok()?.parse().ok();
    }
    let octets = <[u8; 16]>::try_from(bytes).ok().filter(|_| a.is_binary(0));
    octets.map(Ipv6Addr::from)
}

fn is_ipv4(a: &Args<'_>) -> Result<Datum> {
    int(i64::from(parse_ipv4(&arg!(a.string(0))).is_some()))
}

fn is_ipv6(a: &Args<'_>) -> Result<Datum> {
    int(i64::from(arg!(a.string(0)).parse::<Ipv6Addr>().is_ok()))
}

/// Returns 1 if the argument is a 16-byte IPv6 address that satisfies `is`, and 0 otherwise.
fn is_address(a: &Args<'_>, is: impl Fn(Ipv6Addr) -> bool) -> Result<Datum> {
    let address = ipv6_of(a, &arg!(a.text(0)));
    int(i64::from(address.is_some_and(is)))
}

fn is_ipv4_compat(a: &Args<'_>) -> Result<Datum> {
    // `::` and `::1` are native IPv6 addresses, not IPv4-compatible addresses.
    is_address(a, |address| {
        let bits = address.to_bits();
        bits > 1 && bits <= u128::from(u32::MAX)
    })
}

fn is_ipv4_mapped(a: &Args<'_>) -> Result<Datum> {
    is_address(a, |address| address.to_ipv4_mapped().is_some())
}

fn uuid(_: &Args<'_>) -> Result<Datum> {
    text(Builder::from_random_bytes(rng::bytes()).into_uuid().to_string())
}

/// Returns a UUID that starts with the time. The values of one process increase, because the 12 bits after the
/// milliseconds count up.
fn uuid_v7(_: &Args<'_>) -> Result<Datum> {
    static LAST: AtomicU64 = AtomicU64::new(0);
    let now = ilmenite_base::clock::wall_ms() << 12;
    LAST.fetch_max(now, Ordering::Relaxed);
    let ticks = LAST.fetch_add(1, Ordering::Relaxed);
    let mut rest: [u8; 10] = rng::bytes();
    rest[..2].copy_from_slice(&(ticks as u16 & 0xfff).to_be_bytes());
    text(
        Builder::from_unix_timestamp_millis(ticks >> 12, &rest)
            .into_uuid()
            .to_string(),
    )
}

/// Implements `UUID_SHORT`. MySQL starts its counter from the server ID and the startup time. Ilmenite nodes
/// have no server ID, so the counter starts at a random 62-bit value. Two processes collide only if their
/// ranges overlap, which is unlikely even after billions of values.
fn uuid_short(_: &Args<'_>) -> Result<Datum> {
    static NEXT: LazyLock<AtomicU64> =
        LazyLock::new(|| AtomicU64::new(u64::from_le_bytes(rng::bytes()) >> 2));
    Ok(Datum::UInt(NEXT.fetch_add(1, Ordering::Relaxed)))
}

/// Parses a UUID of 32 hexadecimal digits, with or without dashes. The form with dashes may be enclosed in
/// braces.
fn parse_uuid(s: &[u8]) -> Option<Uuid> {
    let known_length = matches!(s.len(), 32 | 36 | 38);
    known_length.then(|| Uuid::try_parse_ascii(s).ok()).flatten()
}

/// Returns whether the swap flag is set. The flag swaps the time-low and time-high fields, so that time-based
/// UUIDs sort in creation order.
fn swaps(a: &Args<'_>) -> Result<bool> {
    Ok(a.len() > 1 && a.int(1)?.is_some_and(|swap| swap != 0))
}

fn uuid_to_bin(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.text(0));
    let Some(uuid) = parse_uuid(&s) else {
        return Err(Error::wrong_value_for_function(
            "string",
            value::shown(&s),
            a.name(),
        ));
    };
    let mut bytes = uuid.into_bytes();
    if swaps(a)? {
        // Reorder the time fields from (low, middle, high) to (high, middle, low).
        bytes[..8].rotate_left(4);
        bytes[..4].rotate_left(2);
    }
    text(bytes.to_vec())
}

fn bin_to_uuid(a: &Args<'_>) -> Result<Datum> {
    let s = arg!(a.text(0));
    let Ok(mut bytes) = <[u8; 16]>::try_from(&s[..]) else {
        return Err(Error::wrong_value_for_function(
            "string",
            value::shown(&s),
            a.name(),
        ));
    };
    if swaps(a)? {
        bytes[..4].rotate_right(2);
        bytes[..8].rotate_right(4);
    }
    text(Uuid::from_bytes(bytes).to_string())
}

fn is_uuid(a: &Args<'_>) -> Result<Datum> {
    int(i64::from(parse_uuid(&arg!(a.text(0))).is_some()))
}
