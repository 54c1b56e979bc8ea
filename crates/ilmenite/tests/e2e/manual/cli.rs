//! Checks the layout of `--help`, and generates `cli.md` from it.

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

#[tokio::test]
async fn cli_page_matches_the_help() {
    let overview = help(&["--help"]).await;
    let mut page = Page::default();
    page.block("## Overview");
    page.block(&format!("```text\n{overview}\n```"));
    for name in subcommands(&overview) {
        // The short help (`-h`) has a different layout, which must also fit the maximum output width.
        help(&[name, "-h"]).await;
        page.block(&format!("## `ilmenite {name}`"));
        let text = help(&[name, "--help"]).await;
        page.block(&format!("```text\n{text}\n```"));
        for action in subcommands(&text) {
            page.block(&format!("### `ilmenite {name} {action}`"));
            page.block(&format!(
                "```text\n{}\n```",
                help(&[name, action, "--help"]).await
            ));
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
