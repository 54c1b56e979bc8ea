//! Authorizes, previews and runs schema changes. `ilmenite_translate` turns most statements into requests. Views and
//! stored programs are translated here, because that needs a session.

mod deferred;
mod definer;
mod definitions;
mod dependents;
mod expiry;
mod impact;
mod instant;
mod job_host;
mod preview;
mod privileges;
mod program_statements;
mod programs;
mod replicated;
mod run;
mod view;

pub(crate) use dependents::broken_objects;
pub(crate) use job_host::SqlHost;
pub(crate) use preview::{Previewer, preview, warn_of_breakage};
pub(crate) use privileges::check_ddl_privileges;
pub(crate) use programs::{nothing_to_drop, routine_kind};
pub use replicated::SourceTranslator;
pub(crate) use run::{run, submit, submit_and_wait, table_with, translated};
