//! The process that compiles a module. Where that takes long, it gets the time that nobody else wants.
//!
//! A low priority is not enough. Linux does not take a core with such a process for free, so threads that wake one another
//! crowd on the other cores and leave it a whole one. But under `SCHED_IDLE` it would never end on a machine that is always
//! busy, and only root can take it back: there it is started again.

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::scheduling;

/// What a command writes for this module; `None` where it fails or the system ends it.
pub(crate) fn run(
    mut command: impl FnMut() -> Command,
    module: &[u8],
) -> io::Result<Option<Vec<u8>>> {
    let (begun, mut is_idle) = (Instant::now(), false);
    let mut compiler = Compiler::start(command(), module)?;
    while !compiler.read(Some(INTERVAL))? {
        let id = compiler.process.id();
        let Some(used) = scheduling::processor_time(id) else { continue };
        if !is_idle {
            is_idle = used >= BRIEF && scheduling::make_idle(id).is_ok();
        } else if used < begun.elapsed() / SHARE {
            // Even to end it needs time, for which nobody has to wait.
            let _or_ended_here = thread::Builder::new().spawn(|| drop(compiler));
            return Compiler::start(command(), module)?.finish();
        }
    }
    compiler.finish()
}

/// Dropping it ends the process.
struct Compiler {
    process: Child,
    /// A socket, because a pipe has no timeout.
    output: UnixStream,
    written: Vec<u8>,
}

impl Compiler {
    fn start(mut command: Command, module: &[u8]) -> io::Result<Self> {
        let (output, its_end) = UnixStream::pair()?;
        command.stdin(Stdio::piped()).stdout(OwnedFd::from(its_end)).stderr(Stdio::null());
        let mut process = command.spawn()?;
        // It reads all before it writes. Where it ends early, its status says so.
        let _ended = process.stdin.take().map(|mut input| input.write_all(module));
        Ok(Self { process, output, written: Vec::new() })
    }

    /// Whether its output ended before it was silent for so long.
    fn read(&mut self, timeout: Option<Duration>) -> io::Result<bool> {
        self.output.set_read_timeout(timeout)?;
        match self.output.read_to_end(&mut self.written) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            read => read.map(|_bytes| true),
        }
    }

    fn finish(mut self) -> io::Result<Option<Vec<u8>>> {
        self.read(None)?;
        Ok(self.process.wait()?.success().then(|| std::mem::take(&mut self.written)))
    }
}

impl Drop for Compiler {
    fn drop(&mut self) {
        let _has_ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Between two looks at the time that it has used.
const INTERVAL: Duration = Duration::from_millis(50);
/// Processor time that it has at the priority of its parent: enough for a small contract.
const BRIEF: Duration = Duration::from_millis(100);
/// At `nice` 10 it would have had a tenth of a busy core. With less it starts again, which at worst doubles the time.
const SHARE: u32 = 10;

#[cfg(all(test, target_os = "linux"))]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    /// Runs the next of these scripts at each start.
    fn run_scripts(scripts: &[&str], module: &[u8]) -> Option<Vec<u8>> {
        let mut scripts = scripts.iter();
        let command = || {
            let mut command = Command::new("sh");
            command.args(["-c", scripts.next().unwrap()]);
            command
        };
        run(command, module).unwrap()
    }

    #[test]
    fn output_counts_whole_and_only_after_success() {
        let slow = "wc -c; sleep 0.2; head -c 1000000 /dev/zero";
        let written = run_scripts(&[slow], &[7; 100_000]).unwrap();
        assert_eq!(written, [&b"100000\n"[..], &[0; 1_000_000]].concat());
        assert_eq!(run_scripts(&["echo half; exit 1"], &[7; 100_000]), None);
        assert_eq!(run_scripts(&["echo half; kill -9 $$"], b""), None);
    }

    #[test]
    fn one_that_gets_no_idle_time_starts_again() {
        // Field 41 is the policy, and 5 is `SCHED_IDLE`. Who sleeps uses as little time as who starves.
        let starved = r#"echo first
            until read -r stat </proc/$$/stat; set -- $stat; [ "${41}" = 5 ]; do :; done
            exec sleep 60"#;
        assert_eq!(run_scripts(&[starved, "cat"], b"module").unwrap(), b"module");
    }
}
