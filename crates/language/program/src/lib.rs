//! Compiles and interprets stored programs: procedures, functions, triggers and events. The crate does no I/O
//! and knows no tables.
//!
//! 1. The parser turns a definition into a syntax tree.
//! 2. `compile` resolves the program's own names and labels, reports the errors of CREATE, and produces a
//!    [`Program`], whose instructions `instruction` defines. It also records the program's [`Effects`]
//!    (`effects`) and the objects that the program names (`references`).
//! 3. `interpret` runs the instructions. It asks a [`Host`] to evaluate expressions and to run statements.
//!
//! The compiler's tests are the golden files in `tests/golden`, and random mutations of them. See
//! `tests/compile/main.rs`.

mod compile;
mod effects;
mod instruction;
mod interpret;
mod references;

pub use compile::{compile, compile_definition, compile_statement, references_of};
pub use effects::Effects;
pub use instruction::{Cursor, Handler, Instruction, Op, Program, Scope, Target, Variable, VariableKind};
pub use interpret::{Ending, Host, RowBuffer, TypedValue, interpret};
pub use references::References;
