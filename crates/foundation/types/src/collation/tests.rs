//! Tests of collation names, string equality and ordering, and character set conversion.

use proptest::prelude::*;

use super::*;

fn c(name: &str) -> Collation {
    Collation::by_name(name).unwrap()
}

fn equal(name: &str, a: &str, b: &str) -> bool {
    c(name).compare(a.as_bytes(), b.as_bytes()) == Ordering::Equal
}

#[test]
fn names_ids_and_constants() {
    assert_eq!(Collation::BINARY.name(), "binary");
    assert_eq!(Collation::UTF8MB4_BIN.name(), "utf8mb4_bin");
    assert_eq!(Collation::UTF8MB3_GENERAL_CI.name(), "utf8mb3_general_ci");
    assert_eq!(Collation::UTF8MB4_GENERAL_CI.name(), "utf8mb4_general_ci");
    assert_eq!(c("UTF8MB3_GENERAL_CI").id(), 33);
    assert_eq!(Collation::by_id(255).unwrap().name(), "utf8mb4_0900_ai_ci");
    assert_eq!(
        Charset::by_name("utf8mb4").unwrap().default_collation().name(),
        "utf8mb4_bin"
    );
    assert_eq!(
        Charset::by_name("UTF8").unwrap().default_collation().name(),
        "utf8mb3_bin"
    );
    assert_eq!(c("utf8_unicode_ci").name(), "utf8mb3_unicode_ci");
    assert!(Collation::by_name("klingon_ci").is_none());
    let mut ids: Vec<_> = Collation::all().map(|c| c.id()).collect();
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), Collation::all().count());
}

#[test]
fn collations_are_sorted_and_each_charset_has_one_default() {
    for charset in Charset::all() {
        let own = || Collation::all().filter(|c| c.charset() == charset);
        assert_eq!(own().filter(|c| c.is_default()).count(), 1, "{}", charset.name);
    }
    assert!(ALL.iter().map(|info| info.name).is_sorted());
    let names: std::collections::BTreeSet<_> = Collation::all().map(Collation::name).collect();
    assert_eq!(names.len(), Collation::all().count());
}

#[test]
fn unknown_collations_in_stored_schemas_are_preserved() {
    let stored = Collation::stored("gb18030", "gb18030_chinese_ci");
    assert_eq!(
        (stored.charset().name, stored.name()),
        ("gb18030", "gb18030_chinese_ci")
    );
    assert!(!stored.is_known());
    assert_eq!(Collation::stored("gb18030", "gb18030_chinese_ci"), stored);
    assert_ne!(Collation::stored("gb18030", "gb18030_bin"), stored);
    assert!(Collation::by_name("gb18030_chinese_ci").is_none());
}

#[test]
fn only_pad_space_collations_ignore_trailing_spaces() {
    assert!(equal("utf8mb4_bin", "a", "a  "));
    assert!(!equal("binary", "a", "a "));
    assert!(!equal("utf8mb4_0900_bin", "a", "a "));
    assert!(!equal("utf8mb4_0900_ai_ci", "a", "a "));
    assert!(equal("utf8mb4_general_ci", "A ", "a"));
}

