//! Reads an SQL script as the `mysql` client does, with its byte order mark and DELIMITER commands.

use bytes::Bytes;

use crate::dump::DumpLexer;
use crate::{Error, Result, TextEncoding};

/// Splits a script into texts that a server can run. A text may consist of several statements.
pub fn split_script(script: &[u8]) -> Result<Vec<Bytes>> {
    let script = Bytes::copy_from_slice(script);
    let script = TextEncoding::detect(&script, None)?.sample(&script, true)?.text;
    let mut lexer = DumpLexer::whole(&script);
    let (mut texts, mut start, mut delimiter) = (Vec::new(), 0, b";".to_vec());
    while lexer.at < script.len() {
        let before = lexer.at;
        // A lexical error is left for the server to report, together with the rest of the script.
        let Ok(command) = lexer.delimiter_command() else {
            break;
        };
        if let Some(new) = command {
            if new.is_empty() {
                return Err(Error::of("DELIMITER must be followed by the new delimiter"));
            }
            texts.push(script.slice(start..before));
            (start, delimiter) = (lexer.at, new.to_vec());
            continue;
        }
        let Ok(is_terminated) = lexer.skip_to(&delimiter) else {
            break;
        };
        if is_terminated && delimiter != b";" {
            texts.push(script.slice(start..lexer.at - delimiter.len()));
            start = lexer.at;
        }
    }
    texts.push(script.slice(start..));
    texts.retain(|text| !matches!(DumpLexer::whole(text).skip_space(), Ok(None)));
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_and_delimiter_commands_are_removed() {
        let script = "\u{feff}-- first\r\nDO 1; DO ';';\r\ndelimiter $$\r\nDO '$$'; DO 2$$ -- note\nDO 3$$\n\
                      DELIMITER ;\n/*!40101 DO 4 */;\nSELECT 1 AS\ndelimiter;\n-- the end";
        let texts = split_script(script.as_bytes()).unwrap();
        let texts: Vec<_> = texts
            .iter()
            .map(|text| std::str::from_utf8(text).unwrap().trim())
            .collect();
        let last = "/*!40101 DO 4 */;\nSELECT 1 AS\ndelimiter;\n-- the end";
        assert_eq!(
            texts,
            [
                "-- first\r\nDO 1; DO ';';",
                "DO '$$'; DO 2",
                "-- note\nDO 3",
                last
            ]
        );
        let wide: Vec<u8> = "\u{feff}DO 'é'"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(split_script(&wide).unwrap(), ["DO 'é'"]);
        assert_eq!(split_script(b"DO 'open").unwrap(), ["DO 'open"]);
        assert!(split_script(b"DELIMITER\n").is_err());
    }
}
