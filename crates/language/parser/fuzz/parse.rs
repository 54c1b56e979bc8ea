//! The parser's fuzz target. The first byte of an input selects the SQL mode, and the rest is the text.

#![no_main]

#[path = "../tests/statements/properties.rs"]
mod properties;

/// A quarter of the stack of a server thread.
const STACK_BYTES: usize = 512 << 10;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    if let [mode, text @ ..] = input {
        stacker::grow(STACK_BYTES, || {
            properties::check(text, properties::mode_of(*mode))
        });
    }
});
