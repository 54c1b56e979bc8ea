//! The repository rules. Each module checks one kind of rule.

mod dependencies;
mod documents;
mod features;
mod ignored_tests;
mod job_stages;
mod layers;
mod monitoring;
mod serialized_names;
mod sizes;
