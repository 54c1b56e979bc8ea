//! Iterates over the characters of byte strings that may contain invalid UTF-8.

/// An iterator over a string's characters. It yields U+FFFD for each byte of invalid UTF-8.
pub(super) struct Chars<'a> {
    pub rest: &'a [u8],
}

impl Iterator for Chars<'_> {
    type Item = char;

    #[inline]
    fn next(&mut self) -> Option<char> {
        let first = *self.rest.first()?;
        let len = match first {
            0..0x80 => {
                self.rest = &self.rest[1..];
                return Some(first as char);
            }
            0xc2..0xe0 => 2,
            0xe0..0xf0 => 3,
            0xf0..0xf5 => 4,
            _ => 1,
        };
        let decoded = self
            .rest
            .get(..len)
            .and_then(|bytes| std::str::from_utf8(bytes).ok())
            .and_then(|text| text.chars().next());
        match decoded {
            Some(c) => {
                self.rest = &self.rest[len..];
                Some(c)
            }
            None => {
                self.rest = &self.rest[1..];
                Some(char::REPLACEMENT_CHARACTER)
            }
        }
    }
}

/// Strips the longest common prefix of whole characters from `a` and `b`.
pub(super) fn without_common<'t>(a: &'t [u8], b: &'t [u8]) -> (&'t [u8], &'t [u8]) {
    let inside = |text: &[u8], at: usize| text.get(at).is_some_and(|byte| byte & 0xc0 == 0x80);
    let mut common = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    while common > 0 && (inside(a, common) || inside(b, common)) {
        common -= 1;
    }
    (&a[common..], &b[common..])
}
