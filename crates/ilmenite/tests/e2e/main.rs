//! End-to-end tests, which run the `ilmenite` binary as a separate process.

mod backup;
mod check;
mod clients;
mod cluster;
mod console;
mod empty_table_index;
mod import;
mod interrupt;
mod invalid_input;
mod jobs;
mod kill;
mod manual;
mod memory;
mod online;
mod oracle;
mod outages;
mod partitioning;
mod process;
mod programs;
mod shipping;
mod store_process;
mod support;
mod survival;
mod take_over;
mod upgrade;
