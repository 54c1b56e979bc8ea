//! Generates the collation weight files in `src/collation/weights/` from Unicode's data files.
//!
//! Run `cargo run -p ilmenite-types --example collation_weights -- DIRECTORY`. It converts those of
//! these files from <https://www.unicode.org/Public/> that the directory contains:
//!
//! | Local file name | Source |
//! |---|---|
//! | `UnicodeData-3.0.0.txt` | `3.0-Update/UnicodeData-3.0.0.txt` |
//! | `allkeys-4.0.0.txt` | `UCA/4.0.0/allkeys-4.0.0.txt` |
//! | `allkeys-5.2.0.txt` | `UCA/5.2.0/allkeys.txt` |
//! | `allkeys-9.0.0.txt` | `UCA/9.0.0/allkeys.txt` |
//! | `allkeys-14.0.0.txt` | `UCA/14.0.0/allkeys.txt` |
//!
//! The output must never change, because stored index keys are built from these weights. A test in the
//! library verifies their hash.

use std::collections::BTreeMap;
use std::error::Error;

use ilmenite_types::uvarint::write_uvarint;

/// The weights of each listed character at one comparison level. An ignorable character has no weights.
type Level = BTreeMap<u32, Vec<u16>>;

/// The maximum number of collation elements that MySQL keeps per character.
const MAX_ELEMENTS: usize = 8;
/// The first of the surrogate code points that stand for the contractions.
const FIRST_CONTRACTION: u32 = 0xd800;
const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/collation/weights");

