//! Loads memory into the CPU cache ahead of its use.

const LINE_BYTES: usize = 64;

/// Starts loading `bytes` into the CPU cache.
#[inline(always)]
pub fn prefetch(bytes: &[u8]) {
    bytes.iter().step_by(LINE_BYTES).for_each(prefetch_line);
    // The slice is not aligned, so it may end in one more cache line.
    if let Some(last) = bytes.last() {
        prefetch_line(last);
    }
}

#[cfg(target_arch = "x86_64")]
#[expect(
    unsafe_code,
    reason = "the instruction changes no memory, and every x86-64 CPU has it"
)]
#[inline(always)]
fn prefetch_line(byte: &u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    unsafe { _mm_prefetch::<_MM_HINT_T0>(std::ptr::from_ref(byte).cast()) }
}

/// Reads the byte, because stable Rust has no prefetch intrinsic for other CPUs.
#[cfg(not(target_arch = "x86_64"))]
#[inline(always)]
fn prefetch_line(byte: &u8) {
    std::hint::black_box(*byte);
}
