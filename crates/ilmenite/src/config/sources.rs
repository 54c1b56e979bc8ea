//! Merges flags and environment variables with the configuration file.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command};
use ilmenite_base::redact::{redact_text, redact_uri};
use ilmenite_session::NodeSetting;

use super::file;

/// Returns the settings in `matches`, completed by those of the file that `--config` names. Also lists the
/// explicit settings with their sources.
pub(crate) fn merge<T: Args>(matches: &ArgMatches) -> Result<(T, Vec<NodeSetting>), String> {
    let command = T::augment_args(Command::new("ilmenite").no_binary_name(true));
    let path = matches.get_one::<PathBuf>("config");
    let file = path
        .map(|path| file::read(path, &command))
        .transpose()?
        .unwrap_or_default();
    let (mut flags, mut explicit) = (Vec::new(), Vec::new());
    for arg in command.get_arguments() {
        let (id, name) = (arg.get_id().as_str(), arg.get_long().unwrap_or_default());
        let given = matches.get_raw(id).and_then(|mut values| values.next());
        let (value, source) = match (given.zip(matches.value_source(id)), file.get(name)) {
            (Some((value, ValueSource::CommandLine)), _) => (value, "flag"),
            (Some((value, ValueSource::EnvVariable)), _) => (value, "environment"),
            (_, Some(value)) => (OsStr::new(value), "file"),
            _ => continue,
        };
        let is_password = name.ends_with("password");
        // Expanding it would silently select a new store where a directory named `~` is already in use.
        if Path::new(value).starts_with("~") && !is_password {
            return Err(format!(
                "--{name}: only a shell expands `~`; write the full path, or ./~ for a directory of that name"
            ));
        }
        flags.push(OsString::from_iter([OsStr::new(&format!("--{name}=")), value]));
        explicit.push(NodeSetting {
            name: name.to_owned(),
            value: match is_password {
                true => "***".into(),
                false => redact_uri(&value.to_string_lossy()),
            },
            source: source.to_owned(),
            default: default_in_help(arg),
        });
    }
    let merged = command
        .try_get_matches_from(flags)
        .and_then(|all| T::from_arg_matches(&all));
    Ok((merged.map_err(|error| redact_text(&error.to_string()))?, explicit))
}

fn default_in_help(arg: &Arg) -> Option<String> {
    let help = arg.get_help()?.to_string();
    Some(help.rsplit_once("[default: ")?.1.trim_end_matches(']').to_owned())
}
