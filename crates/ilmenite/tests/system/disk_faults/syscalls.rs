//! Intercepts the writes, syncs and renames of a child process, through a seccomp filter that passes them to
//! a supervisor thread. That needs no privileges, and also covers libraries that bypass libc.

#![expect(
    unsafe_code,
    reason = "no dependency wraps seccomp notifications without a system library"
)]

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Write,
    Sync,
    /// A rename, or the creation of a hard link.
    Rename,
}

/// How the last argument that matters is passed.
#[derive(Clone, Copy)]
enum Target {
    Descriptor,
    /// A descriptor, with the length and the offset of the written range.
    DescriptorRange,
    /// The position of the argument with the new path.
    Path(usize),
}

const CALLS: &[(libc::c_long, Operation, Target)] = &[
    (libc::SYS_write, Operation::Write, Target::Descriptor),
    (libc::SYS_writev, Operation::Write, Target::Descriptor),
    (libc::SYS_pwrite64, Operation::Write, Target::DescriptorRange),
    (libc::SYS_fsync, Operation::Sync, Target::Descriptor),
    (libc::SYS_fdatasync, Operation::Sync, Target::Descriptor),
    (libc::SYS_renameat2, Operation::Rename, Target::Path(3)),
    (libc::SYS_linkat, Operation::Rename, Target::Path(3)),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_renameat, Operation::Rename, Target::Path(3)),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_rename, Operation::Rename, Target::Path(1)),
];

/// A system call that waits for its response.
pub(super) struct Call {
    pub operation: Operation,
    pub path: PathBuf,
    /// A path that leads to the call's file even if that has been deleted.
    pub descriptor: PathBuf,
    /// The bytes that a positioned write covers.
    pub range: Option<std::ops::Range<u64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Response {
    Proceed,
    /// The call fails with EIO, and has no effect.
    Fail,
    /// The call never returns.
    Hang,
}

/// Runs `spawn`, and passes the calls of the processes that it starts to `respond`, one at a time.
pub(super) fn intercept<T: Send>(
    spawn: impl FnOnce() -> T + Send,
    respond: impl FnMut(&Call) -> Response + Send + 'static,
) -> T {
    let (sender, receiver) = std::sync::mpsc::channel();
    // A filter applies to its thread and to everything that the thread starts, so it gets a thread of its
    // own.
    std::thread::scope(|scope| {
        let spawning = scope.spawn(move || {
            sender.send(install_filter()).unwrap();
            spawn()
        });
        let listener = receiver
            .recv()
            .expect("the kernel supports seccomp notifications");
        std::thread::spawn(move || supervise(&listener, respond));
        spawning.join().unwrap()
    })
}

fn install_filter() -> OwnedFd {
    let instruction = |code: u32, jt: usize, k: u32| libc::sock_filter {
        code: code as u16,
        jt: jt as u8,
        jf: 0,
        k,
    };
    // The program loads the call's number, and jumps to its last instruction if that is listed.
    let mut program = vec![instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
    for (at, (number, ..)) in CALLS.iter().enumerate() {
        program.push(instruction(
            libc::BPF_JMP | libc::BPF_JEQ,
            CALLS.len() - at,
            *number as u32,
        ));
    }
    for action in [libc::SECCOMP_RET_ALLOW, libc::SECCOMP_RET_USER_NOTIF] {
        program.push(instruction(libc::BPF_RET, 0, action));
    }
    let filter = libc::sock_fprog {
        len: program.len() as u16,
        filter: program.as_mut_ptr(),
    };
    rustix::thread::set_no_new_privs(true).unwrap();
    let (mode, flags) = (
        libc::SECCOMP_SET_MODE_FILTER,
        libc::SECCOMP_FILTER_FLAG_NEW_LISTENER,
    );
    // SAFETY: The filter outlives the call, which returns a new descriptor.
    unsafe {
        let listener = libc::syscall(libc::SYS_seccomp, mode, flags, &raw const filter);
        assert!(listener >= 0, "seccomp: {}", std::io::Error::last_os_error());
        OwnedFd::from_raw_fd(listener as i32)
    }
}

/// Responds to calls until all filtered processes have ended.
fn supervise(listener: &OwnedFd, mut respond: impl FnMut(&Call) -> Response) {
    let fd = listener.as_raw_fd();
    loop {
        let mut polled = libc::pollfd {
            fd,
            events: libc::POLLIN,
            revents: 0,
        };
        // SAFETY: Each call gets a valid structure of its type, and a notification may consist of zeros.
        let notification = unsafe {
            let mut notification: libc::seccomp_notif = std::mem::zeroed();
            libc::poll(&raw mut polled, 1, -1);
            if polled.revents & libc::POLLHUP != 0 {
                return;
            }
            if polled.revents == 0
                || libc::ioctl(fd, libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut notification) != 0
            {
                continue;
            }
            notification
        };
        let (error, flags) = match decode(&notification).map_or(Response::Proceed, |call| respond(&call)) {
            Response::Proceed => (0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32),
            Response::Fail => (-libc::EIO, 0),
            Response::Hang => continue,
        };
        let mut response = libc::seccomp_notif_resp {
            id: notification.id,
            val: 0,
            error,
            flags,
        };
        // SAFETY: As above. The call fails harmlessly if the process has been killed meanwhile.
        unsafe { libc::ioctl(fd, libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut response) };
    }
}

/// Returns `None` if the process has ended.
fn decode(notification: &libc::seccomp_notif) -> Option<Call> {
    let (thread, arguments) = (notification.pid, notification.data.args);
    let (_, operation, target) = *CALLS
        .iter()
        .find(|call| call.0 == libc::c_long::from(notification.data.nr))?;
    let descriptor = PathBuf::from(format!("/proc/{thread}/fd/{}", arguments[0]));
    let path = match target {
        Target::Path(at) => {
            let mut bytes = vec![0; 4096];
            let memory = std::fs::File::open(format!("/proc/{thread}/mem")).ok()?;
            memory.read_at(&mut bytes, arguments[at]).ok()?;
            bytes.truncate(bytes.iter().position(|byte| *byte == 0)?);
            std::ffi::OsString::from_vec(bytes).into()
        }
        _ => descriptor.read_link().ok()?,
    };
    Some(Call {
        operation,
        path,
        descriptor,
        range: matches!(target, Target::DescriptorRange).then(|| arguments[3]..arguments[3] + arguments[2]),
    })
}
