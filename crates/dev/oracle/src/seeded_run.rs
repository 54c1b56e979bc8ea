//! The settings of the generators that compare one server with MySQL for a range of seeds.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use crate::server::StoreKind;

pub struct SeededRunSettings {
    /// The path of the `ilmenite` binary.
    pub server: PathBuf,
    pub store: StoreKind,
    /// The path of MySQL's `mysqld` binary. If it is `None`, the syntax generator uses the installed server. The
    /// full-text generator uses a second Ilmenite, to compare an index that DML maintained with a new one.
    pub mysqld: Option<PathBuf>,
    pub seeds: Range<u64>,
    /// The time after which no further seed is started.
    pub duration: Duration,
}
