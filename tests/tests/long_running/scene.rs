//! A node, a NATS server and the long-running commands, on one fake clock. Each command handles numbered items.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cmtp_tests::clock::Clock;
use cmtp_tests::jetstream::Shop;
use cmtp_tests::{Home, Node, OutputExt, Running, binary, copy, signal, stdout_of, until};
use futures::TryStreamExt;
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Program {
    Sub,
    Member,
    Watch,
    MineFile,
    MineChannel,
    Export,
    Import,
    Door,
}

#[derive(PartialEq, Eq)]
pub enum Credential {
    Session,
    /// From `cmtpd grant`, for 15 minutes.
    Token,
}

/// The state of a command after it was offered an item.
#[derive(Debug)]
pub struct Seen {
    pub has_exited: bool,
    pub items: Vec<u64>,
    pub log: String,
    /// The door's error response.
    pub rejection: Option<String>,
}

pub struct Scene {
    running: BTreeMap<Program, Process>,
    pub node: Node,
    pub clock: Clock,
    shop: Shop,
    /// The user of the commands.
    user: Home,
    /// The user who offers items and reads results.
    tester: Home,
    door_items: Vec<u64>,
    door_rejection: Option<String>,
}

/// A command, and the `cat` that reads its standard output.
struct Process {
    child: Running,
    reader: Running,
}

impl Scene {
    pub async fn start(
        programs: impl IntoIterator<Item = Program>,
        credential: Credential,
    ) -> Self {
        let (user, tester, clock) = (Home::new(), Home::new(), Clock::new());
        let data = tester.file("data");
        fs::create_dir_all(data.join("policies")).unwrap();
        fs::write(data.join("policies/all.cedar"), "permit (principal, action, resource);")
            .unwrap();
        let node = clock.start(&data, "").unwrap();
        let shop = Shop::new(&node).await;
        let (running, door_items) = (BTreeMap::new(), Vec::new());
        let mut scene =
            Self { running, node, clock, shop, user, tester, door_items, door_rejection: None };
        fs::write(scene.user.file("queue"), "").unwrap();
        let token =
            (credential == Credential::Token).then(|| scene.node.grant(&scene.user.did, ALL));
        for home in [&scene.user, &scene.tester] {
            stdout_of(scene.cmtp(home).args(["login", &scene.node.url(""), "--yes"]));
        }
        for program in programs {
            scene.spawn(program, token.as_deref());
        }
        until("the door listens", async || scene.read(Program::Door, "out").contains("listens"))
            .await;
        scene
    }

    pub fn spawn(&mut self, program: Program, token: Option<&str>) {
        let mut command = self.command(program);
        command.envs(token.map(|token| ("CMTP_TOKEN", token)));
        command.stdout(Stdio::piped()).stderr(File::create(self.file(program, "log")).unwrap());
        let mut child = command.spawn().unwrap();
        let mut cat = Command::new("cat");
        cat.stdin(child.stdout.take().unwrap());
        let reader = cat.stdout(File::create(self.file(program, "out")).unwrap()).spawn();
        self.running
            .insert(program, Process { child: child.into(), reader: reader.unwrap().into() });
    }

    fn command(&self, program: Program) -> Command {
        let url = |path| self.node.url(path);
        let queue = self.user.file("queue");
        let (socket, bus) = (self.user.file("door/socket"), self.shop.server.url.as_str());
        let (mut cmtp, mut cmtpd) = (self.cmtp(&self.user), self.cmtpd("mine"));
        cmtpd.args(["--write", "0xS:**"]);
        match program {
            Program::Sub => cmtp.args(["sub", &url("orders"), "--from", "1"]),
            Program::Member => cmtp.args(["sub", &url("orders"), "--group", "billing"]),
            Program::Watch => cmtp.args(["watch", &url("0x001")]),
            Program::MineFile => cmtpd.arg(queue).args(["--follow", "--outcomes", "of-file"]),
            Program::MineChannel => cmtpd.args(["0xE:requests", "--outcomes", "of-channel"]),
            Program::Export => cmtp.args([
                "jetstream",
                "export",
                &url("orders"),
                "--bus",
                bus,
                "--subject",
                "shop.out",
            ]),
            Program::Import => cmtp.args([
                "jetstream",
                "import",
                &url("imported"),
                "--bus",
                bus,
                "--subject",
                "shop.in",
            ]),
            Program::Door => {
                cmtp.args(["door", &url(""), "--write", "0xS:**", "--socket"]).arg(socket)
            }
        };
        if matches!(program, Program::MineFile | Program::MineChannel) { cmtpd } else { cmtp }
    }

