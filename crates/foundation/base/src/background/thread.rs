//! Inspects and controls the Linux scheduling of one thread of this process. See `sched(7)`.

use std::io;
use std::time::Duration;

use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

#[derive(Debug, Clone, Copy)]
pub(super) struct Thread(Pid);

impl Thread {
    pub(super) fn current() -> Thread {
        Thread(rustix::thread::gettid())
    }

    /// Moves the thread into the idle scheduling class, or back into the normal class. Its niceness does not
    /// change.
    ///
    /// Moving back fails unless the process has `CAP_SYS_NICE` or an `RLIMIT_NICE` that permits the thread's
    /// niceness.
    #[expect(
        unsafe_code,
        reason = "no dependency wraps this system call; it only reads an integer that outlives the call"
    )]
    pub(super) fn set_idle_class(self, is_idle: bool) -> io::Result<()> {
        let policy = if is_idle {
            libc::SCHED_IDLE
        } else {
            libc::SCHED_OTHER
        };
        let (id, priority): (_, libc::c_int) = (self.0.as_raw_pid(), 0);
        // Make the system call directly, because musl's `sched_setscheduler` does nothing.
        match unsafe { libc::syscall(libc::SYS_sched_setscheduler, id, policy, &raw const priority) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    pub(super) fn set_affinity(self, cpus: &CpuSet) -> io::Result<()> {
        Ok(sched_setaffinity(Some(self.0), cpus)?)
    }

    /// Returns the thread's total CPU time, or `None` if the thread has exited.
    #[expect(
        unsafe_code,
        reason = "no dependency can read another thread's clock; the output buffer outlives the call"
    )]
    pub(super) fn cpu_time(self) -> Option<Duration> {
        // This is the kernel's encoding of a thread's CPU clock id. `pthread_getcpuclockid(3)` returns the
        // same value.
        let clock = (!self.0.as_raw_pid() << 3) | 6;
        let mut time = std::mem::MaybeUninit::uninit();
        let time =
            unsafe { (libc::clock_gettime(clock, time.as_mut_ptr()) == 0).then(|| time.assume_init()) }?;
        Some(Duration::new(
            time.tv_sec.try_into().ok()?,
            time.tv_nsec.try_into().ok()?,
        ))
    }

    /// Returns whether the thread is running or waiting for a CPU.
    pub(super) fn is_runnable(self) -> bool {
        self.stat_field(3).is_some_and(|state| state == "R")
    }

    pub(super) fn is_in_normal_class(self) -> bool {
        self.stat_field(41)
            .is_some_and(|policy| policy.parse() == Ok(libc::SCHED_OTHER))
    }

    /// Returns field `number` of the thread's `stat` file, as numbered in `proc_pid_stat(5)`. Parsing starts
    /// after field 2, the thread name, because the name may contain any character.
    fn stat_field(self, number: usize) -> Option<String> {
        let stat = std::fs::read_to_string(format!("/proc/self/task/{}/stat", self.0.as_raw_pid())).ok()?;
        stat.rsplit_once(") ")?
            .1
            .split(' ')
            .nth(number - 3)
            .map(str::to_owned)
    }
}

/// Returns the CPUs that the process may use, which is the main thread's affinity as set by `taskset`. With
/// `exclude_first`, omits the first CPU unless it is the only one.
pub(super) fn allowed_cpus(exclude_first: bool) -> io::Result<CpuSet> {
    let mut set = sched_getaffinity(Some(rustix::process::getpid()))?;
    if exclude_first
        && set.count() > 1
        && let Some(first) = (0..CpuSet::MAX_CPU).find(|&at| set.is_set(at))
    {
        set.unset(first);
    }
    Ok(set)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_and_running_threads_are_distinguished() {
        let own = Thread::current();
        assert!(own.is_runnable());
        let (tell, told) = std::sync::mpsc::channel();
        let (_end, ends) = std::sync::mpsc::channel::<()>();
        std::thread::spawn(move || {
            tell.send(Thread::current()).unwrap();
            ends.recv().unwrap_err();
        });
        let other = told.recv().unwrap();
        let sleeps = (0..10_000).any(|_| {
            std::thread::sleep(Duration::from_millis(1));
            !other.is_runnable()
        });
        assert!(sleeps);
        let before = own.cpu_time().unwrap();
        while own.cpu_time().unwrap() < before + Duration::from_millis(20) {}
        assert!(other.cpu_time().unwrap() < Duration::from_millis(20));
    }

    #[test]
    fn one_cpu_is_reserved_unless_it_is_the_only_one() {
        let (all, fewer) = (allowed_cpus(false).unwrap(), allowed_cpus(true).unwrap());
        assert_eq!(fewer.count(), (all.count() - 1).max(1));
    }
}
