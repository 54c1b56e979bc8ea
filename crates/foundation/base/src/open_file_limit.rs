//! Reads and raises the process's limit on open file descriptors.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit to the hard limit. The usual soft limit of 1,024 exists for programs that use
/// `select`, and is too low for a large store or application.
pub fn raise_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If the call fails, the old limit remains and `limit` reports it.
    _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    );
}

pub fn limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX))
}