    pub async fn feed_and_wait(&mut self, number: u64) {
        self.feed(number).await;
        for program in Vec::from_iter(self.running.keys().copied()) {
            let seen = self.settle(program, number).await;
            assert!(seen.items.contains(&number), "{program:?}: {seen:?}");
        }
        // A request that is in flight when a test moves the clock would expire.
        let context = self.shop.context().await;
        until("every item is acknowledged", async || {
            let stream = context.get_stream("SHOP").await.unwrap();
            let consumers: Vec<_> = stream.consumers().try_collect().await.unwrap();
            consumers.iter().all(|consumer| consumer.num_ack_pending == 0)
                && self.groups("orders")["groups"][0]["left"] == 0
                && ["of-file", "of-channel"].iter().all(|it| self.groups(it)["last"] == number + 1)
        })
        .await;
    }

    /// Offers an item to every command.
    pub async fn feed(&mut self, number: u64) {
        let item = format!("item-{number}");
        let request = |address| format!("{number};0xSW:{address}:{item};x");
        self.ask("pub", "orders", &[&item]);
        self.ask("put", "0x001:key", &[&item]);
        self.ask("pub", "requests", &[&request("0x003")]);
        let mut queue = OpenOptions::new().append(true).open(self.user.file("queue")).unwrap();
        queue.write_all(format!("{}\n", request("0x002")).as_bytes()).unwrap();
        let context = self.shop.context().await;
        context.publish("shop.in", item.clone().into()).await.unwrap().await.unwrap();
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail-with-body", "--unix-socket"])
            .arg(self.user.file("door/socket"));
        let output =
            curl.args([&format!("http://d/0xSW:0x004:{item}"), "-d", "x"]).output().unwrap();
        match output.status.success() {
            true => self.door_items.push(number),
            false => self.door_rejection = Some(output.out()),
        }
    }

    /// Waits until a command has handled item `number` or has exited.
    pub async fn settle(&mut self, program: Program, number: u64) -> Seen {
        let (mut has_exited, mut items) = (false, Vec::new());
        until(&format!("{program:?} handles item {number} or exits"), async || {
            has_exited =
                self.running.get_mut(&program).unwrap().child.try_wait().unwrap().is_some();
            items = self.items(program).await;
            has_exited || items.contains(&number) || program == Program::Door
        })
        .await;
        let rejection = self.door_rejection.clone().filter(|_| program == Program::Door);
        Seen { has_exited, items, log: self.read(program, "log"), rejection }
    }

    /// The items that a command has handled, each as often as it was handled.
    async fn items(&self, program: Program) -> Vec<u64> {
        let text = match program {
            Program::Sub | Program::Member | Program::Watch => self.read(program, "out"),
            Program::MineFile => self.written("0x002"),
            Program::MineChannel => self.written("0x003"),
            Program::Export => self.exported().await,
            Program::Import => match self.groups("imported")["last"].as_u64().unwrap_or(0) {
                0 => String::new(),
                last => self.ask("sub", "imported", &["--from", "1", "--count", &last.to_string()]),
            },
            Program::Door => return self.door_items.clone(),
        };
        text.split("item-").skip(1).filter_map(|rest| rest.get(..1)?.parse().ok()).collect()
    }

