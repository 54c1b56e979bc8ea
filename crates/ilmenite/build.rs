//! Compiles mimalloc without large pages.
//!
//! By default, mimalloc gives each thread a 4 MiB page for each block size between 84 and 512 KiB, and
//! retains those pages while the thread is idle. They would make up half of the resident memory of a small
//! server. Only a compile-time macro disables them, and `libmimalloc-sys` has no feature for it. `CFLAGS` in
//! `.cargo/config.toml` would not work either, because `cargo install --git` ignores that file.
//!
//! This script therefore compiles the sources of `libmimalloc-sys` again. The result is linked whole, so it
//! defines every symbol, and the linker takes nothing from that crate's own archive.

use std::env;
use std::path::PathBuf;

fn main() {
    let include =
        env::var_os("DEP_MIMALLOC_INCLUDE_DIR").expect("libmimalloc-sys exports its include directory");
    let include = PathBuf::from(include);
    println!("cargo::rerun-if-changed=build.rs");
    cc::Build::new()
        .include(&include)
        .file(include.with_file_name("src").join("static.c"))
        .define("MI_ENABLE_LARGE_PAGES", "0")
        .define("MI_DEBUG", "0")
        .define("MI_BUILD_RELEASE", None)
        .define("NDEBUG", None)
        .flag_if_supported("-ftls-model=initial-exec")
        // The allocator is hot in every profile, although this crate is not.
        .opt_level(3)
        .warnings(false)
        .link_lib_modifier("+whole-archive")
        .compile("mimalloc_small_pages");
}
