//! Services that make the inner calls of a plan, and record what they have run.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_nats::{Client, HeaderMap, Message};
use cmtp_tests::round_trip;
use futures::StreamExt;
use futures::future::join_all;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

/// A call, and what its service does with it.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) api: &'static str,
    /// The first segment of the path. The second is the call's name.
    pub(super) kind: &'static str,
    pub(super) order: Order,
    pub(super) reply: Reply,
    pub(super) children: Vec<Plan>,
}

/// The order of a service's inner calls and its reply.
#[derive(Clone, Copy, Debug)]
pub(super) enum Order {
    InTurn,
    AtOnce,
    /// It replies as soon as one inner call runs.
    ReplyDuring,
    ReplyFirst,
    /// It begins after its deadline.
    Late,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Reply {
    Done,
    /// Like `Done`, but a parent has the time to reply first.
    Slow,
    /// An error after the write took effect.
    Failure,
    /// An error that the route's `refusals` covers.
    Refusal(&'static str),
    /// A copy of the server's notice that nobody subscribes.
    NoResponders,
    Silence,
}

/// A request that has reached its service.
#[derive(Clone, Debug)]
pub(super) struct Run {
    /// The name of the tree, and the position at each level: `t7-0-2`.
    pub(super) name: String,
    pub(super) kind: &'static str,
    /// Whether the service itself changed anything.
    pub(super) has_effect: bool,
    pub(super) id: String,
    /// The message IDs of the calls above it, outermost first.
    pub(super) ancestors: Vec<String>,
}

/// The plans and the record, which outlive each service.
pub(super) struct Script {
    url: String,
    plans: Mutex<HashMap<String, Plan>>,
    runs: watch::Sender<Vec<Run>>,
}

impl Script {
    pub(super) fn new(url: &str) -> Arc<Self> {
        let runs = watch::Sender::new(Vec::new());
        Arc::new(Self { url: url.to_owned(), plans: Mutex::default(), runs })
    }

    /// Stores the plan of a tree, and returns its name.
    pub(super) fn add(&self, plan: &Plan) -> String {
        let mut plans = self.plans.lock().unwrap();
        let name = format!("t{}", plans.len());
        plans.insert(name.clone(), plan.clone());
        name
    }

    pub(super) fn plan(&self, name: &str) -> Plan {
        let plans = self.plans.lock().unwrap();
        let mut parts = name.split('-');
        let mut plan = &plans[parts.next().unwrap()];
        for position in parts {
            plan = &plan.children[position.parse::<usize>().unwrap()];
        }
        plan.clone()
    }

    /// Returns the runs of a call and of the calls below it.
    pub(super) fn runs_from(&self, name: &str) -> Vec<Run> {
        let below = format!("{name}-");
        let runs = self.runs.borrow();
        runs.iter().filter(|it| it.name == name || it.name.starts_with(&below)).cloned().collect()
    }

    pub(super) fn runs(&self) -> Vec<Run> {
        self.runs.borrow().clone()
    }

    /// Waits for a run whose name starts with `prefix`.
    pub(super) async fn await_run(&self, prefix: &str) {
        let mut runs = self.runs.subscribe();
        runs.wait_for(|runs| runs.iter().any(|it| it.name.starts_with(prefix))).await.unwrap();
    }

    async fn handle(self: Arc<Self>, client: Client, request: Message) {
        let header = |name: &str| Some(request.headers.as_ref()?.get(name)?.as_str().to_owned());
        let name = request.subject.rsplit('.').next().unwrap();
        let plan = self.plan(name);
        let id = header("cmtp-message-id").unwrap();
        let above = String::from_utf8_lossy(&request.payload);
        let run = Run {
            name: name.to_owned(),
            kind: plan.kind,
            has_effect: plan.kind == "write"
                && !matches!(plan.reply, Reply::Refusal(_) | Reply::NoResponders),
            id: id.clone(),
            ancestors: above.split_whitespace().map(str::to_owned).collect(),
        };
        self.runs.send_modify(|runs| runs.push(run));

        let via = header("cmtp-via");
        let mut calls = Vec::new();
        for (position, Plan { api, kind, .. }) in plan.children.iter().enumerate() {
            let subject = format!("{}{api}.{kind}.{name}-{position}", via.as_ref().unwrap());
            calls.push(client.request(subject, format!("{above} {id}").into()));
        }
        // The service ignores the results, so that only the node can tell what has happened.
        let reply = self.reply(&client, &request, plan.reply);
        match plan.order {
            Order::InTurn => {
                for call in calls {
                    let _result = call.await;
                }
                reply.await;
            }
            Order::AtOnce => {
                join_all(calls).await;
                reply.await;
            }
            Order::ReplyDuring => {
                let below = format!("{name}-");
                tokio::select! {
                    _ = join_all(calls) => {}
                    () = self.await_run(&below) => {}
                }
                reply.await;
            }
            Order::ReplyFirst => {
                reply.await;
                join_all(calls).await;
            }
            Order::Late => {
                let micros = header("cmtp-deadline").unwrap().parse().unwrap();
                let deadline = UNIX_EPOCH + Duration::from_micros(micros);
                sleep(deadline.duration_since(SystemTime::now()).unwrap_or_default()).await;
                join_all(calls).await;
                reply.await;
            }
        }
    }

    async fn reply(&self, client: &Client, request: &Message, reply: Reply) {
        let to = request.reply.clone().unwrap();
        let code = match reply {
            Reply::Done => None,
            Reply::Slow => {
                sleep(Duration::from_millis(150)).await;
                None
            }
            Reply::Failure => Some("500"),
            Reply::Refusal(code) => Some(code),
            Reply::NoResponders => {
                let _lost = self.publish_no_responders(&to).await;
                return;
            }
            Reply::Silence => return,
        };
        let mut headers = HeaderMap::new();
        if let Some(code) = code {
            headers.insert("Nats-Service-Error-Code", code);
            headers.insert("Nats-Service-Error", "no");
        }
        let _lost = client.publish_with_headers(to, headers, "done".into()).await;
    }

    /// Uses a bare socket, because the client library cannot write a status line.
    async fn publish_no_responders(&self, to: &str) -> io::Result<()> {
        let mut stream = TcpStream::connect(self.url.strip_prefix("nats://").unwrap()).await?;
        let hello = r#"CONNECT {"verbose":false,"headers":true}"#;
        let commands = format!("{hello}\r\nHPUB {to} 16 16\r\nNATS/1.0 503\r\n\r\n\r\nPING\r\n");
        stream.write_all(commands.as_bytes()).await?;
        let mut lines = BufReader::new(stream).lines();
        while lines.next_line().await?.is_some_and(|it| it != "PONG") {}
        Ok(())
    }
}

/// The service of one API. Dropping it ends its connection and its work, as a crash would.
pub(super) struct Planned(JoinHandle<()>);

impl Planned {
    /// Subscribes to each kind of path, except `unserved`.
    pub(super) async fn start(script: &Arc<Script>, api: &str) -> Self {
        let client = async_nats::connect(&script.url).await.unwrap();
        let mut subscriptions = Vec::new();
        for kind in ["read", "write", "unlisted"] {
            let subject = format!("{api}.{kind}.*");
            subscriptions.push(client.queue_subscribe(subject, "q".into()).await.unwrap());
        }
        round_trip(&client).await;
        let script = Arc::clone(script);
        Self(tokio::spawn(async move {
            let mut requests = futures::stream::select_all(subscriptions);
            let mut handlers = JoinSet::new();
            while let Some(request) = requests.next().await {
                handlers.spawn(Arc::clone(&script).handle(client.clone(), request));
            }
        }))
    }
}

impl Drop for Planned {
    fn drop(&mut self) {
        self.0.abort();
    }
}
