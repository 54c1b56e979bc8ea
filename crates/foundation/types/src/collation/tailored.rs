//! Defines the language-specific tailorings of `unicode_ci` and `0900_ai_ci`.
//!
//! A tailoring reorders the letters that a language treats differently from the default. The orders follow
//! Unicode's CLDR rules.

use super::weights::TailoringRule::{After, Before, Same};
use super::weights::{Level, Levels, unicode_9_0_0_but, unicode_9_0_0_cyrillic_first, unicode_but};

macro_rules! alphabet {
    ($name:ident, $rules:expr) => {
        pub(super) const $name: Levels = {
            static LETTERS: Level = Level::tailored(|| unicode_but(&$rules));
            &[&LETTERS]
        };
    };
}

alphabet!(
    ESPERANTO,
    [
        After('c', "ĉ"),
        After('g', "ĝ"),
        After('h', "ĥ"),
        After('j', "ĵ"),
        After('s', "ŝ"),
        After('u', "ŭ")
    ]
);
alphabet!(ESTONIAN, [After('s', "š z ž"), After('w', "õ ä ö ü")]);
// German phone book order.
alphabet!(GERMAN2, [Same("äæ", "ae"), Same("ö", "oe"), Same("ü", "ue")]);
alphabet!(HUNGARIAN, [After('o', "öő"), After('u', "üű")]);
alphabet!(
    ICELANDIC,
    [
        After('a', "á"),
        After('d', "ð"),
        After('e', "é"),
        After('i', "í"),
        After('o', "ó"),
        After('u', "ú"),
        After('y', "ý"),
        After('z', "þ äæ öø å"),
    ]
);
alphabet!(
    LATVIAN,
    [
        After('c', "č"),
        After('g', "ģ"),
        After('i', "y"),
        After('k', "ķ"),
        After('l', "ļ"),
        After('n', "ņ"),
        After('r', "ŗ"),
        After('s', "š"),
        After('z', "ž"),
    ]
);
alphabet!(
    POLISH,
    [
        After('a', "ą"),
        After('c', "ć"),
        After('e', "ę"),
        After('l', "ł"),
        After('n', "ń"),
        After('o', "ó"),
        After('s', "ś"),
        After('z', "ź ż"),
    ]
);
// Classical Latin.
alphabet!(ROMAN, [Same("j", "i"), Same("u", "v")]);
alphabet!(
    ROMANIAN,
    [
        After('a', "ă â"),
        After('i', "î"),
        After('s', "șş"),
        After('t', "țţ")
    ]
);
alphabet!(
    SINHALA,
    [After(
        'ඖ',
        "ං ඃ ක ඛ ග ඝ ඞ ඟ ච ඡ ජ ඣ ඥ ඤ ඦ ට ඨ ඩ ඪ ණ ඬ ත ථ ද ධ න ඳ ප ඵ බ භ ම ඹ ය ර ල ව ශ ෂ ස හ ළ ෆ \u{dcf} \u{dd0} \u{dd1} \u{dd2} \u{dd3} \
         \u{dd4} \u{dd6} \u{dd8} \u{df2} \u{ddf} \u{df3} \u{dd9} \u{dda} \u{ddb} \u{ddc} \u{ddd} \u{dde} \u{dca}"
    )]
);
alphabet!(SLOVENIAN, [After('c', "č"), After('s', "š"), After('z', "ž")]);
alphabet!(SPANISH, [After('n', "ñ")]);
alphabet!(SWEDISH, [Same("ü", "y"), After('z', "å äæ öø")]);
// In Turkish, the upper case of the dotless ı is I.
alphabet!(
    TURKISH,
    [
        After('c', "ç"),
        After('g', "ğ"),
        After('h', "ı"),
        After('o', "ö"),
        After('s', "ş"),
        After('u', "ü")
    ]
);
alphabet!(
    VIETNAMESE,
    [
        After('a', "ăắằẳẵặ âấầẩẫậ"),
        After('d', "đ"),
        After('e', "êếềểễệ"),
        After('o', "ôốồổỗộ ơớờởỡợ"),
        After('u', "ưứừửữự"),
    ]
);

/// Defines a tailoring for the `0900` family, like `alphabet`. Letters with additional accents are listed in
/// the same group as their tailored letter.
macro_rules! alphabet_9_0_0 {
    ($name:ident, $rules:expr) => {
        pub(super) const $name: Levels = {
            static LETTERS: Level = Level::tailored_9_0_0(|| unicode_9_0_0_but(&$rules));
            &[&LETTERS]
        };
    };
}

