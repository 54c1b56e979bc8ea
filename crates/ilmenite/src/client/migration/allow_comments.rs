//! Finds the comments `-- ilmenite: allow KIND, …`, which accept findings for one statement.

use std::collections::BTreeSet;

use clap::ValueEnum;
use ilmenite_migration_files::MigrationScript;

use super::check::FindingKind;

/// Returns the kinds that comments allow, each with the line on which its statement begins. `statements` has those
/// lines in order. A comment belongs to the statement that follows it, unless it follows or interrupts SQL text.
pub(super) fn allowed_by_comments(
    script: &MigrationScript,
    statements: &[u64],
) -> Result<BTreeSet<(u64, FindingKind)>, String> {
    let text = String::from_utf8_lossy(&script.text);
    let (lines, mut allowed) = (Vec::from_iter(text.lines()), BTreeSet::new());
    let is_blank = |line: &&str| line.trim().is_empty() || line.trim_start().starts_with("--");
    for (at, line) in lines.iter().enumerate() {
        let Some((_, kinds)) = line.split_once("-- ilmenite: allow") else {
            continue;
        };
        let number = at as u64 + 1;
        let next_text = number + lines[at..].iter().take_while(|line| is_blank(line)).count() as u64;
        let earlier = statements.partition_point(|start| *start <= next_text);
        let Some(statement) = statements[..earlier].last() else {
            continue;
        };
        for kind in kinds.split(',').map(str::trim) {
            let unknown = |_| {
                format!(
                    "{}:{number}: '{kind}' is no kind of finding; --help lists the kinds",
                    script.path
                )
            };
            allowed.insert((*statement, FindingKind::from_str(kind, true).map_err(unknown)?));
        }
    }
    Ok(allowed)
}

#[cfg(test)]
#[test]
fn comment_applies_to_one_statement() {
    let text = "A;\n-- ilmenite: allow destructive, Blocking\n\nB; -- ilmenite: allow breaks\nC\n-- ilmenite: allow invalid\n x;\nD;";
    let mut script = MigrationScript::of_statement(text);
    use FindingKind::*;
    let expected = BTreeSet::from([(4, Destructive), (4, Blocking), (4, Breaks), (5, Invalid)]);
    assert_eq!(allowed_by_comments(&script, &[1, 4, 5, 8]), Ok(expected));
    script.text = "-- ilmenite: allow all\nA;".into();
    assert!(allowed_by_comments(&script, &[2]).is_err());
}