#[test]
fn case_and_accent_equivalence_depends_on_the_collation() {
    // Each y/n flag says whether the pair is equal in general_ci, unicode_ci, unicode_520_ci, 0900_ai_ci,
    // 0900_as_ci and 0900_as_cs, in that order.
    let cases = [
        ("éàÜ", "EAu", "yyyynn"),
        ("Ж", "ж", "yyyyyn"),
        ("мой", "мои", "nnnnnn"),
        ("ё", "е", "yyyynn"),
        ("ї", "і", "ynnynn"),
        ("ß", "s", "ynnnnn"),
        ("ß", "SS", "nyyynn"),
        ("ø", "o", "nnyynn"),
        ("ł", "l", "nnyynn"),
        ("æ", "ae", "nnyynn"),
        ("ı", "i", "ynnnnn"),
        ("か", "が", "nyyynn"),
        ("か", "カ", "nyyyyn"),
        ("😀", "😁", "yynnnn"),
        ("각", "\u{1100}\u{1161}\u{11a8}", "nnnyyy"),
        // A separate combining accent is compared with the precomposed letter.
        ("e\u{301}", "é", "nyyyyy"),
        ("a ", "a", "yyynnn"),
    ];
    let names = [
        "general_ci",
        "unicode_ci",
        "unicode_520_ci",
        "0900_ai_ci",
        "0900_as_ci",
        "0900_as_cs",
    ];
    for (a, b, wanted) in cases {
        let found = names.map(|name| {
            if equal(&format!("utf8mb4_{name}"), a, b) {
                'y'
            } else {
                'n'
            }
        });
        assert_eq!(found.iter().collect::<String>(), wanted, "{a} and {b}");
    }
    assert!(c("utf8mb4_general_ci").chars_equal('É', 'e'));
    assert!(!c("utf8mb4_bin").chars_equal('E', 'e'));
    assert!(c("utf8mb4_0900_ai_ci").chars_equal('ß', 'ẞ'));
    assert!(!c("utf8mb4_0900_ai_ci").chars_equal('ß', 's'));
}

#[test]
fn language_collations_follow_their_alphabets() {
    let less = |name: &str, a: &str, b: &str| c(name).compare(a.as_bytes(), b.as_bytes()) == Ordering::Less;
    assert!(less("utf8mb4_0900_ai_ci", "ä", "z"));
    for (name, words) in [
        ("sv", "ar zon ål äl öl"),
        ("de_pb", "ad Äd af"),
        ("pl", "lz łap ma"),
        ("ru", "9 ёлка ель яд Apfel"),
        ("tr", "hz ılık İz"),
        ("vi", "az ăn âm ba"),
    ] {
        let words: Vec<&str> = words.split(' ').collect();
        for pair in words.windows(2) {
            assert!(
                less(&format!("utf8mb4_{name}_0900_ai_ci"), pair[0], pair[1]),
                "{name}: {pair:?}"
            );
        }
    }
    assert!(equal("utf8mb4_sv_0900_ai_ci", "Æ", "ä"));
    assert!(equal("utf8mb4_de_pb_0900_ai_ci", "Müller", "MUELLER"));
}

#[test]
fn order_of_ascii() {
    let less = |name: &str, a: &str, b: &str| c(name).compare(a.as_bytes(), b.as_bytes()) == Ordering::Less;
    assert!(less("utf8mb4_0900_ai_ci", "_", "-"));
    assert!(less("utf8mb4_0900_ai_ci", "$", "0"));
    assert!(less("utf8mb4_0900_ai_ci", "9", "a"));
    assert!(less("utf8mb4_general_ci", "z", "~"));
    assert!(less("utf8mb4_general_ci", "Z", "_"));
    assert!(less("utf8mb4_bin", "Z", "a"));
}

/// Sort keys match `general_ci` in MySQL and TiDB: upper-cased letters of two bytes each, without trailing
/// spaces.
#[test]
fn general_key_golden() {
    let mut key = Vec::new();
    Collation::UTF8MB4_GENERAL_CI.sort_key("aé€😀 ".as_bytes(), &mut key);
    assert_eq!(hex::encode(key), "0041004520acfffd");
}