/// The tailoring for Bulgarian, Mongolian and Russian, which sorts Cyrillic before Latin.
pub(super) const CYRILLIC_9_0_0: Levels = {
    static LETTERS: Level = Level::tailored_9_0_0(unicode_9_0_0_cyrillic_first);
    &[&LETTERS]
};
alphabet_9_0_0!(
    ESPERANTO_9_0_0,
    [
        After('c', "ĉ"),
        After('g', "ĝ"),
        After('h', "ĥ"),
        After('j', "ĵ"),
        After('s', "ŝ"),
        After('u', "ŭ")
    ]
);
alphabet_9_0_0!(
    ESTONIAN_9_0_0,
    [Before('t', "šṧ zźżẑẓẕ ž"), Before('x', "õȭṍṏỡ äǟ öȫ üǖǘǚǜ")]
);
alphabet_9_0_0!(
    GERMAN_9_0_0,
    [Same("äǟ", "ae"), Same("öȫ", "oe"), Same("üǖǘǚǜ", "ue")]
);
alphabet_9_0_0!(
    ICELANDIC_9_0_0,
    [
        Before('b', "á"),
        After('d', "ð"),
        Before('f', "é"),
        Before('j', "í"),
        Before('p', "óớ"),
        Before('v', "úứ"),
        Before('z', "ý"),
        Before('ǀ', "äæǟǣǽ öøǿȫ åǻ\u{212b}"),
    ]
);
alphabet_9_0_0!(
    LATIN_9_0_0,
    [Same("jĵǰ", "i"), Same("uùúûüũūŭůűųưǔǖǘǚǜȕȗṳṵṷṹṻụủứừửữự", "v")]
);
alphabet_9_0_0!(
    LATVIAN_9_0_0,
    [
        Before('d', "č"),
        Before('h', "ģ"),
        Same("yýÿŷȳẏẙỳỵỷỹ", "i"),
        Before('l', "ķ"),
        Before('m', "ļ"),
        Before('o', "ņ"),
        Before('s', "ŗ"),
        Before('t', "šṧ"),
        Before('ʒ', "ž"),
    ]
);
alphabet_9_0_0!(
    LITHUANIAN_9_0_0,
    [
        After('c', "č"),
        Same("yýÿŷȳẏẙỳỵỷỹ", "i"),
        After('s', "šṧ"),
        After('z', "ž")
    ]
);
alphabet_9_0_0!(
    POLISH_9_0_0,
    [
        After('a', "ą"),
        After('c', "ćḉ"),
        After('e', "ę"),
        After('l', "ł"),
        After('n', "ń"),
        After('o', "óớ"),
        After('s', "śṥ"),
        After('z', "ź ż"),
    ]
);
alphabet_9_0_0!(
    ROMANIAN_9_0_0,
    [
        After('a', "ăắằẳẵặ âấầẩẫậ"),
        After('i', "î"),
        After('s', "şș"),
        After('t', "ţț")
    ]
);
alphabet_9_0_0!(
    SLOVENIAN_9_0_0,
    [
        After('c', "č ćḉ"),
        After('d', "đ"),
        After('s', "šṧ"),
        After('z', "ž")
    ]
);
// Galician uses this tailoring too.
alphabet_9_0_0!(SPANISH_9_0_0, [After('n', "ñ")]);
alphabet_9_0_0!(
    SWEDISH_9_0_0,
    [
        Same("þ", "th"),
        Same("üűǖǘǚǜ", "y"),
        Before('ǀ', "åǻ\u{212b} äæęǟǣǽ ôöøőœǿȫốồổỗộ")
    ]
);
// In Turkish, the upper case of the dotless ı is I. Accented forms of I sort as the same letter.
alphabet_9_0_0!(
    TURKISH_9_0_0,
    [
        After('c', "çḉ"),
        After('g', "ğ"),
        Before('i', "ıÌÍÎÏĨĪĬĮǏȈȊḬḮỈỊ"),
        After('o', "öȫ"),
        After('s', "ş"),
        After('u', "üǖǘǚǜ")
    ]
);
alphabet_9_0_0!(
    VIETNAMESE_9_0_0,
    [
        After('a', "ăắằẳẵặ âấầẩẫậ"),
        After('d', "đ"),
        After('e', "êếềểễệ"),
        After('o', "ôốồổỗộ ơớờởỡợ"),
        After('u', "ưứừửữự"),
    ]
);
