//! Computes the system variables that describe this process.

use std::path::Path;

use ilmenite_base::{clock, memory, open_file_limit};
use ilmenite_catalog::directory_of;

use crate::version::SERVER_VERSION;

/// Returns the system variables whose values come from this process's configuration and host.
pub(crate) fn fixed_variables(
    configured: &[(&'static str, String)],
    local_id: &str,
    data_dir: &Path,
    spill_dir: &Path,
) -> Vec<(&'static str, String)> {
    let slow_log = data_dir.join("slow.log");
    let slow_log = std::path::absolute(&slow_log).unwrap_or(slow_log);
    let mut fixed = vec![
        ("version", SERVER_VERSION.to_string()),
        (
            "version_comment",
            format!("Ilmenite {}", env!("CARGO_PKG_VERSION")),
        ),
        ("hostname", ilmenite_base::host::name()),
        ("system_time_zone", system_time_zone()),
        ("datadir", data_dir.display().to_string()),
        ("slow_query_log_file", slow_log.display().to_string()),
        ("tmpdir", spill_dir.display().to_string()),
        ("open_files_limit", open_file_limit::limit().to_string()),
        ("version_compile_machine", std::env::consts::ARCH.to_owned()),
        ("version_compile_os", std::env::consts::OS.to_owned()),
    ];
    // As in MySQL, `server_uuid` is tied to the data directory.
    let uuid = uuid::Uuid::try_parse(directory_of(local_id));
    fixed.extend(uuid.map(|uuid| ("server_uuid", uuid.to_string())));
    fixed.extend(configured.iter().cloned());
    if let Some(bytes) = memory::limit().or_else(memory::machine_bytes) {
        fixed.push((
            "ilmenite_ddl_memory_budget",
            (memory::sizing_bytes(bytes) / 3).to_string(),
        ));
    }
    fixed
}

/// Returns the name of the `SYSTEM` time zone, which drivers use to convert times. As in TiDB, the IANA name
/// is preferred, because the abbreviations that MySQL reports are ambiguous.
fn system_time_zone() -> String {
    let zone = jiff::tz::TimeZone::system();
    let now = jiff::Timestamp::from_millisecond(clock::wall_ms() as i64).unwrap_or_default();
    match zone.iana_name() {
        Some("Etc/UTC") => "UTC".to_owned(),
        Some(name) => name.to_owned(),
        None => (zone.to_offset_info(now).abbreviation()).to_owned(),
    }
}