proptest! {
    #[test]
    fn keys_compare_as_strings(a in "\\PC{0,12}", b in "\\PC{0,12}") {
        for collation in Collation::all() {
            let (mut x, mut y) = (Vec::new(), Vec::new());
            collation.sort_key(a.as_bytes(), &mut x);
            collation.sort_key(b.as_bytes(), &mut y);
            prop_assert_eq!(collation.compare(a.as_bytes(), b.as_bytes()), x.cmp(&y), "{}", collation);
        }
    }

    #[test]
    fn abbreviated_keys_are_consistent_with_comparison(a in "[ \\x00\\taä]{0,10}", b in "[ \\x00\\taä]{0,10}") {
        for collation in Collation::all() {
            let order = collation.leading(a.as_bytes()).cmp(&collation.leading(b.as_bytes()));
            prop_assert!(order.is_eq() || order == collation.compare(a.as_bytes(), b.as_bytes()), "{}", collation);
        }
    }

    #[test]
    fn collations_accept_arbitrary_bytes(a in proptest::collection::vec(any::<u8>(), 0..20)) {
        for collation in Collation::all() {
            let mut key = Vec::new();
            collation.sort_key(&a, &mut key);
            prop_assert_eq!(collation.compare(&a, &a), Ordering::Equal);
        }
    }
}

