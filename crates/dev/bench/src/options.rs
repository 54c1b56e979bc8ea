//! The options that all subcommands share, and the description of the build that they select.

use std::path::PathBuf;

use clap::Args;

use crate::machine;

#[derive(Debug, Args)]
pub(crate) struct CommonArgs {
    /// The server binary to measure [default: `ilmenite` in this program's directory]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,

    /// The binary's Git revision [default: that of the checkout which contains the binary]
    #[arg(long)]
    revision: Option<String>,

    /// The binary's Cargo profile [default: the name of the binary's directory]
    #[arg(long)]
    profile: Option<String>,

    /// Directory for the servers' temporary data [default: the system's temporary directory]
    #[arg(long)]
    pub dir: Option<PathBuf>,

    /// Write the results into the benchmarks page and the README of this checkout
    #[arg(long, value_name = "CHECKOUT")]
    pub record: Option<PathBuf>,

    /// Use tiny sizes and times, to test the benchmark itself
    #[arg(long)]
    pub smoke: bool,
}

impl CommonArgs {
    pub(crate) fn binary(&self) -> Result<PathBuf, String> {
        let path = match &self.binary {
            Some(path) => path.clone(),
            None => std::env::current_exe()
                .map_err(|e| e.to_string())?
                .with_file_name("ilmenite"),
        };
        path.canonicalize().map_err(|e| {
            format!(
                "{}: {e}; build the server, or specify it with --binary",
                path.display()
            )
        })
    }

    /// Describes the build and the machine. Fails if an unknown or unoptimized build would be recorded.
    pub(crate) fn provenance(&self) -> Result<String, String> {
        let dir = self.binary()?.with_file_name("");
        let dir_name = dir.file_name().unwrap_or_default().to_string_lossy();
        let profile = self.profile.as_deref().unwrap_or(&dir_name);
        let revision = self.revision.clone().or_else(|| machine::revision(&dir));
        if self.record.is_some() && (revision.is_none() || !["release", "dist"].contains(&profile)) {
            return Err(
                "--record needs a release or dist build of a known revision; if the binary was \
                        moved, specify --profile and --revision"
                    .into(),
            );
        }
        let revision = revision.as_deref().unwrap_or("unknown");
        let (date, machine) = (machine::date(), machine::description());
        Ok(format!(
            "Revision {revision}, profile `{profile}`, {date}. {machine}."
        ))
    }
}
