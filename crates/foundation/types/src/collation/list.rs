//! Lists the supported collations.

use super::byte_weights::{
    BIG5_CHINESE, BYTE_ORDER, ByteWeights, CP1250_GENERAL, CP1251_GENERAL, EUCKR_KOREAN, GREEK_GENERAL,
    HEBREW_GENERAL, KOI8R_GENERAL, LATIN2_GENERAL, SJIS_JAPANESE,
};
use super::charset::{
    ASCII, BIG5, BINARY, CP1250, CP1251, Charset, CharsetEncoding, EUCKR, GB18030, GBK, GREEK, HEBREW, KOI8R,
    LATIN1, LATIN2, SJIS, UCS2, UTF8MB3, UTF8MB4, UTF16, UTF16LE, UTF32,
};
use super::code_page::{CP1252, CodePage};
use super::tailored::{
    CYRILLIC_9_0_0, ESPERANTO, ESPERANTO_9_0_0, ESTONIAN, ESTONIAN_9_0_0, GERMAN_9_0_0, GERMAN2, HUNGARIAN,
    ICELANDIC, ICELANDIC_9_0_0, LATIN_9_0_0, LATVIAN, LATVIAN_9_0_0, LITHUANIAN_9_0_0, POLISH, POLISH_9_0_0,
    ROMAN, ROMANIAN, ROMANIAN_9_0_0, SINHALA, SLOVENIAN, SLOVENIAN_9_0_0, SPANISH, SPANISH_9_0_0, SWEDISH,
    SWEDISH_9_0_0, TURKISH, TURKISH_9_0_0, VIETNAMESE, VIETNAMESE_9_0_0,
};
use super::weights::{
    GBK_CHINESE, GENERAL, LATIN1_DANISH, LATIN1_GENERAL, LATIN1_GENERAL_CASED, LATIN1_GERMAN1,
    LATIN1_GERMAN2, LATIN1_SPANISH, LATIN1_SWEDISH, Levels, UCA_4_0_0, UCA_5_2_0, UCA_9_0_0_AI_CI,
    UCA_9_0_0_AS_CI, UCA_9_0_0_AS_CS,
};

/// The method by which a collation compares strings.
#[derive(Clone, Copy)]
pub(super) enum CollationOrder {
    /// Compares the stored UTF-8 bytes.
    Bytes,
    /// Compares the bytes of the string in the collation's character set.
    Encoded,
    Weights(Levels),
    /// Compares weights, with the contractions and the padding of MariaDB's `uca1400` collations.
    Uca14(Levels),
    /// Compares the values that the strings represent. Other strings sort last.
    FixedBinary(crate::FixedBinaryType),
    /// Compares the weights of the string's bytes in a code page.
    WeightedBytes(&'static CodePage, &'static ByteWeights),
    /// Compares the legacy `general_ci` weights of data format 1, with one weight per character.
    FirstGeneral,
    /// Compares the legacy Unicode weights of data format 1: base letters, where a letter such as `ß` expands
    /// to two.
    FirstUnicode,
    /// The collation is named in a stored schema but is not implemented.
    Unknown,
}

pub(super) struct CollationInfo {
    pub id: u16,
    pub name: &'static str,
    pub charset: &'static Charset,
    pub is_default: bool,
    pub order: CollationOrder,
    /// Whether comparisons ignore trailing spaces.
    pub pad_space: bool,
    /// The `Sortlen` value of SHOW COLLATION.
    pub sort_len: u32,
}

pub(super) const fn info(
    id: u16,
    name: &'static str,
    charset: &'static Charset,
    is_default: bool,
    order: CollationOrder,
    pad_space: bool,
    sort_len: u32,
) -> CollationInfo {
    CollationInfo {
        id,
        name,
        charset,
        is_default,
        order,
        pad_space,
        sort_len,
    }
}

use CollationOrder::{Bytes, Encoded, FirstGeneral, FirstUnicode, WeightedBytes, Weights};

/// Describes a collation based on a version of the Unicode Collation Algorithm before 9.0.0.
const fn unicode(id: u16, name: &'static str, charset: &'static Charset, levels: Levels) -> CollationInfo {
    info(id, name, charset, false, Weights(levels), true, 8)
}