/// The expected hash of each collation's sort keys. Lines may be added but must never change. The last six
/// cover the legacy weights of data format 1.
const FROZEN: &str = "
ascii_general_ci 7a267d03b432cd2e
big5_bin 8cc55c9f29e34708
big5_chinese_ci bb1af086988678d0
cp1250_bin 89532161e186443d
cp1250_general_ci 1070ceea32a6b64d
cp1251_bin 0f61c620defb3b6e
cp1251_general_ci 42e367822d7f29f0
euckr_bin 9646e4a2af259a98
euckr_korean_ci 9575873d1b50e3d8
gb18030_bin 8bc342e03f8d2306
gbk_bin de8103720f1fd5b1
gbk_chinese_ci 253a8d93f0d497bb
greek_bin bf9728262ddfecc7
greek_general_ci 2b92b5c62c8d8335
hebrew_bin 6fe67ca77d13de0c
hebrew_general_ci 982e9e9eb75b202c
koi8r_bin 1296e3a35aa63135
koi8r_general_ci 29ba7ae8a40109ce
latin1_bin d29f32eab86e275d
latin1_danish_ci acc3277f1c2b47c0
latin1_general_ci 99b57112095bef00
latin1_general_cs 40086cb9064d45a6
latin1_german1_ci e3a925f581209a14
latin1_german2_ci 4b014ab5ae9de7cf
latin1_spanish_ci 4225a26a3183c18e
latin1_swedish_ci d0fcd0d3f5acb7ce
latin2_bin 023d4fb411597531
latin2_general_ci bde17e65a57c46b3
sjis_bin 8eb8507d77f52eee
sjis_japanese_ci 4caae4f50491896e
ucs2_general_ci 7a267d03b432cd2e
ucs2_unicode_ci f92c1165499aff25
utf16_general_ci 7a267d03b432cd2e
utf16_unicode_ci f92c1165499aff25
utf16le_general_ci 7a267d03b432cd2e
utf32_general_ci 7a267d03b432cd2e
utf32_unicode_ci f92c1165499aff25
utf8mb3_esperanto_ci 48f0754d1136d301
utf8mb3_estonian_ci dde531a68f5ac005
utf8mb3_general_ci 7a267d03b432cd2e
utf8mb3_german2_ci 99ba844d31d428c1
utf8mb3_hungarian_ci b993d588c8728989
utf8mb3_icelandic_ci e18c4c04503f8f09
utf8mb3_latvian_ci 7fff408a98b1e9dd
utf8mb3_polish_ci 26932c4c07e44e3d
utf8mb3_roman_ci 30105f3d273f96d5
utf8mb3_romanian_ci 4cc244c96275b2b5
utf8mb3_sinhala_ci 2ad3a8f69b506a1e
utf8mb3_slovenian_ci 0a6d12def4a6c591
utf8mb3_spanish_ci 9ae7743a26b55449
utf8mb3_swedish_ci ce49b6ddcb434eb5
utf8mb3_turkish_ci 98bd7f0e7912235d
utf8mb3_unicode_520_ci 9e5985dcfb8c0f54
utf8mb3_unicode_ci f92c1165499aff25
utf8mb3_vietnamese_ci b2961429ecc47331
utf8mb4_0900_ai_ci 540394e8d4506306
utf8mb4_0900_as_ci f3517f6b2562c6d2
utf8mb4_0900_as_cs 2f00e8ab9cbdab91
utf8mb4_bg_0900_ai_ci 36aa4cffa391446a
utf8mb4_de_pb_0900_ai_ci 71f8f99be3ec46ce
utf8mb4_eo_0900_ai_ci cd198ba8b8191446
utf8mb4_es_0900_ai_ci 9a03f5a8be64577e
utf8mb4_esperanto_ci 48f0754d1136d301
utf8mb4_estonian_ci dde531a68f5ac005
utf8mb4_et_0900_ai_ci c329d8f13ad6ec02
utf8mb4_general_ci 7a267d03b432cd2e
utf8mb4_german2_ci 99ba844d31d428c1
utf8mb4_gl_0900_ai_ci 9a03f5a8be64577e
utf8mb4_hungarian_ci b993d588c8728989
utf8mb4_icelandic_ci e18c4c04503f8f09
utf8mb4_is_0900_ai_ci 4e3e3614cd72b4fd
utf8mb4_la_0900_ai_ci 288823f315b8a4a8
utf8mb4_latvian_ci 7fff408a98b1e9dd
utf8mb4_lt_0900_ai_ci 08f369d41595188b
utf8mb4_lv_0900_ai_ci 36dc6f2bbd2d03fb
utf8mb4_mn_cyrl_0900_ai_ci 36aa4cffa391446a
utf8mb4_pl_0900_ai_ci 4e88214e92cbfb06
utf8mb4_polish_ci 26932c4c07e44e3d
utf8mb4_ro_0900_ai_ci c866600726a27e3a
utf8mb4_roman_ci 30105f3d273f96d5
utf8mb4_romanian_ci 4cc244c96275b2b5
utf8mb4_ru_0900_ai_ci 36aa4cffa391446a
utf8mb4_sinhala_ci 2ad3a8f69b506a1e
utf8mb4_sl_0900_ai_ci 08178013a1ff93ae
utf8mb4_slovenian_ci 0a6d12def4a6c591
utf8mb4_spanish_ci 9ae7743a26b55449
utf8mb4_sv_0900_ai_ci f869502bf7947bd3
utf8mb4_swedish_ci ce49b6ddcb434eb5
utf8mb4_tr_0900_ai_ci 3bf521417a264dc4
utf8mb4_turkish_ci 98bd7f0e7912235d
utf8mb4_unicode_520_ci 9e5985dcfb8c0f54
utf8mb4_unicode_ci f92c1165499aff25
utf8mb4_vi_0900_ai_ci 26ece299e0209fc6
utf8mb4_vietnamese_ci b2961429ecc47331
ascii_general_nopad_ci 071ffd73b917f226
latin1_nopad_bin f523c9beea3ef380
latin1_swedish_nopad_ci 0f1a79c48095d496
utf8mb3_general_nopad_ci 071ffd73b917f226
utf8mb3_unicode_520_nopad_ci f61038e660495758
utf8mb3_unicode_nopad_ci cc1215ed5d7355dc
utf8mb4_general_nopad_ci 071ffd73b917f226
utf8mb4_unicode_520_nopad_ci f61038e660495758
utf8mb4_unicode_nopad_ci cc1215ed5d7355dc
utf8mb3_uca1400_ai_ci cd6b5325020a4532
utf8mb3_uca1400_ai_cs 5af38c1b16649c3a
utf8mb3_uca1400_as_ci 27f6bc42a1c15b6e
utf8mb3_uca1400_as_cs 7e3a53ce34c8ffce
utf8mb3_uca1400_nopad_ai_ci 171937eb6671f78f
utf8mb3_uca1400_nopad_ai_cs 89f274e32421bc7f
utf8mb3_uca1400_nopad_as_ci 66538e3163d710f3
utf8mb3_uca1400_nopad_as_cs dfef2ea6ff8c088b
utf8mb4_uca1400_ai_ci cd6b5325020a4532
utf8mb4_uca1400_ai_cs 5af38c1b16649c3a
utf8mb4_uca1400_as_ci 27f6bc42a1c15b6e
utf8mb4_uca1400_as_cs 7e3a53ce34c8ffce
utf8mb4_uca1400_nopad_ai_ci 171937eb6671f78f
utf8mb4_uca1400_nopad_ai_cs 89f274e32421bc7f
utf8mb4_uca1400_nopad_as_ci 66538e3163d710f3
utf8mb4_uca1400_nopad_as_cs dfef2ea6ff8c088b
ucs2_uca1400_ai_ci cd6b5325020a4532
ucs2_uca1400_ai_cs 5af38c1b16649c3a
ucs2_uca1400_as_ci 27f6bc42a1c15b6e
ucs2_uca1400_as_cs 7e3a53ce34c8ffce
ucs2_uca1400_nopad_ai_ci 171937eb6671f78f
ucs2_uca1400_nopad_ai_cs 89f274e32421bc7f
ucs2_uca1400_nopad_as_ci 66538e3163d710f3
ucs2_uca1400_nopad_as_cs dfef2ea6ff8c088b
utf16_uca1400_ai_ci cd6b5325020a4532
utf16_uca1400_ai_cs 5af38c1b16649c3a
utf16_uca1400_as_ci 27f6bc42a1c15b6e
utf16_uca1400_as_cs 7e3a53ce34c8ffce
utf16_uca1400_nopad_ai_ci 171937eb6671f78f
utf16_uca1400_nopad_ai_cs 89f274e32421bc7f
utf16_uca1400_nopad_as_ci 66538e3163d710f3
utf16_uca1400_nopad_as_cs dfef2ea6ff8c088b
utf32_uca1400_ai_ci cd6b5325020a4532
utf32_uca1400_ai_cs 5af38c1b16649c3a
utf32_uca1400_as_ci 27f6bc42a1c15b6e
utf32_uca1400_as_cs 7e3a53ce34c8ffce
utf32_uca1400_nopad_ai_ci 171937eb6671f78f
utf32_uca1400_nopad_ai_cs 89f274e32421bc7f
utf32_uca1400_nopad_as_ci 66538e3163d710f3
utf32_uca1400_nopad_as_cs dfef2ea6ff8c088b
latin1_swedish_ci 25590e3d4d06a430
utf8mb3_general_ci 25590e3d4d06a430
utf8mb3_unicode_ci cc3444501c595577
utf8mb4_0900_ai_ci c3a7fae7ffb28379
utf8mb4_general_ci 25590e3d4d06a430
utf8mb4_unicode_ci cc3444501c595577
";

