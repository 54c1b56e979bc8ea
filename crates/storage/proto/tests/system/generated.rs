//! Checks that the code in `generated/` matches the files in `proto/`. The generated code is checked in so
//! that ordinary builds do not need the protobuf parser and generator. Run with `UPDATE_PROTO=1` to
//! regenerate it.

use std::path::Path;

/// The message types that are boxed because they are large and rare. Inline, they would enlarge every
/// response and every pair of a scan response.
const BOXED: &[&str] = &[".errorpb.Error", ".kvrpcpb.KeyError"];

/// Generates Rust code from the `.proto` files. They are parsed in Rust, so `protoc` is not required.
fn generate(proto: &Path, into: &Path) {
    let entries = std::fs::read_dir(proto).expect("the directory of the protocol");
    let mut files: Vec<_> = entries.map(|entry| entry.expect("a file").path()).collect();
    files.sort();
    let descriptors = protox::compile(&files, [proto]).expect("the files are valid");
    let mut builder = tonic_prost_build::configure()
        .bytes(".")
        .extern_path(".kvrpcpb.ScanResponse", "crate::pairs::ScanResponse")
        .extern_path(".import_sstpb.WriteBatch", "crate::pairs::WriteBatch")
        .out_dir(into)
        .emit_rerun_if_changed(false);
    for file in &descriptors.file {
        for message in &file.message_type {
            for field in &message.field {
                if BOXED.contains(&field.type_name()) {
                    builder =
                        builder.boxed(format!(".{}.{}.{}", file.package(), message.name(), field.name()));
                }
            }
        }
    }
    builder.compile_fds(descriptors).expect("code is generated");
}

#[test]
fn generated_code_matches_the_proto_files() {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let kept = here.join("generated");
    let update = std::env::var_os("UPDATE_PROTO").is_some();
    let scratch = tempfile::tempdir().expect("a directory");
    generate(&here.join("proto"), scratch.path());
    let names = |dir: &Path| -> Vec<String> {
        let entries = std::fs::read_dir(dir).expect("a directory");
        let names = entries.map(|entry| entry.expect("a file").file_name().to_string_lossy().into_owned());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    };
    let fresh = names(scratch.path());
    assert!(fresh.len() > 5, "{fresh:?}");
    for name in &fresh {
        let text = std::fs::read_to_string(scratch.path().join(name)).expect("generated code");
        if update {
            std::fs::write(kept.join(name), text).expect("it is kept");
            continue;
        }
        let found = std::fs::read_to_string(kept.join(name)).unwrap_or_default();
        assert!(
            found == text,
            "{name} is out of date: UPDATE_PROTO=1 cargo test -p ilmenite-proto --test system"
        );
    }
    assert_eq!(names(&kept), fresh, "files nobody generates");
}