/// Describes a language-specific collation based on the primary weights of Unicode Collation Algorithm 9.0.0.
const fn of_language(id: u16, name: &'static str, levels: Levels) -> CollationInfo {
    info(id, name, &UTF8MB4, false, Weights(levels), false, 0)
}

/// Describes a collation of a character set that has a code page.
const fn bytewise(
    id: u16,
    name: &'static str,
    charset: &'static Charset,
    is_default: bool,
    weights: &'static ByteWeights,
) -> CollationInfo {
    let CharsetEncoding::CodePage(page) = charset.form else {
        panic!("the character set has no code page");
    };
    info(
        id,
        name,
        charset,
        is_default,
        WeightedBytes(page, weights),
        true,
        1,
    )
}

/// The supported collations of MySQL, sorted by name as in SHOW COLLATION.
///
/// The default collations of the character sets that TiDB also has are TiDB's `_bin` collations, as is that
/// of `utf16`. The others are MySQL's.
pub(super) static ALL: [CollationInfo; 103] = [
    info(65, "ascii_bin", &ASCII, true, Bytes, true, 1),
    info(11, "ascii_general_ci", &ASCII, false, Weights(GENERAL), true, 1),
    bytewise(84, "big5_bin", &BIG5, false, &BYTE_ORDER),
    bytewise(1, "big5_chinese_ci", &BIG5, true, &BIG5_CHINESE),
    info(63, "binary", &BINARY, true, Bytes, false, 1),
    bytewise(66, "cp1250_bin", &CP1250, false, &BYTE_ORDER),
    bytewise(26, "cp1250_general_ci", &CP1250, true, &CP1250_GENERAL),
    bytewise(50, "cp1251_bin", &CP1251, false, &BYTE_ORDER),
    bytewise(51, "cp1251_general_ci", &CP1251, true, &CP1251_GENERAL),
    bytewise(85, "euckr_bin", &EUCKR, false, &BYTE_ORDER),
    bytewise(19, "euckr_korean_ci", &EUCKR, true, &EUCKR_KOREAN),
    info(249, "gb18030_bin", &GB18030, true, Encoded, true, 1),
    info(87, "gbk_bin", &GBK, true, Encoded, true, 1),
    info(28, "gbk_chinese_ci", &GBK, false, Weights(GBK_CHINESE), true, 1),
    bytewise(70, "greek_bin", &GREEK, false, &BYTE_ORDER),
    bytewise(25, "greek_general_ci", &GREEK, true, &GREEK_GENERAL),
    bytewise(71, "hebrew_bin", &HEBREW, false, &BYTE_ORDER),
    bytewise(16, "hebrew_general_ci", &HEBREW, true, &HEBREW_GENERAL),
    bytewise(74, "koi8r_bin", &KOI8R, false, &BYTE_ORDER),
    bytewise(7, "koi8r_general_ci", &KOI8R, true, &KOI8R_GENERAL),
    info(
        47,
        "latin1_bin",
        &LATIN1,
        true,
        WeightedBytes(&CP1252, &BYTE_ORDER),
        true,
        1,
    ),
    info(
        15,
        "latin1_danish_ci",
        &LATIN1,
        false,
        Weights(LATIN1_DANISH),
        true,
        1,
    ),
    info(
        48,
        "latin1_general_ci",
        &LATIN1,
        false,
        Weights(LATIN1_GENERAL),
        true,
        1,
    ),
    info(
        49,
        "latin1_general_cs",
        &LATIN1,
        false,
        Weights(LATIN1_GENERAL_CASED),
        true,
        1,
    ),
    info(
        5,
        "latin1_german1_ci",
        &LATIN1,
        false,
        Weights(LATIN1_GERMAN1),
        true,
        1,
    ),
    info(
        31,
        "latin1_german2_ci",
        &LATIN1,
        false,
        Weights(LATIN1_GERMAN2),
        true,
        2,
    ),
    info(
        94,
        "latin1_spanish_ci",
        &LATIN1,
        false,
        Weights(LATIN1_SPANISH),
        true,
        1,
    ),
    info(
        8,
        "latin1_swedish_ci",
        &LATIN1,
        false,
        Weights(LATIN1_SWEDISH),
        true,
        1,
    ),
    bytewise(77, "latin2_bin", &LATIN2, false, &BYTE_ORDER),
    bytewise(9, "latin2_general_ci", &LATIN2, true, &LATIN2_GENERAL),
    bytewise(88, "sjis_bin", &SJIS, false, &BYTE_ORDER),
    bytewise(13, "sjis_japanese_ci", &SJIS, true, &SJIS_JAPANESE),
    info(90, "ucs2_bin", &UCS2, false, Bytes, true, 1),
    info(35, "ucs2_general_ci", &UCS2, true, Weights(GENERAL), true, 1),
    unicode(128, "ucs2_unicode_ci", &UCS2, UCA_4_0_0),
    info(55, "utf16_bin", &UTF16, true, Bytes, true, 1),
    info(54, "utf16_general_ci", &UTF16, false, Weights(GENERAL), true, 1),
    unicode(101, "utf16_unicode_ci", &UTF16, UCA_4_0_0),
    info(62, "utf16le_bin", &UTF16LE, false, Bytes, true, 1),
    info(
        56,
        "utf16le_general_ci",
        &UTF16LE,
        true,
        Weights(GENERAL),
        true,
        1,
    ),
    info(61, "utf32_bin", &UTF32, false, Bytes, true, 1),
    info(60, "utf32_general_ci", &UTF32, true, Weights(GENERAL), true, 1),
    unicode(160, "utf32_unicode_ci", &UTF32, UCA_4_0_0),
    info(83, "utf8mb3_bin", &UTF8MB3, true, Bytes, true, 1),
    unicode(209, "utf8mb3_esperanto_ci", &UTF8MB3, ESPERANTO),
    unicode(198, "utf8mb3_estonian_ci", &UTF8MB3, ESTONIAN),
    info(
        33,
        "utf8mb3_general_ci",
        &UTF8MB3,
        false,
        Weights(GENERAL),
        true,
        1,
    ),
    unicode(212, "utf8mb3_german2_ci", &UTF8MB3, GERMAN2),
    unicode(210, "utf8mb3_hungarian_ci", &UTF8MB3, HUNGARIAN),
    unicode(193, "utf8mb3_icelandic_ci", &UTF8MB3, ICELANDIC),
    unicode(194, "utf8mb3_latvian_ci", &UTF8MB3, LATVIAN),
    unicode(197, "utf8mb3_polish_ci", &UTF8MB3, POLISH),
    unicode(207, "utf8mb3_roman_ci", &UTF8MB3, ROMAN),
    unicode(195, "utf8mb3_romanian_ci", &UTF8MB3, ROMANIAN),
    unicode(211, "utf8mb3_sinhala_ci", &UTF8MB3, SINHALA),
    unicode(196, "utf8mb3_slovenian_ci", &UTF8MB3, SLOVENIAN),
    unicode(199, "utf8mb3_spanish_ci", &UTF8MB3, SPANISH),
    unicode(200, "utf8mb3_swedish_ci", &UTF8MB3, SWEDISH),
    unicode(201, "utf8mb3_turkish_ci", &UTF8MB3, TURKISH),
    unicode(214, "utf8mb3_unicode_520_ci", &UTF8MB3, UCA_5_2_0),
    unicode(192, "utf8mb3_unicode_ci", &UTF8MB3, UCA_4_0_0),
    unicode(215, "utf8mb3_vietnamese_ci", &UTF8MB3, VIETNAMESE),
    info(
        255,
        "utf8mb4_0900_ai_ci",
        &UTF8MB4,
        false,
        Weights(UCA_9_0_0_AI_CI),
        false,
        0,
    ),
    info(
        305,
        "utf8mb4_0900_as_ci",
        &UTF8MB4,
        false,
        Weights(UCA_9_0_0_AS_CI),
        false,
        0,
    ),
    info(
        278,
        "utf8mb4_0900_as_cs",
        &UTF8MB4,
        false,
        Weights(UCA_9_0_0_AS_CS),
        false,
        0,
    ),
    info(309, "utf8mb4_0900_bin", &UTF8MB4, false, Bytes, false, 1),
    of_language(318, "utf8mb4_bg_0900_ai_ci", CYRILLIC_9_0_0),
    info(46, "utf8mb4_bin", &UTF8MB4, true, Bytes, true, 1),
    of_language(256, "utf8mb4_de_pb_0900_ai_ci", GERMAN_9_0_0),
    of_language(273, "utf8mb4_eo_0900_ai_ci", ESPERANTO_9_0_0),
    of_language(263, "utf8mb4_es_0900_ai_ci", SPANISH_9_0_0),
    unicode(241, "utf8mb4_esperanto_ci", &UTF8MB4, ESPERANTO),
    unicode(230, "utf8mb4_estonian_ci", &UTF8MB4, ESTONIAN),
    of_language(262, "utf8mb4_et_0900_ai_ci", ESTONIAN_9_0_0),
    info(
        45,
        "utf8mb4_general_ci",
        &UTF8MB4,
        false,
        Weights(GENERAL),
        true,
        1,
    ),
    unicode(244, "utf8mb4_german2_ci", &UTF8MB4, GERMAN2),
    of_language(320, "utf8mb4_gl_0900_ai_ci", SPANISH_9_0_0),
    unicode(242, "utf8mb4_hungarian_ci", &UTF8MB4, HUNGARIAN),
    unicode(225, "utf8mb4_icelandic_ci", &UTF8MB4, ICELANDIC),
    of_language(257, "utf8mb4_is_0900_ai_ci", ICELANDIC_9_0_0),
    of_language(271, "utf8mb4_la_0900_ai_ci", LATIN_9_0_0),
    unicode(226, "utf8mb4_latvian_ci", &UTF8MB4, LATVIAN),
    of_language(268, "utf8mb4_lt_0900_ai_ci", LITHUANIAN_9_0_0),
    of_language(258, "utf8mb4_lv_0900_ai_ci", LATVIAN_9_0_0),
    of_language(322, "utf8mb4_mn_cyrl_0900_ai_ci", CYRILLIC_9_0_0),
    of_language(261, "utf8mb4_pl_0900_ai_ci", POLISH_9_0_0),
    unicode(229, "utf8mb4_polish_ci", &UTF8MB4, POLISH),
    of_language(259, "utf8mb4_ro_0900_ai_ci", ROMANIAN_9_0_0),
    unicode(239, "utf8mb4_roman_ci", &UTF8MB4, ROMAN),
    unicode(227, "utf8mb4_romanian_ci", &UTF8MB4, ROMANIAN),
    of_language(306, "utf8mb4_ru_0900_ai_ci", CYRILLIC_9_0_0),
    unicode(243, "utf8mb4_sinhala_ci", &UTF8MB4, SINHALA),
    of_language(260, "utf8mb4_sl_0900_ai_ci", SLOVENIAN_9_0_0),
    unicode(228, "utf8mb4_slovenian_ci", &UTF8MB4, SLOVENIAN),
    unicode(231, "utf8mb4_spanish_ci", &UTF8MB4, SPANISH),
    of_language(264, "utf8mb4_sv_0900_ai_ci", SWEDISH_9_0_0),
    unicode(232, "utf8mb4_swedish_ci", &UTF8MB4, SWEDISH),
    of_language(265, "utf8mb4_tr_0900_ai_ci", TURKISH_9_0_0),
    unicode(233, "utf8mb4_turkish_ci", &UTF8MB4, TURKISH),
    unicode(246, "utf8mb4_unicode_520_ci", &UTF8MB4, UCA_5_2_0),
    unicode(224, "utf8mb4_unicode_ci", &UTF8MB4, UCA_4_0_0),
    of_language(277, "utf8mb4_vi_0900_ai_ci", VIETNAMESE_9_0_0),
    unicode(247, "utf8mb4_vietnamese_ci", &UTF8MB4, VIETNAMESE),
];

/// The legacy variants of the collations whose weights were different in data format 1.
pub(super) static FIRST: [CollationInfo; 6] = [
    info(8, "latin1_swedish_ci", &LATIN1, false, FirstGeneral, true, 1),
    info(33, "utf8mb3_general_ci", &UTF8MB3, false, FirstGeneral, true, 1),
    info(192, "utf8mb3_unicode_ci", &UTF8MB3, false, FirstUnicode, true, 8),
    info(255, "utf8mb4_0900_ai_ci", &UTF8MB4, false, FirstUnicode, false, 0),
    info(45, "utf8mb4_general_ci", &UTF8MB4, false, FirstGeneral, true, 1),
    info(224, "utf8mb4_unicode_ci", &UTF8MB4, false, FirstUnicode, true, 8),
];

/// The variant of `latin1_bin` that sorts by code point, as in TiDB and before data format 5.
pub(super) static LEGACY_LATIN1_BIN: CollationInfo = info(47, "latin1_bin", &LATIN1, true, Bytes, true, 1);