/// Weights must never change, because sort keys are stored in indexes. For each collation, this hashes the
/// keys of all characters in the weight files and of a sample of the others.
#[test]
fn weights_are_frozen() {
    let characters = (0..0x3_0000).chain((0x3_0000..0x11_0000).step_by(0x101));
    let texts: Vec<String> = characters.filter_map(char::from_u32).map(String::from).collect();
    let hash = |collation: Collation| {
        let mut key = Vec::new();
        let mut hash = 0xcbf2_9ce4_8422_2325_u64;
        for text in &texts {
            key.clear();
            collation.sort_key(text.as_bytes(), &mut key);
            for byte in &key {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
            }
        }
        format!("{} {hash:016x}", collation.name())
    };
    let first = FIRST.iter().map(Collation).map(hash);
    let all = Collation::all()
        .filter(|collation| !collation.has_text_as_key())
        .map(hash)
        .chain(first);
    assert_eq!(all.collect::<Vec<_>>().join("\n"), FROZEN.trim());
}

#[test]
fn text_round_trips_through_every_character_set() {
    for charset in Charset::all().filter(|charset| !charset.is_kept()) {
        // Skip the private use area, where `gb18030` has duplicate codes for some other characters.
        let held = |c: &char| charset.holds(*c) && !matches!(c, '\u{e000}'..='\u{f8ff}');
        let text: String = ('\0'..='\u{2_ffff}').filter(held).collect();
        let encoded = charset.encode(text.as_bytes());
        assert!(charset.decode(&encoded) == text.as_bytes(), "{}", charset.name);
        assert!(
            charset.narrow(text.as_bytes()) == text.as_bytes(),
            "{}",
            charset.name
        );
        // Split the text at an arbitrary byte, and check that decoding it in two chunks at `whole_len` gives
        // the same result.
        let half = charset.whole_len(&encoded[..encoded.len() / 2 + 1]);
        let parts = [charset.decode(&encoded[..half]), charset.decode(&encoded[half..])];
        assert!(parts.concat() == text.as_bytes(), "{}", charset.name);
    }
    let count = |name: &str| {
        let charset = Charset::by_name(name).unwrap();
        ('\0'..=char::MAX).filter(|c| charset.holds(*c)).count()
    };
    assert_eq!((count("latin1"), count("gbk")), (256, 128 + 21_791));
}

