//! How many files and connections the process may have open.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Takes all that the system allows: the usual 1,024 is for programs that use `select`, and too few for a large store or application.
pub fn raise_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // Where it is refused the limit is as it was, and `limit` says so.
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
