//! How Linux schedules the threads that run contracts.

use std::io;
use std::ptr;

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

/// Nanoseconds: more than the 3 ms that other threads have at most, and little for one contract to wait behind another.
const SLICE: u64 = 10_000_000;
