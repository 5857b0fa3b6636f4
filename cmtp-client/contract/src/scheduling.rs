//! How Linux schedules the threads that run contracts, and the processes that compile them.

use std::time::Duration;
use std::{fs, io, ptr};

/// Has whoever wakes on this thread's core run at once; `nice` is the thread's own. Processes that it starts inherit it.
///
/// A low priority alone makes a thread's turns rare, and others still wait for the end of one, which is the next tick. Since
/// Linux 6.12 a thread with a shorter time slice does not wait.
///
/// # Errors
/// The system does not allow it.
pub fn be_preemptible(nice: i32) -> io::Result<()> {
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_BATCH.cast_unsigned(),
        sched_flags: 0,
        sched_nice: nice,
        sched_priority: 0,
        sched_runtime: SLICE,
        sched_deadline: 0,
        sched_period: 0,
    };
    // SAFETY: the kernel reads `size` bytes of a struct that outlives the call, and keeps no pointer. It writes only where it
    // does not know that size, which is that of the struct's first version.
    #[expect(unsafe_code, reason = "neither the standard library nor rustix has this call")]
    let result =
        unsafe { libc::syscall(libc::SYS_sched_setattr, 0, ptr::from_ref(&attributes), 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Leaves the first thread of a process only the time that no other wants. Only root can undo it.
///
/// # Errors
/// The system does not allow it.
pub fn make_idle(process: u32) -> io::Result<()> {
    // The kernel's `sched_param` is this number alone.
    let priority: libc::c_int = 0;
    // SAFETY: the kernel reads a number that outlives the call, and keeps no pointer.
    #[expect(unsafe_code, reason = "neither the standard library nor rustix has this call")]
    let result = unsafe {
        libc::syscall(libc::SYS_sched_setscheduler, process, libc::SCHED_IDLE, &raw const priority)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// How long a process has run, where the system tells.
pub fn processor_time(process: u32) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // proc_pid_stat(5): the name may have spaces; `utime` and `stime` are fields 14 and 15, in hundredths of a second.
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2);
    let ticks: u64 = times.map(|it| it.parse::<u64>().ok()).sum::<Option<_>>()?;
    Some(Duration::from_millis(10 * ticks))
}

/// Nanoseconds: more than the 3 ms that other threads have at most, and little for one contract to wait behind another.
const SLICE: u64 = 10_000_000;
