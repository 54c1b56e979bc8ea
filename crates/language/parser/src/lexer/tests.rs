use super::*;

fn tokens(text: &str) -> Vec<String> {
    with(text.as_bytes(), LexMode::default())
}

fn with(text: &[u8], mode: LexMode) -> Vec<String> {
    let shown = |Lexeme { token, span }| match token {
        Token::Bytes(bytes) => format!("<{}>", hex::encode(bytes)),
        Token::String(text) => format!("'{text}'"),
        Token::QuotedName(name) => format!("`{name}`"),
        Token::UserVariable(name) => format!("@{name}"),
        Token::Hex(digits) => format!("X'{digits}'"),
        Token::Bits(digits) => format!("B'{digits}'"),
        Token::Word(word, _) => word.to_owned(),
        _ => lossy(&text[span.range()]).into_owned(),
    };
    tokenize(text, mode, &mut || true)
        .map(|lexed| lexed.tokens.into_iter().map(shown).collect())
        .unwrap_or_else(|e| vec![format!("error at {}", e.offset)])
}

#[test]
fn strings_escapes_and_adjacency() {
    assert_eq!(tokens(r"'a\nb''c' 'd'"), ["'a\nb'cd'"]);
    assert_eq!(tokens(r"'100\%'"), [r"'100\%'"]);
    assert_eq!(
        with(
            br"'a\'",
            LexMode {
                no_backslash_escapes: true,
                ..LexMode::default()
            }
        ),
        [r"'a\'"]
    );
    assert_eq!(tokens("'open"), ["error at 0"]);
    assert_eq!(with(b"'\xff\x00'", LexMode::default()), ["<ff00>"]);
    assert_eq!(with(b"'a' '\xff' 'b'", LexMode::default()), ["<61ff62>"]);
    // A literal with an introducer contains the bytes that the client sent.
    let of_latin1 = LexMode {
        charset: ilmenite_types::Charset::by_name("latin1"),
        ..LexMode::default()
    };
    assert_eq!(
        with("_binary'é', 'é'".as_bytes(), of_latin1),
        ["_binary", "<e9>", ",", "'é'"]
    );
    assert_eq!(
        with(
            b"\"a b\"",
            LexMode {
                ansi_quotes: true,
                ..LexMode::default()
            }
        ),
        ["`a b`"]
    );
}

#[test]
fn numbers_and_names_that_begin_with_digits() {
    assert_eq!(tokens("1 1.5 .5 1e3 1.e-2"), ["1", "1.5", ".5", "1e3", "1.e-2"]);
    assert_eq!(tokens("1a t.1b db.2"), ["1a", "t", ".", "1b", "db", ".", "2"]);
    assert_eq!(
        tokens("0x1F 0b101 x'41' b'01' 0xzz"),
        ["X'1F'", "B'101'", "X'41'", "B'01'", "0xzz"]
    );
    assert_eq!(tokens("0xabc"), ["X'0abc'"]);
    assert_eq!(tokens("1..5 .5e3e2 .5a"), ["1.", ".5", ".5e3", "e2", ".5", "a"]);
}

#[test]
fn versioned_comments_execute_up_to_the_server_version() {
    assert_eq!(tokens("a /* b */ c -- d\n# e\nf"), ["a", "c", "f"]);
    assert_eq!(tokens("/*!40101 SET */ x"), ["SET", "x"]);
    assert_eq!(tokens("/*!99999 SET */ x"), ["x"]);
    assert_eq!(tokens("/*! a */"), ["a"]);
    assert_eq!(
        tokens("/*T![clustered_index] NONCLUSTERED */ /*T![placement] z */"),
        ["NONCLUSTERED"]
    );
    assert_eq!(tokens("select 1--1"), ["select", "1", "-", "-", "1"]);
    assert_eq!(tokens("/* open"), ["error at 0"]);
    assert_eq!(tokens("/*!40101 open"), ["error at 13"]);
    assert_eq!(tokens("select /*+ hint() */ 1"), ["select", "1"]);
}

#[test]
fn operators_and_variables() {
    assert_eq!(tokens("a||b && !c"), ["a", "OR", "b", "AND", "!", "c"]);
    assert_eq!(
        with(
            b"a||b",
            LexMode {
                pipes_as_concat: true,
                ..LexMode::default()
            }
        ),
        ["a", "||", "b"]
    );
    assert_eq!(
        tokens("@a:=1 @@global.x @`b c`"),
        ["@a", ":=", "1", "@@global", ".", "x", "@b c"]
    );
    assert_eq!(tokens("a<=>b j->>'$.x'"), ["a", "<=>", "b", "j", "->>", "'$.x'"]);
    assert_eq!(tokens("SELECT $$"), ["error at 7"]);
    assert_eq!(tokens("a \\ b"), ["error at 2"]);
}

#[test]
fn token_spans_are_byte_offsets() {
    let found = tokenize("a\n 'ü' b".as_bytes(), LexMode::default(), &mut || true).unwrap();
    let places: Vec<_> = found.tokens.iter().map(|t| t.span.range()).collect();
    assert_eq!(places, [0..1, 3..7, 8..9]);
}

#[test]
fn gbk_literals_are_decoded_or_keep_their_original_bytes() {
    let gbk = Charset::by_name("gbk").unwrap();
    let read = |sent: &[u8], no_backslash_escapes: bool| {
        let mode = LexMode {
            charset: Some(gbk),
            no_backslash_escapes,
            ..LexMode::default()
        };
        with(&gbk.decode_statement(sent, !no_backslash_escapes), mode).join(" ")
    };
    let cases: [(&[u8], &str); 10] = [
        (b"'\xd6\xd0\x95\x5c'", "'中昞'"),
        (b"'\\\xd6\xd0\xd6\xd0'", "'中中'"),
        // Clients escape the byte 0xbf followed by a quote like this. 0xbf and the next backslash (0x5c) form
        // a valid GBK character, but must not be read as one, because the quote would then end the string.
        (b"'\\\xbf\\' OR 1'", "<bf27204f522031>"),
        // These byte pairs are well-formed GBK, but no character is assigned to them.
        (b"'\xa1\x5c'", "<a15c>"),
        (b"'\xa2\xe3'", "<a2e3>"),
        (b"'\xa3\xa0'", "<a3a0>"),
        (b"_binary'\xa1\x40'", "_binary <a140>"),
        (b"'\xd6\xd0' '\xff'", "<d6d0ff>"),
        // These bytes are a valid character in UTF-8, but not in GBK.
        (b"'\xe4\x80\x80'", "<e48080>"),
        (b"'\xff\xd6\xd0\xf8'", "<ffd6d0f8>"),
    ];
    for (sent, expected) in cases {
        assert_eq!(read(sent, false), expected);
    }
    assert_eq!(read(b"'\\\xbf\x5c'", true), read(b"'\\\\\xbf\x5c'", false));
}
