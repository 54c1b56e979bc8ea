//! The name and the text under which the first release of `ilmenite apply` recorded a file.
//!
//! Histories still contain such rows. The results for a file must never change, because the file would then run again
//! or count as edited.

/// The names that Diesel and Prisma give to the file in each migration's directory.
pub(crate) const GENERIC_NAMES: [&str; 2] = ["up.sql", "migration.sql"];

/// Returns the file's name, with its directory if only that identifies the migration.
pub(crate) fn name(directory: Option<&str>, file: &str) -> String {
    let has_version = |part: &str| {
        part.trim_start_matches(['V', 'v'])
            .starts_with(|first: char| first.is_ascii_digit())
    };
    match directory {
        Some(directory)
            if GENERIC_NAMES.contains(&file) || (!has_version(file) && has_version(directory)) =>
        {
            format!("{directory}/{file}")
        }
        _ => file.to_owned(),
    }
}

/// Returns the text with blank lines in place of the markers and down sections of dbmate, goose and sql-migrate.
pub(crate) fn text(decoded: &[u8]) -> Vec<u8> {
    let (mut text, mut is_up) = (Vec::with_capacity(decoded.len()), true);
    for line in decoded.split_inclusive(|byte| *byte == b'\n') {
        let section = starts_section(line);
        is_up = section.unwrap_or(is_up);
        text.extend_from_slice(if is_up && section.is_none() { line } else { b"\n" });
    }
    text
}

/// Returns `Some(true)` if the line starts an up section, and `Some(false)` if it starts a down section.
fn starts_section(line: &[u8]) -> Option<bool> {
    let comment = String::from_utf8_lossy(line.trim_ascii().strip_prefix(b"--")?).to_lowercase();
    let comment = comment.trim();
    let rest = ["migrate:", "+goose", "+migrate"]
        .iter()
        .find_map(|marker| comment.strip_prefix(marker))?;
    let mut words = rest.split_whitespace();
    match words.next()? {
        "up" => Some(true),
        // That release stopped at a sentence such as `-- migrate: down time is not expected`. The rest of such a
        // file has never run, so the file must not match its row.
        "down" if comment.starts_with("migrate: ") && words.any(|word| !word.contains(':')) => None,
        "down" => Some(false),
        _ => None,
    }
}
