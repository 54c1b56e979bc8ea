//! Checks the layout of `--help`, and generates `cli.md` from it.

use std::collections::{BTreeMap, HashMap};

use super::page::Page;
use super::{assert_fits_terminal, ilmenite};

pub(crate) async fn help(args: &[&str]) -> String {
    let (status, text) = ilmenite(args).await;
    assert_eq!(status, Some(0), "{args:?}: {text}");
    assert_fits_terminal(&text);
    let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    lines.join("\n")
}

/// Returns the subcommands that a help text lists, except `help` itself.
fn subcommands(overview: &str) -> Vec<&str> {
    let list = overview.lines().skip_while(|line| *line != "Commands:").skip(1);
    let list = list.take_while(|line| !line.is_empty());
    // A description that wraps continues on a line with a deeper indentation.
    let names = list.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !matches!(*name, "" | "help")).collect()
}

/// The descriptions of the options that the page has shown, each with the first command that has it.
#[derive(Default)]
struct ShownOptions(HashMap<String, String>);

impl ShownOptions {
    /// Appends the help of `command`. An option that an earlier command has with the same description is only named.
    fn append(&mut self, page: &mut Page, command: &str, text: &str) {
        let (mut own, mut shared) = (String::new(), BTreeMap::<_, Vec<_>>::new());
        for (heading, options) in sections(text) {
            let mut lines = Vec::new();
            for option in options {
                let name = option.split_whitespace().find(|word| word.starts_with("--"));
                match (
                    self.0.entry(option.clone()).or_insert_with(|| command.to_owned()),
                    name,
                ) {
                    (_, Some("--help")) => {}
                    (first, Some(name)) if first != command => {
                        shared.entry(first.clone()).or_default().push(name.to_owned())
                    }
                    _ => lines.push(option),
                }
            }
            // The last paragraph of a section is the heading of its options.
            let (prose, title) = heading.trim_end().rsplit_once("\n\n").unwrap_or(("", &heading));
            own += &match lines.is_empty() && title.trim_end().ends_with(':') {
                true => format!("{prose}\n\n"),
                false => format!("{heading}{}\n\n", lines.join("\n\n")),
            };
            own = format!("{}\n\n", own.trim_end());
        }
        page.block(&format!("```text\n{}\n```", own.trim()));
        for (first, names) in shared {
            let link = format!("[`ilmenite {first}`](#ilmenite-{})", first.replace(' ', "-"));
            page.names(&format!("It also has these options of {link}:"), names);
        }
    }
}

/// Splits a help text into its unindented parts and the descriptions of the options that follow each.
fn sections(text: &str) -> Vec<(String, Vec<String>)> {
    let mut sections = vec![(String::new(), Vec::<String>::new())];
    for line in text.lines() {
        let indent = line.len() - line.trim_start().len();
        let (heading, options) = sections.last_mut().unwrap();
        match options.last_mut() {
            _ if (1..=6).contains(&indent) && line[indent..].starts_with('-') => {
                options.push(line.to_owned())
            }
            Some(option) if indent > 0 || line.is_empty() => option.extend(["\n", line]),
            Some(_) => sections.push((format!("{line}\n"), Vec::new())),
            None => heading.extend([line, "\n"]),
        }
    }
    for option in sections.iter_mut().flat_map(|(_, options)| options) {
        option.truncate(option.trim_end().len());
    }
    sections
}

#[tokio::test]
async fn cli_page_matches_the_help() {
    let overview = help(&["--help"]).await;
    let (mut page, mut shown) = (Page::default(), ShownOptions::default());
    page.block("## Overview");
    page.block(&format!("```text\n{overview}\n```"));
    for name in subcommands(&overview) {
        // The short help (`-h`) has a different layout, which must also fit the maximum output width.
        help(&[name, "-h"]).await;
        page.block(&format!("## `ilmenite {name}`"));
        let text = help(&[name, "--help"]).await;
        shown.append(&mut page, name, &text);
        for action in subcommands(&text) {
            page.block(&format!("### `ilmenite {name} {action}`"));
            let text = help(&[name, action, "--help"]).await;
            shown.append(&mut page, &format!("{name} {action}"), &text);
        }
    }
    page.check("cli.md");
}

#[tokio::test]
async fn help_hides_the_flags_for_tests() {
    let text = help(&["store", "--help"]).await;
    assert!(text.contains("--listen"), "{text}");
    assert!(
        !text.contains("--testing") && !text.contains("--pretend-stores"),
        "{text}"
    );
}
