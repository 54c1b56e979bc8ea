//! Lists the collations that only MariaDB has.

use std::sync::LazyLock;

use super::Collation;
use super::charset::{ASCII, UCS2, UTF8MB3, UTF8MB4, UTF16, UTF32};
use super::list::{CollationInfo, CollationOrder, info};
use super::uca_14::STRENGTHS;
use crate::FixedBinaryType;

/// MariaDB numbers the NO PAD variant of a collation by adding this to its id. MySQL's ids are all lower.
pub(super) const FIRST_ID: u16 = 1024;
/// The id of `utf8mb3_uca1400_ai_ci`. Each further character set adds 256.
const FIRST_UCA_14_ID: u16 = 2048;

/// The collations that have a NO PAD variant.
const WITH_NOPAD: [u16; 12] = [8, 11, 33, 45, 46, 47, 65, 83, 192, 214, 224, 246];

pub(super) static ALL: LazyLock<Vec<CollationInfo>> = LazyLock::new(|| {
    let mut all = Vec::new();
    for padded in super::list::ALL
        .iter()
        .filter(|info| WITH_NOPAD.contains(&info.id))
    {
        let (stem, suffix) = padded.name.rsplit_once('_').unwrap_or_default();
        let name = format!("{stem}_nopad_{suffix}").leak();
        // The weights of a code page's bytes always omit trailing spaces.
        let order = match Collation(padded) == Collation::LATIN1_BIN {
            true => CollationOrder::Encoded,
            false => padded.order,
        };
        all.push(info(
            FIRST_ID + padded.id,
            name,
            padded.charset,
            false,
            order,
            false,
            padded.sort_len,
        ));
    }
    for (charset, first) in [&UTF8MB3, &UTF8MB4, &UCS2, &UTF16, &UTF32]
        .into_iter()
        .zip((FIRST_UCA_14_ID..).step_by(256))
    {
        let variants = ["", "nopad_"]
            .into_iter()
            .flat_map(|pad| STRENGTHS.map(|strength| (pad, strength)));
        for ((pad, (suffix, levels)), id) in variants.zip(first..) {
            let name = format!("{}_uca1400_{pad}{suffix}", charset.name).leak();
            all.push(info(
                id,
                name,
                charset,
                false,
                CollationOrder::Uca14(levels),
                pad.is_empty(),
                8,
            ));
        }
    }
    all
});

const fn of_type(kind: FixedBinaryType) -> CollationInfo {
    info(
        u16::MAX,
        kind.name(),
        &ASCII,
        false,
        CollationOrder::FixedBinary(kind),
        false,
        1,
    )
}

/// The collations of the types in `FixedBinaryType::ALL`. Statements cannot name them.
pub(super) static OF_TYPES: [CollationInfo; 3] = [
    of_type(FixedBinaryType::Uuid),
    of_type(FixedBinaryType::Inet4),
    of_type(FixedBinaryType::Inet6),
];