#[test]
fn unsupported_characters_are_replaced_and_invalid_bytes_preserved() {
    let set = |name: &str| Charset::by_name(name).unwrap();
    assert_eq!(&*set("gbk").encode("a€ж中😀".as_bytes()), b"a?\xa7\xd8\xd6\xd0?");
    assert_eq!(&*set("ascii").encode("aé".as_bytes()), b"a?");
    assert_eq!(&*set("latin1").narrow("é中".as_bytes()), "é?".as_bytes());
    // Invalid bytes survive a round trip unchanged.
    let bytes = b"\xd6\xd0\xff\xd8\xff\x80a\x81";
    let text = set("gbk").decode(bytes);
    assert_eq!(&*text, b"\xe4\xb8\xad\xff\xd8\xff\x80a\x81");
    assert_eq!(&*set("gbk").encode(&text), bytes);
    assert_eq!(&*set("utf16").decode(b"a\xd8\x3d\xde\x00"), "a😀".as_bytes());
    assert!(std::str::from_utf8(&set("utf16").decode(b"\0a\xd8\x3d")).is_err());
    assert!(set("utf8mb4").holds_all_of(set("gbk")) && !set("latin1").holds_all_of(set("gbk")));
    assert!(set("gbk").holds_all_of(set("ascii")) && !set("utf8mb4").holds_all_of(set("binary")));
}

#[test]
fn characters_of_one_class_have_the_same_weights() {
    let collation = c("utf8mb4_0900_as_cs");
    let mut classes = std::collections::HashMap::new();
    for c in (0..0x3_0000).filter_map(char::from_u32) {
        let mut key = Vec::new();
        collation.sort_key(String::from(c).as_bytes(), &mut key);
        let known = classes
            .entry(collation.char_class(c))
            .or_insert_with(|| key.clone());
        assert_eq!(*known, key, "{c}");
    }
}

proptest::proptest! {
    #[test]
    fn mariadbs_collations_compare_as_their_keys_and_prefixes_bound_them(
        a in "[alL·иЙ\u{306}เกข \t\u{a0}é\u{301}\u{cc6}\u{cc2}\u{cd5}]{0,5}", b in "[alL·иЙ\u{306}เกข \t\u{a0}é\u{301}\u{cc6}\u{cc2}\u{cd5}]{0,5}",
    ) {
        for collation in (2304..2312).filter_map(Collation::by_id) {
            let key = |text: &str| {
                let mut key = Vec::new();
                collation.sort_key(text.as_bytes(), &mut key);
                key
            };
            proptest::prop_assert_eq!(collation.compare(a.as_bytes(), b.as_bytes()), key(&a).cmp(&key(&b)));
            let mut least = Vec::new();
            collation.least_key(a.as_bytes(), usize::MAX, false, &mut least);
            proptest::prop_assert!(key(&[a.as_str(), &b].concat()).starts_with(&least));
        }
    }
}
