//! The usual start of a test: a node, and a user of the command line.

use std::process::{Command, Output};

use crate::{Home, Node, OutputExt};

/// A running node, and a user with a token for it.
#[derive(Debug)]
pub struct Fixture {
    /// The node.
    pub node: Node,
    /// The user's home directory.
    pub home: Home,
    /// The token that the user's commands send.
    pub token: String,
}

impl Fixture {
    /// Starts a node with this TOML configuration. The user may read and write all of State, names
    /// and channels.
    pub fn start(config: &str) -> Self {
        Self::with_grant(config, &full_access())
    }

    /// Like [`Fixture::start`], with these arguments for `cmtpd grant`.
    pub fn with_grant(config: &str, grant: &[&str]) -> Self {
        Self::of(Node::start(config), grant)
    }

    /// Like [`Fixture::start`], with [`Node::start_with_tunnel`].
    pub fn with_tunnel(config: &str) -> Self {
        Self::of(Node::start_with_tunnel(config), &full_access())
    }

    fn of(node: Node, grant: &[&str]) -> Self {
        let home = Home::new();
        let token = node.grant(&home.did, grant);
        Self { node, home, token }
    }

    /// Continues as another user with full access, and returns the previous one.
    pub fn switch_user(&mut self, home: Home) -> Home {
        self.token = self.node.grant(&home.did, &full_access());
        std::mem::replace(&mut self.home, home)
    }

    /// Returns `cmtp COMMAND URL --token TOKEN ARGUMENTS`. `command` may have several words.
    pub fn command(&self, command: &str, target: &str, arguments: &[&str]) -> Command {
        self.command_with(&self.token, command, target, arguments)
    }

    /// Runs [`Fixture::command`].
    ///
    /// # Panics
    /// If `cmtp` does not start.
    pub fn run(&self, command: &str, target: &str, arguments: &[&str]) -> Output {
        self.command(command, target, arguments).output().expect("cmtp starts")
    }

    /// Like [`Fixture::run`], with a new token from these arguments for `cmtpd grant`.
    ///
    /// # Panics
    /// If `cmtp` does not start.
    pub fn run_with_grant(
        &self,
        grant: &[&str],
        command: &str,
        target: &str,
        arguments: &[&str],
    ) -> Output {
        let token = self.node.grant(&self.home.did, grant);
        self.command_with(&token, command, target, arguments).output().expect("cmtp starts")
    }

    /// Runs `cmtp call`.
    pub fn call(&self, target: &str, arguments: &[&str]) -> Output {
        self.run("call", target, arguments)
    }

    /// Runs a command that must succeed, and returns its standard output without trailing space.
    #[track_caller]
    pub fn succeeds(&self, command: &str, target: &str, arguments: &[&str]) -> String {
        self.run(command, target, arguments).succeeded().out().trim_end().to_owned()
    }

    /// Runs a command that must exit with 1, and returns its standard error.
    #[track_caller]
    pub fn fails(&self, command: &str, target: &str, arguments: &[&str]) -> String {
        self.run(command, target, arguments).exited(1).err()
    }

    fn command_with(
        &self,
        token: &str,
        command: &str,
        target: &str,
        arguments: &[&str],
    ) -> Command {
        let mut cmtp = self.home.command();
        cmtp.args(command.split(' ')).args([&self.node.url(target), "--token", token]);
        cmtp.args(arguments);
        cmtp
    }
}

fn full_access() -> Vec<&'static str> {
    ["0xS:**", "0xR:**", "0xE:**"].map(|it| ["--read", it, "--write", it]).concat()
}
