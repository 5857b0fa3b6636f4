//! A `cmtp login` that waits for its user, and the manual's configuration blocks.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use crate::witness::until;
use crate::{Home, Node, Running, root};

/// A running `cmtp login --yes --json`.
#[derive(Debug)]
pub struct Login {
    process: Running,
    stdout: PathBuf,
    stderr: PathBuf,
}

/// The result of a login.
#[derive(Debug)]
pub struct Finished {
    /// The exit code.
    pub code: Option<i32>,
    /// The session, or `null`.
    pub session: serde_json::Value,
    /// The standard error.
    pub stderr: String,
}

impl Login {
    /// Starts a login with more arguments.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(home: &Home, node: &Node, arguments: &[&str]) -> Self {
        let [stdout, stderr] = ["login.out", "login.log"].map(|name| home.file(name));
        let create = |path| File::create(path).expect("the home is writable");
        let mut command: Command = home.command();
        command.args([
            "login",
            &format!("cmtp://{}@{}", node.did, node.address),
            "--yes",
            "--json",
        ]);
        let process =
            Running::start(command.args(arguments).stdout(create(&stdout)).stderr(create(&stderr)));
        Self { process, stdout, stderr }
    }

    /// Waits for a whole line with `text` on standard error, and returns everything printed so far.
    ///
    /// # Panics
    /// If the login ends first.
    pub fn printed(&mut self, text: &str) -> String {
        until(text, || {
            let has_exited = self.process.has_exited();
            let printed = fs::read_to_string(&self.stderr).unwrap_or_default();
            let is_found = printed.split_once(text).is_some_and(|(_, rest)| rest.contains('\n'));
            assert!(is_found || !has_exited, "{printed}");
            is_found.then_some(printed)
        })
    }

    /// Presses Ctrl-C, and returns the exit code.
    pub fn interrupt(mut self) -> Option<i32> {
        self.process.interrupt().code()
    }

    /// Waits for the login to end.
    ///
    /// # Panics
    /// If its output is unreadable.
    pub fn finish(mut self) -> Finished {
        let code = self.process.0.wait().expect("it was started").code();
        let [stdout, stderr] =
            [&self.stdout, &self.stderr].map(|it| fs::read_to_string(it).expect("its output"));
        Finished { code, session: serde_json::from_str(&stdout).unwrap_or_default(), stderr }
    }
}

/// Returns the first code block in `language` of a page below `docs`.
///
/// # Panics
/// If there is none.
pub fn guide_block(page: &str, language: &str) -> String {
    let text = fs::read_to_string(root().join("docs").join(page)).expect("the page exists");
    let (_, rest) = text.split_once(&format!("```{language}\n")).expect("it has such a block");
    rest.split("```").next().unwrap_or_default().to_owned()
}
