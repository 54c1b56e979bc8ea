//! Renders a line diff of a table's definition before and after a schema change.

use maud::{Html, html};
use serde::Deserialize;

/// The number of unchanged lines shown at each end of a long unchanged run.
const CONTEXT: usize = 5;
/// The maximum number of cells in the dynamic programming table for the longest common subsequence. If the
/// diff needs more, the differing lines are shown as entirely replaced.
const CELLS_MAX: usize = 1 << 21;

/// A table's definition before and after a schema change, from `definitions` in `EXPLAIN FORMAT = JSON`.
/// `before` or `after` is `None` if the table does not exist at that point.
#[derive(Deserialize)]
pub(super) struct DefinitionChange {
    table: String,
    before: Option<String>,
    after: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Edit {
    Unchanged,
    Removed,
    Added,
}

pub(super) fn schema_diff(change: &DefinitionChange) -> Html {
    let [before, after] =
        [&change.before, &change.after].map(|text| Vec::from_iter(text.as_deref().unwrap_or("").lines()));
    let lines = diff(&before, &after);
    html! {
        figure.diff {
            figcaption { strong { (change.table) } " " span.dim { "before (−) and after (+)" } }
            pre {
                @for run in lines.chunk_by(|a, b| a.0 == b.0) {
                    @if run[0].0 == Edit::Unchanged && run.len() > 2 * CONTEXT + 2 {
                        (draw(&run[..CONTEXT]))
                        span.dim { "  … " (run.len() - 2 * CONTEXT) " unchanged lines" }
                        (draw(&run[run.len() - CONTEXT..]))
                    } @else {
                        (draw(run))
                    }
                }
            }
        }
    }
}

fn draw(lines: &[(Edit, &str)]) -> Html {
    html! {
        @for (edit, line) in lines {
            @match edit {
                Edit::Unchanged => { span { "  " (line) } },
                Edit::Removed => { del { "− " (line) } },
                Edit::Added => { ins { "+ " (line) } },
            }
        }
    }
}

/// Compares lines without their trailing comma, which changes when a clause is added after the last one.
fn is_same(before: &str, after: &str) -> bool {
    before.trim_end_matches(',') == after.trim_end_matches(',')
}

fn diff<'a>(before: &[&'a str], after: &[&'a str]) -> Vec<(Edit, &'a str)> {
    let matches = |(old, new): &(&&str, &&str)| is_same(old, new);
    let prefix = before.iter().zip(after).take_while(matches).count();
    let (old, new) = (&before[prefix..], &after[prefix..]);
    let suffix = old.iter().rev().zip(new.iter().rev()).take_while(matches).count();
    let mut lines: Vec<_> = marked(Edit::Unchanged, &after[..prefix]).collect();
    lines.extend(shortest_edit(
        &old[..old.len() - suffix],
        &new[..new.len() - suffix],
    ));
    lines.extend(marked(Edit::Unchanged, &new[new.len() - suffix..]));
    lines
}

fn marked<'a>(edit: Edit, lines: &[&'a str]) -> impl Iterator<Item = (Edit, &'a str)> {
    lines.iter().map(move |line| (edit, *line))
}

/// Returns the edits that preserve the longest common subsequence of the lines.
fn shortest_edit<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(Edit, &'a str)> {
    let (mut lines, mut i, mut j) = (Vec::new(), 0, 0);
    if old.len() * new.len() <= CELLS_MAX {
        // `common[i][j]` is the length of the longest common subsequence of `old[i..]` and `new[j..]`.
        let mut common = vec![vec![0_u32; new.len() + 1]; old.len() + 1];
        for (i, old_line) in old.iter().enumerate().rev() {
            for (j, new_line) in new.iter().enumerate().rev() {
                common[i][j] = match is_same(old_line, new_line) {
                    true => common[i + 1][j + 1] + 1,
                    false => common[i + 1][j].max(common[i][j + 1]),
                };
            }
        }
        while i < old.len() && j < new.len() {
            if is_same(old[i], new[j]) {
                lines.push((Edit::Unchanged, new[j]));
                (i, j) = (i + 1, j + 1);
            } else if common[i + 1][j] >= common[i][j + 1] {
                lines.push((Edit::Removed, old[i]));
                i += 1;
            } else {
                lines.push((Edit::Added, new[j]));
                j += 1;
            }
        }
    }
    lines.extend(marked(Edit::Removed, &old[i..]));
    lines.extend(marked(Edit::Added, &new[j..]));
    lines
}

#[cfg(test)]
#[test]
fn diff_marks_only_changed_lines_and_ignores_trailing_commas() {
    use Edit::{Added, Removed, Unchanged};
    assert_eq!(
        diff(&["(", "a,", "b,", "c", ")"], &["(", "A,", "b,", "c,", "d", ")"]),
        [
            (Unchanged, "("),
            (Removed, "a,"),
            (Added, "A,"),
            (Unchanged, "b,"),
            (Unchanged, "c,"),
            (Added, "d"),
            (Unchanged, ")"),
        ]
    );
    assert_eq!(diff(&["a"], &[]), [(Removed, "a")]);
    assert_eq!(diff(&["a"], &["a", "a"]), [(Unchanged, "a"), (Added, "a")]);
}
