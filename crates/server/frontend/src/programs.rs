//! Runs stored programs in a session: procedures, functions, triggers and events.
//!
//! `ilmenite_program` compiles and interprets a program. This module is the interpreter's environment.
//!
//! 1. `call` runs CALL, and `entry_points` runs the other kinds of programs. They check the privileges and
//!    pass the arguments.
//! 2. `cache` compiles a program at its first use in the session, and retains it with its plans.
//! 3. `activation` switches the session to the program's database, settings, definer and variables, and
//!    restores the session when it is dropped.
//! 4. `host` evaluates the program's expressions, assigns its variables and runs its statements, through a
//!    `connection`.

mod activation;
mod cache;
mod call;
mod connection;
mod entry_points;
mod host;

pub(crate) use entry_points::ProgramRunner;
