//! Selects the program that a test process runs, for the tests of rolling upgrades.

use std::process::Command;

use super::binary;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Program {
    /// The executable that `ILMENITE_PREVIOUS` names (see `scripts/previous-binary`). Without that variable, the
    /// current one pretends not to support its newest cluster version.
    Previous,
    Current,
}

impl Program {
    pub(crate) fn command(self) -> Command {
        match (self, std::env::var_os("ILMENITE_PREVIOUS")) {
            (Program::Current, _) => binary(),
            (Program::Previous, Some(path)) => Command::new(path),
            (Program::Previous, None) => {
                let mut command = binary();
                command.env("FAILPOINTS", "store::newest_version::before=return");
                command
            }
        }
    }
}
