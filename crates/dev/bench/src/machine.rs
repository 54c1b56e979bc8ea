//! Collects the context that is published with each result: the machine, the date and the Git revision.

use std::path::Path;
use std::process::Command;

/// Returns the value from the first line of the form `name : value`.
fn field<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    text.lines().find_map(|line| {
        let (found, value) = line.split_once(':')?;
        (found.trim() == name).then(|| value.trim())
    })
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

pub(crate) fn description() -> String {
    let memory = read("/proc/meminfo");
    let kib = field(&memory, "MemTotal").and_then(|v| v.trim_end_matches(" kB").parse::<f64>().ok());
    format!(
        "{}, {} cores, {:.1} GiB, Linux {}",
        field(&read("/proc/cpuinfo"), "model name").unwrap_or("Unknown CPU"),
        cores(),
        kib.unwrap_or(0.0) / f64::from(1 << 20),
        read("/proc/sys/kernel/osrelease")
            .split(['-', '\n'])
            .next()
            .unwrap_or_default()
    )
}

pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

pub(crate) fn date() -> String {
    let seconds = ilmenite_base::clock::since_epoch().as_secs() as i64;
    let now = jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::MAX);
    now.strftime("%Y-%m-%d").to_string()
}

/// Returns the Git revision of the checkout that contains `dir`, followed by `+` if its code has uncommitted
/// changes.
pub(crate) fn revision(dir: &Path) -> Option<String> {
    let git = |args: &[&str]| -> Option<String> {
        let output = Command::new("git").args(args).current_dir(dir).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim().to_owned())
    };
    let revision = git(&["rev-parse", "--short=10", "HEAD"])?;
    let changes = git(&["status", "--porcelain", "--untracked-files=no", "--", ":/crates"])?;
    Some(if changes.is_empty() {
        revision
    } else {
        revision + "+"
    })
}

/// Returns the root of the repository that this program was built in.
pub(crate) fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_information_is_read() {
        assert_eq!(field("a : 1\nmodel name\t: X Y\n", "model name"), Some("X Y"));
        assert_eq!(field("a : 1\n", "b"), None);
        assert!(!description().contains(" 0.0 GiB"));
    }
}