fn main() -> Result<(), Box<dyn Error>> {
    let from = std::env::args()
        .nth(1)
        .ok_or("usage: collation_weights DIRECTORY (the directory that contains the Unicode data files)")?;
    write("latin1_general", &latin1_general(false))?;
    write("latin1_general_cs", &latin1_general(true))?;
    for file in std::fs::read_dir(from)? {
        let file = file?;
        let read = || std::fs::read_to_string(file.path());
        match file.file_name().to_str().unwrap_or_default() {
            "UnicodeData-3.0.0.txt" => {
                let letters = Letters::read(&read()?)?;
                write("general", &letters.general()?)?;
                write("latin1_swedish", &letters.latin1_swedish()?)?;
            }
            "allkeys-4.0.0.txt" => {
                // For UCA 4.0.0, a character with more than `MAX_ELEMENTS` elements is treated as unlisted.
                let mut oldest = elements(&read()?)?.0;
                oldest.retain(|c, elements| *c <= 0xffff && elements.len() <= MAX_ELEMENTS);
                write("uca_4_0_0", &level(&oldest, 0))?;
            }
            "allkeys-5.2.0.txt" => write("uca_5_2_0", &level(&elements(&read()?)?.0, 0))?,
            "allkeys-9.0.0.txt" => write_levels("uca_9_0_0", &elements(&read()?)?.0)?,
            "allkeys-14.0.0.txt" => {
                let (mut elements, contractions) = elements(&read()?)?;
                let lines = String::from_iter(contractions.keys().map(|text| format!("{text}\n")));
                std::fs::write(format!("{DIRECTORY}/uca_14_0_0_contractions.txt"), lines)?;
                elements.extend((FIRST_CONTRACTION..).zip(contractions.into_values()));
                write_levels("uca_14_0_0", &elements)?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn write_levels(name: &str, elements: &Elements) -> Result<(), Box<dyn Error>> {
    let mut levels = ["primary", "secondary", "tertiary"].into_iter().enumerate();
    levels.try_for_each(|(at, suffix)| write(&format!("{name}_{suffix}"), &level(elements, at)))
}

const SHARP_S: u32 = 0xdf;
const SHORT_I: u32 = 0x419;

/// The case and accent mappings from UnicodeData.txt.
struct Letters {
    upper: BTreeMap<u32, u32>,
    /// The unaccented letter for each accented Latin, Greek or Cyrillic letter. Code points that merely
    /// duplicate another letter are excluded.
    base: BTreeMap<u32, u32>,
}

impl Letters {
    fn read(unicode_data: &str) -> Result<Letters, Box<dyn Error>> {
        let rows: Vec<Vec<&str>> = unicode_data
            .lines()
            .map(|line| line.split(';').collect())
            .collect();
        let (mut upper, mut base, mut scripts) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for row in &rows {
            let [code, name, category, _, _, decomposition, .., to_upper, _, _] = row[..] else {
                return Err(format!("invalid line in the Unicode data file: {}", row.join(";")).into());
            };
            let code = hex(code)?;
            if !to_upper.is_empty() {
                upper.insert(code, hex(to_upper)?);
            }
            if category.starts_with('L') {
                scripts.insert(code, name.split(' ').next().unwrap_or_default());
            }
            if let Some((letter, _)) = decomposition.split_once(' ')
                && let Ok(letter) = hex(letter)
            {
                base.insert(code, letter);
            }
        }
        let scripted = |c: &u32| matches!(scripts.get(c), Some(&("LATIN" | "GREEK" | "CYRILLIC")));
        base.retain(|_, letter| scripted(letter));
        Ok(Letters { upper, base })
    }

    fn upper(&self, c: u32) -> u32 {
        self.upper.get(&c).copied().unwrap_or(c)
    }

    /// Returns the simple upper case of a character, without accents. The Cyrillic short I keeps its breve.
    fn plain(&self, c: u32) -> u32 {
        let mut c = self.upper(c);
        while c != SHORT_I
            && let Some(base) = self.base.get(&c)
        {
            c = self.upper(*base);
        }
        c
    }

    /// Returns the `general_ci` weights of the characters that sort as another letter. `ß` sorts as S.
    fn general(&self) -> Result<Level, Box<dyn Error>> {
        let letters = self.upper.keys().chain(self.base.keys());
        let mut level = Level::new();
        for c in letters {
            level.insert(*c, vec![u16::try_from(self.plain(*c))?]);
        }
        level.insert(SHARP_S, vec![u16::from(b'S')]);
        level.retain(|c, weights| u32::from(weights[0]) != *c);
        Ok(level)
    }

    /// Returns the `latin1_swedish_ci` weights. Å, Ä and Ö sort after Z, and Ü sorts as Y but ÿ does not.
    /// Other characters sort by the byte value of their unaccented upper case.
    fn latin1_swedish(&self) -> Result<Level, Box<dyn Error>> {
        let weigh = |(byte, c): (u8, char)| {
            let weight = match self.upper(c.into()).try_into()? {
                'Å' => b'['.into(),
                'Ä' | 'Æ' => b'\\'.into(),
                'Ö' => b']'.into(),
                'Ü' => b'Y'.into(),
                'Ÿ' => byte.into(),
                'Ð' => b'D'.into(),
                _ if (0x80..0xa0).contains(&byte) => byte.into(),
                _ => Some(self.plain(c.into()))
                    .filter(|plain| *plain < 0x100)
                    .unwrap_or(byte.into()),
            };
            Ok((c.into(), vec![u16::try_from(weight)?]))
        };
        latin1().map(weigh).collect()
    }
}

/// Returns the bytes and characters of `latin1`, which is Windows code page 1252 with the undefined bytes
/// mapped to control characters.
fn latin1() -> impl Iterator<Item = (u8, char)> {
    const FROM_0X80: [char; 32] = [
        '€', '\u{81}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{8d}', 'Ž', '\u{8f}',
        '\u{90}', '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{9d}', 'ž', 'Ÿ',
    ];
    (0..=u8::MAX).map(|byte| match byte {
        0x80..0xa0 => (byte, FROM_0X80[usize::from(byte - 0x80)]),
        _ => (byte, byte.into()),
    })
}

/// Returns the `latin1_general` weights, in which accented letters follow their base letter in alphabetical
/// order. Each letter reserves a weight for each case, and `latin1_general_ci` uses the first for both.
fn latin1_general(by_case: bool) -> Level {
    const ALPHABET: &str = "AÀÁÂÃÄÅÆBCÇDÐEÈÉÊËFGHIÌÍÎÏJKLMNÑOÒÓÔÕÖØPQRSßTUÙÚÛÜVWXYÝÿZÞ";
    const NEXT: &str = "[\\]^_`{|}~×÷";
    let before = latin1().map(|(_, c)| c).take_while(|c| *c < 'A');
    let rest = latin1().map(|(_, c)| c);
    let mut level = Level::new();
    let mut weight = 0;
    for upper in before.chain(ALPHABET.chars()).chain(NEXT.chars()).chain(rest) {
        if level.contains_key(&upper.into()) {
            continue;
        }
        let lower = upper
            .to_lowercase()
            .next()
            .filter(|_| ALPHABET.contains(upper))
            .unwrap_or(upper);
        let cases = u16::from(lower != upper);
        level.insert(lower.into(), vec![weight + if by_case { cases } else { 0 }]);
        level.insert(upper.into(), vec![weight]);
        weight += 1 + cases;
    }
    level
}

/// The collation elements of each character.
type Elements = BTreeMap<u32, Vec<[u16; 3]>>;

type Contractions = BTreeMap<String, Vec<[u16; 3]>>;

/// Parses the collation elements of single characters, and those of contractions.
fn elements(allkeys: &str) -> Result<(Elements, Contractions), Box<dyn Error>> {
    let (mut all, mut contractions) = (Elements::new(), Contractions::new());
    for line in allkeys.lines().filter(|line| !line.starts_with(['#', '@', '%'])) {
        let Some((characters, rest)) = line.split_once(';') else {
            continue;
        };
        let points = characters
            .split_whitespace()
            .map(hex)
            .collect::<Result<Vec<_>, _>>()?;
        let mut elements = Vec::new();
        for element in rest
            .split('[')
            .skip(1)
            .take_while(|part| part.starts_with(['.', '*']))
        {
            let weights = element[1..].split([']', '.']).take(3).map(hex);
            let weights = weights.collect::<Result<Vec<_>, _>>()?;
            let mut levels = [0; 3];
            for (level, weight) in levels.iter_mut().zip(weights) {
                *level = u16::try_from(weight)?;
            }
            elements.push(levels);
        }
        match points[..] {
            [c] => all.insert(c, elements),
            _ => contractions.insert(points.into_iter().filter_map(char::from_u32).collect(), elements),
        };
    }
    Ok((all, contractions))
}

fn level(elements: &Elements, at: usize) -> Level {
    let weights = |elements: &Vec<[u16; 3]>| {
        let kept = elements.iter().take(MAX_ELEMENTS);
        kept.map(|weights| weights[at])
            .filter(|weight| *weight != 0)
            .collect()
    };
    elements
        .iter()
        .map(|(c, elements)| (*c, weights(elements)))
        .collect()
}

fn hex(text: &str) -> Result<u32, std::num::ParseIntError> {
    u32::from_str_radix(text, 16)
}

/// Writes a weight file in the format documented at `WeightTable::read` in the library.
fn write(name: &str, level: &Level) -> Result<(), Box<dyn Error>> {
    let mut out = Vec::new();
    let (mut next, mut last) = (0, 0);
    let mut rest = level.iter().peekable();
    while let Some((first, weights)) = rest.next() {
        write_uvarint(u64::from(first - next), &mut out);
        next = first + 1;
        let [weight] = weights[..] else {
            write_uvarint(0, &mut out);
            write_uvarint(weights.len() as u64, &mut out);
            for weight in weights {
                put_change(*weight, &mut last, &mut out);
            }
            continue;
        };
        // Collect a run of consecutive characters with one weight each, where the weights are all equal or
        // increase by one.
        let mut run = vec![weight];
        let mut step = None;
        while let Some((c, weights)) = rest.peek()
            && **c == next
            && let [weight] = weights[..]
            && let Some(by) = weight.checked_sub(run[run.len() - 1])
            && by <= 1
            && *step.get_or_insert(by) == by
        {
            run.push(weight);
            next += 1;
            rest.next();
        }
        write_uvarint((run.len() as u64) << 1 | u64::from(step.unwrap_or(0)), &mut out);
        put_change(weight, &mut last, &mut out);
        last = run[run.len() - 1];
    }
    let path = format!("{DIRECTORY}/{name}.bin");
    std::fs::write(&path, &out)?;
    println!("{path}: {} characters, {} bytes", level.len(), out.len());
    Ok(())
}

/// Writes a weight as the difference from the previous weight, with the sign in the lowest bit.
fn put_change(weight: u16, last: &mut u16, out: &mut Vec<u8>) {
    let change = i32::from(weight) - i32::from(*last);
    write_uvarint(u64::from((change << 1 ^ change >> 31) as u32), out);
    *last = weight;
}
