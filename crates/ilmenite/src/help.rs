//! Adds examples to each subcommand's help, and distinguishes `-h` from the `mysql` client's `-h HOST`.

use std::ffi::OsString;

use clap::{ArgMatches, Command, CommandFactory};

/// One command per line. A subcommand shows the lines that start with its name.
const EXAMPLES: &str = include_str!("help/examples.txt");

pub(crate) fn command() -> Command {
    crate::Cli::command().mut_subcommands(|command| with_examples(command, "ilmenite "))
}

fn with_examples(command: Command, parent: &str) -> Command {
    let prefix = format!("{parent}{} ", command.get_name());
    let examples: Vec<&str> = EXAMPLES
        .lines()
        .filter(|line| line.starts_with(&prefix))
        .collect();
    command
        .after_help(format!("Examples:\n  {}", examples.join("\n  ")))
        .mut_subcommands(|command| with_examples(command, &prefix))
}

/// Parses a command line. In a subcommand that logs in to a server, `-h` with a value means `--host`.
pub(crate) fn parse(mut args: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let command = command();
    let subcommand = args.get(1).and_then(|name| command.find_subcommand(name));
    if subcommand.is_some_and(|found| found.get_arguments().any(|arg| arg.get_id() == "user")) {
        for at in 2..args.iter().take_while(|arg| *arg != "--").count() {
            let has_value = args
                .get(at + 1)
                .is_some_and(|next| !next.as_encoded_bytes().starts_with(b"-"));
            args[at] = match args[at].to_str().and_then(|arg| arg.strip_prefix("-h")) {
                Some("") if has_value => "--host".into(),
                Some("") | None => continue,
                Some(host) => format!("--host={}", host.trim_start_matches('=')).into(),
            };
        }
    }
    command.try_get_matches_from(args)
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;
    use clap::error::ErrorKind;

    use super::*;

    /// Parses a line in which single quotes group words.
    fn parse_line(line: &str) -> Result<ArgMatches, clap::Error> {
        let words = line.split('\'').enumerate().flat_map(|(at, part)| match at % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        });
        parse(words.map(OsString::from).collect())
    }

    #[test]
    fn every_subcommand_has_examples_that_parse() {
        let root = command();
        let nested = root.get_subcommands().flat_map(Command::get_subcommands);
        for command in root.get_subcommands().chain(nested) {
            let help = command.get_after_help().unwrap().to_string();
            assert!(help.contains("ilmenite "), "{command} has no example");
        }
        for line in EXAMPLES.lines() {
            if let Err(error) = parse_line(line).and_then(|matches| crate::Cli::from_arg_matches(&matches)) {
                panic!("{line}: {error}");
            }
        }
    }

    #[test]
    fn short_h_is_the_host_only_with_a_value_in_a_client() {
        for line in [
            "ilmenite jobs -h db1",
            "ilmenite jobs --watch -hdb1",
            "ilmenite migrate status -h db1",
        ] {
            let mut matches = &parse_line(line).unwrap();
            while let Some((_, inner)) = matches.subcommand() {
                matches = inner;
            }
            assert_eq!(matches.get_one::<String>("host").unwrap(), "db1");
        }
        for line in [
            "ilmenite jobs -h",
            "ilmenite jobs -h --watch",
            "ilmenite server -h db1",
        ] {
            assert_eq!(parse_line(line).unwrap_err().kind(), ErrorKind::DisplayHelp);
        }
    }
}
