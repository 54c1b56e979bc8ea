//! Tests `ilmenite migrate` with MySQL or MariaDB as the source.

mod accounts;
mod check;
mod crashes;
mod credentials;
mod encryption;
mod exact_copy;
mod fixture;
mod generated;
mod mariadb;
mod name_case;
mod repair;
mod status;
mod switches;
mod type_changes;
mod verification;
mod way_back;