    /// The keys of an address, each once per version.
    fn written(&self, address: &str) -> String {
        let rows: Vec<Value> =
            serde_json::from_str(&self.ask("list", address, &["--json"])).unwrap();
        // Versions jump at a restore, so only the history shows their number.
        let versions = |row: &Value| {
            if row["version"] == 1 {
                return 1;
            }
            let history = self.ask("history", row["target"].as_str().unwrap(), &["--json"]);
            serde_json::from_str::<Vec<Value>>(&history).unwrap().len()
        };
        rows.iter().map(|row| row["target"].to_string().repeat(versions(row))).collect()
    }

    async fn exported(&self) -> String {
        let mut stream = self.shop.context().await.get_stream("SHOP").await.unwrap();
        let mut text = String::new();
        for sequence in 1..=stream.info().await.unwrap().state.last_sequence {
            let message = stream.get_raw_message(sequence).await.unwrap();
            if message.subject.as_str() == "shop.out" {
                text += &String::from_utf8_lossy(&message.payload);
            }
        }
        text
    }

    pub fn left_for_group(&self) -> u64 {
        self.groups("orders")["groups"][0]["left"].as_u64().unwrap()
    }

    fn groups(&self, channel: &str) -> Value {
        let groups = self.ask("call", &format!("0xE:{channel}"), &["-H", "verb: groups"]);
        serde_json::from_str(&groups).unwrap()
    }

    pub fn back_up(&self) -> PathBuf {
        let backup = self.tester.file("backup");
        stdout_of(self.cmtpd("backup").arg(&backup));
        fs::copy(self.node.data().join("cmtpd.toml"), backup.join("cmtpd.toml")).unwrap();
        backup
    }

    /// Restores the node, and waits until the commands that hold a connection have reached it.
    pub async fn restore(&mut self, backup: &Path) {
        self.node.kill();
        fs::rename(self.node.data(), self.tester.file("data.broken")).unwrap();
        copy(backup, self.node.data());
        self.node.restart();
        for program in
            [Program::Sub, Program::Watch, Program::MineChannel, Program::Export, Program::Import]
        {
            self.wait_for_exit(program).await;
        }
        until("the member joins again", async || {
            self.groups("orders")["groups"][0]["members"] == 1
        })
        .await;
    }

    pub async fn terminate_all(&mut self) {
        for program in Vec::from_iter(self.running.keys().copied()) {
            signal(self.running[&program].child.id(), "TERM");
            self.wait_for_exit(program).await;
        }
    }

    async fn wait_for_exit(&mut self, program: Program) {
        let child = &mut self.running.get_mut(&program).unwrap().child;
        until(&format!("{program:?} exits"), async || child.try_wait().unwrap().is_some()).await;
    }

    /// Returns the number of connections at the node, excluding the one for this query.
    pub fn open_connections(&self) -> u64 {
        let status: Value =
            serde_json::from_str(&stdout_of(self.cmtpd("status").arg("--json"))).unwrap();
        status["connections"].as_u64().unwrap()
    }

    pub fn close_pipes(&mut self) {
        for Process { reader, .. } in self.running.values_mut() {
            reader.kill().unwrap();
            reader.wait().unwrap();
        }
    }

    fn ask(&self, command: &str, path: &str, arguments: &[&str]) -> String {
        stdout_of(self.cmtp(&self.tester).args([command, &self.node.url(path)]).args(arguments))
    }

    fn cmtp(&self, home: &Home) -> Command {
        self.on_clock(home.command())
    }

    fn cmtpd(&self, subcommand: &str) -> Command {
        let mut command = self.on_clock(Command::new(binary("cmtpd")));
        command.args([subcommand, "--data"]).arg(self.node.data());
        command
    }

    fn on_clock(&self, mut command: Command) -> Command {
        command.envs(self.clock.variables().iter().map(|it| it.split_once('=').unwrap()));
        command
    }

    fn file(&self, program: Program, extension: &str) -> PathBuf {
        self.user.file(&format!("{program:?}.{extension}"))
    }

    fn read(&self, program: Program, extension: &str) -> String {
        fs::read_to_string(self.file(program, extension)).unwrap()
    }
}

const ALL: &[&str] =
    &["--read", "0xS:**", "--read", "0xE:**", "--write", "0xS:**", "--write", "0xE:**"];
