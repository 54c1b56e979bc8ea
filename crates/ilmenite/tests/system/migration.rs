//! Tests `ilmenite migrate` with MySQL or MariaDB as the source.

mod accounts;
mod check;
mod crashes;
mod credentials;
mod exact_copy;
mod fixture;
mod generated;
mod mariadb;
mod repair;
mod status;
mod switches;
mod type_changes;
mod verification;
mod way_back;
