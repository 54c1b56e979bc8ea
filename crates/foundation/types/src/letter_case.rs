//! Maps letters between their cases as Unicode 17 does.
//!
//! Indexes store sort keys and the results of UPPER and LOWER, so the mapping must not follow the Unicode version of
//! the standard library.

/// Returns whether a later version of Unicode has added the letter, together with a case mapping.
fn is_newer(c: char) -> bool {
    matches!(
        c,
        '\u{a7dd}' | '\u{a7e2}' | '\u{ab6c}' | '\u{ab6d}' | '\u{1df40}'..='\u{1df95}'
    )
}

fn if_known(c: char, mapped: Option<char>) -> char {
    mapped
        .filter(|mapped| !is_newer(c) && !is_newer(*mapped))
        .unwrap_or(c)
}

/// Returns the upper case of `c`, or `c` itself if that has several letters.
pub fn upper_case(c: char) -> char {
    let mut upper = c.to_uppercase();
    if_known(c, upper.next().filter(|_| upper.len() == 0))
}

/// Returns the first letter of the lower case of `c`.
pub fn lower_case(c: char) -> char {
    if_known(c, c.to_lowercase().next())
}

/// If a new release of Rust fails this test, add the letters that it has gained to `is_newer`.
#[cfg(test)]
#[test]
fn mappings_are_frozen() {
    let mapped = ('\0'..=char::MAX).flat_map(|c| [upper_case(c), lower_case(c)]);
    let hash = mapped.fold(0xcbf2_9ce4_8422_2325_u64, |hash, c| {
        (hash ^ u64::from(c)).wrapping_mul(0x0100_0000_01b3)
    });
    assert_eq!(hash, 0x45eb_e1bc_8c39_e9ff);
}
