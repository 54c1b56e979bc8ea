//! Tests `ilmenite migrate` with MySQL as the source.

mod accounts;
mod check;
mod crashes;
mod credentials;
mod exact_copy;
mod fixture;
mod generated;
mod repair;
mod status;
mod switches;
mod verification;
mod way_back;
