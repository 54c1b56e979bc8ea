//! Robustness and security tests: a single client must not be able to harm the server or other clients, or
//! exceed its privileges. The tests that exhaust a resource or inject a fault are in the `system` target.

mod access;
mod certificates;
mod cursors;
mod features;
mod no_silent_ignore;
mod privilege_escalation;
mod privileges;
mod protocol;
mod roles;
