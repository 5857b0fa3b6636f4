//! Simulated terminal input.

use std::process::Command;

use crate::{Home, OWN, binary, python};

impl Home {
    /// Returns a `cmtp` command with this home on its own terminal. Types the next of `answers` at
    /// each prompt, and copies the terminal's output to standard output.
    ///
    /// # Panics
    /// If it was not built.
    pub fn typing(&self, answers: &[&str]) -> Command {
        let mut command = python();
        command.args(["-c", ANSWERING, &answers.join("|")]).arg(binary("cmtp"));
        command.env("CMTP_HOME", self.file(""));
        for own in OWN {
            command.env_remove(own);
        }
        command
    }
}

/// A script that runs a command on its own terminal, types a line at each prompt, and prints the
/// output.
const ANSWERING: &str = r#"
import os, pty, sys, termios
answers, arguments = sys.argv[1].split("|"), sys.argv[2:]
child, terminal = pty.fork()
if child == 0:
    os.execv(arguments[0], arguments)
shown = b""
while True:
    try:
        read = os.read(terminal, 4096)
    except OSError:
        read = b""
    if not read:
        break
    shown += read
    prompt = shown.rstrip(b"\r\n")
    if answers and prompt.endswith((b":", b": ")):
        # A person takes longer to type than a program to turn the echo off.
        while prompt.endswith(b": ") and termios.tcgetattr(terminal)[3] & termios.ECHO:
            os.sched_yield()
        os.write(terminal, answers.pop(0).encode() + b"\n")
sys.stdout.buffer.write(shown)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"#;
