//! Swaps the provider of each part of a node, and swaps it back, while one connection sends reads
//! and writes. This tests the claims of `docs/reference/providers.md`.

mod backends;
mod load;

use std::fs;
use std::sync::Arc;

use cmtp_client::session::{Login, LoginError};
use cmtp_client::{Answer, Client, ClientConfig, Connection, Identity, Trust};
use cmtp_codec::Digest;
use cmtp_spec::{FieldIndex, Status};
use cmtp_tests::issuer::{KeyServer, issuer, keys_of, token_of};
use cmtp_tests::load::{Caller, Receipt, check};
use cmtp_tests::modules::module;
use cmtp_tests::{CONTRACT_PRIORITY, Home, NatsServer, Node, stdout_of, until};
use serde_json::json;

use self::backends::{Backends, HELD};
use self::load::{Load, Provider, Subscription, request};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_provider_is_swapped_and_restored_under_load() {
    let mut scene = Scene::start().await;
    let subscription = Subscription::open(&scene.connection, "0xE:alarms").await;

    swap_identity(&mut scene).await;
    swap_nats_server(&mut scene).await;
    swap_state(&mut scene).await;
    swap_name(&mut scene).await;
    swap_events(&mut scene).await;
    swap_contract(&mut scene).await;

    let Scene { mut node, connection, backends, load, .. } = scene;
    let exchanges = load.stop().await;
    exchanges.iter().for_each(|exchange| backends.check_executions(exchange));
    let built_in = |target| {
        exchanges.iter().filter(move |it| it.target == target && it.is_from(Provider::BuiltIn))
    };

    // State has the writes that it confirmed and no others. Version 1 is the initial value.
    let mut version = 1;
    for write in built_in(STATE[1]) {
        version += 1;
        assert_eq!(write.response.number(FieldIndex::STATE_VERSION), Some(version));
    }
    let value = call(&connection, STATE[0], "").await;
    assert_eq!(value.number(FieldIndex::STATE_VERSION), Some(version));
    assert_eq!(value.body().unwrap(), built_in(STATE[1]).next_back().unwrap().body);

    // The subscription stayed open, on the built-in channel.
    let published: Vec<_> = built_in(EVENTS[0]).map(|write| write.body.clone()).collect();
    assert_eq!(subscription.close_after(published.len()).await, published);

    assert!(connection.is_open());
    connection.close();
    node.stop();
    let receipts: Vec<_> = exchanges.iter().map(|it| Receipt::of(&it.response)).collect();
    check(&node, &receipts, 0);
    let auditor = Home::empty();
    let audit = ["audit", "verify", "--execute", "--pin", &node.did];
    stdout_of(auditor.command().args(audit).arg(node.data()));
}

/// The load's session has no identity provider, so it outlives each of them.
async fn swap_identity(scene: &mut Scene) {
    let partner_keys = KeyServer::new(keys_of(PARTNER.seed));
    let corp = std::mem::replace(&mut scene.config.identity, PARTNER.table(&partner_keys));
    scene.reload();
    scene.await_login(&PARTNER, Ok(())).await;
    scene.await_login(&CORP, Err(Status::TOKEN_INVALID)).await;
    scene.load.progress().await;

    scene.config.identity = "[session]\nopen = false\n".to_owned();
    scene.reload();
    scene.await_login(&PARTNER, Err(Status::NOT_IMPLEMENTED)).await;
    let granted = Caller::new(&scene.node).connect().await;
    call(&granted, STATE[0], "").await;
    scene.load.progress().await;

    scene.config.identity = corp;
    scene.reload();
    scene.await_login(&CORP, Ok(())).await;
    scene.await_login(&PARTNER, Err(Status::TOKEN_INVALID)).await;
    scene.load.progress().await;
}

/// A write in flight finishes on the old server.
async fn swap_nats_server(scene: &mut Scene) {
    for server in [1, 0] {
        scene.config.bus.clone_from(&scene.servers[server].url);
        scene.load.allow_failures(&ORDERS);
        let response = scene.reload_during_write(&ORDERS, Provider::Nats(server)).await;
        scene.load.allow_failures(&[]);
        assert_eq!(Provider::of(&response), Some(Provider::Nats(1 - server)));
    }
}

async fn swap_state(scene: &mut Scene) {
    scene.config.overrides = routes("0xS", "0x001:**", &scene.backends.http_url);
    scene.reload();
    scene.load.takeover(&STATE, Provider::Http).await;

    scene.config.overrides = routes("0xS", "0x001:**", NATS);
    let response = scene.reload_during_write(&STATE, Provider::Nats(0)).await;
    assert_eq!(Provider::of(&response), Some(Provider::Http));

    scene.config.overrides.clear();
    let response = scene.reload_during_write(&STATE, Provider::BuiltIn).await;
    assert_eq!(Provider::of(&response), Some(Provider::Nats(0)));
}

/// The registered name resolves to a built-in service, and the configured one to the HTTP service.
async fn swap_name(scene: &mut Scene) {
    scene.config.overrides = "[names]\n\"shop.mcom\" = \"0xS:site\"\n".to_owned();
    scene.reload();
    scene.load.takeover(&NAME, Provider::Http).await;

    scene.config.overrides.clear();
    scene.reload();
    scene.load.takeover(&NAME, Provider::BuiltIn).await;
}

async fn swap_events(scene: &mut Scene) {
    scene.config.overrides = routes("0xE", "alarms", NATS);
    scene.reload();
    scene.load.takeover(&EVENTS, Provider::Nats(0)).await;

    scene.config.overrides.clear();
    let response = scene.reload_during_write(&EVENTS, Provider::BuiltIn).await;
    assert_eq!(Provider::of(&response), Some(Provider::Nats(0)));
}

async fn swap_contract(scene: &mut Scene) {
    let [old, new] = scene.code;
    for (code, version) in [(new, "1.1.0"), (old, "1.2.0")] {
        let settings = json!({ "code": code.to_string(), "version": version });
        call(&scene.operator, "0xAW:code:upgrade:counter", settings.to_string()).await;
        scene.load.takeover(&CONTRACT, Provider::Contract(code)).await;
    }

    scene.config.overrides = routes("0xA", "counter:*", &scene.backends.http_url);
    scene.reload();
    scene.load.takeover(&CONTRACT, Provider::Http).await;

    scene.config.overrides.clear();
    let response = scene.reload_during_write(&CONTRACT, Provider::Contract(old)).await;
    assert_eq!(Provider::of(&response), Some(Provider::Http));
}

/// A node under load, with all of its providers.
struct Scene {
    node: Node,
    config: NodeConfig,
    servers: [NatsServer; 2],
    backends: Backends,
    /// Digests of two deployed modules. The contract starts with the first.
    code: [Digest; 2],
    /// A connection with a granted token, which owns the contract.
    operator: Connection,
    /// The connection that carries the load. It uses a session and never reconnects.
    connection: Connection,
    load: Load,
}

impl Scene {
    async fn start() -> Self {
        let servers = [NatsServer::start(), NatsServer::start()];
        let backends = Backends::start(&servers).await;
        let config = NodeConfig {
            bus: servers[0].url.clone(),
            identity: CORP.table(&KeyServer::new(keys_of(CORP.seed))),
            routes: routes("0xS", "orders", NATS) + &routes("0xS", "site", &backends.http_url),
            overrides: String::new(),
        };
        // The compiler runs at a low priority, so it can miss its deadline on a busy machine.
        let wrapper = [&CONTRACT_PRIORITY[..], &["env", "CMTPD_INTERPRET=true"]].concat();
        let node = Node::start_wrapped(&config.to_toml(), &wrapper);
        let policy =
            "permit (principal, action, resource) when { context.granted == \"session\" };";
        fs::write(node.data().join("policies/sessions.cedar"), policy).unwrap();

        let scope = "--read 0xS:** --write 0xS:** --write 0xR:** --write 0xA:code:**";
        let operator = Caller::allowed(&node, &Vec::from_iter(scope.split(' '))).connect().await;
        call(&operator, STATE[1], "blue").await;
        call(&operator, "0xRW:register:shop.mcom:0xS:time", "").await;
        let modules = [module("", ""), module("", "(nop)")];
        for module in &modules {
            call(&operator, "0xAW:code:deploy", module.clone()).await;
        }
        let code = modules.map(|module| Digest::of(&module));
        let settings = json!({ "code": code[0].to_string(), "version": "1.0.0" });
        call(&operator, "0xAW:code:instantiate:counter", settings.to_string()).await;

        let connection = log_in(&node, None).await.unwrap();
        until("the policy is in effect", async || {
            connection.call(request(STATE[0], "")).await.unwrap().is_success()
        })
        .await;
        let mut load = Load::new(&connection);
        load.add(&ORDERS, Provider::Nats(0));
        load.add(&STATE, Provider::BuiltIn);
        load.add(&NAME, Provider::BuiltIn);
        load.add(&EVENTS, Provider::BuiltIn);
        load.add(&CONTRACT, Provider::Contract(code[0]));
        load.progress().await;
        Self { node, config, servers, backends, code, operator, connection, load }
    }

    /// Replaces the configuration file atomically and sends SIGHUP.
    fn reload(&self) {
        let file = self.node.data().join("cmtpd.toml");
        fs::write(file.with_extension("new"), self.config.to_toml()).unwrap();
        fs::rename(file.with_extension("new"), file).unwrap();
        self.node.signal("HUP");
    }

    /// Reloads while the old provider holds a write, and returns the response to that write.
    ///
    /// The old provider responds only after `next` has taken over.
    async fn reload_during_write(&self, targets: &[&str], next: Provider) -> Answer {
        let body = format!("{HELD} until {next:?} serves {targets:?}");
        let write = request(targets.last().unwrap(), body.clone());
        let write = self.connection.prepare(write).unwrap();
        let (response, ()) = tokio::join!(self.connection.send(&write), async {
            until("the write arrives", async || !self.backends.executions(&body).is_empty()).await;
            self.reload();
            self.load.takeover(targets, next).await;
            self.backends.release();
        });
        let response = response.unwrap();

        // A retry gets the recorded response, and does not reach the new provider.
        let retried = self.connection.send(&write).await.unwrap();
        assert!(retried.is_recorded());
        assert_eq!(Receipt::of(&retried).seal, Receipt::of(&response).seal);
        assert_eq!(self.backends.executions(&body).len(), 1);
        response
    }

    async fn await_login(&self, provider: &IdentityProvider, expected: Result<(), Status>) {
        until(&format!("a login at {} gives {expected:?}", provider.name), async || {
            log_in(&self.node, Some(provider)).await.map(drop) == expected
        })
        .await;
    }
}

/// The parts of the node's configuration file.
struct NodeConfig {
    bus: String,
    identity: String,
    /// Routes that are always present.
    routes: String,
    /// Tables that replace a built-in provider.
    overrides: String,
}

impl NodeConfig {
    fn to_toml(&self) -> String {
        let Self { bus, identity, routes, overrides } = self;
        format!("bus = {bus:?}\n{identity}{routes}{overrides}")
    }
}

/// An OpenID Connect provider.
struct IdentityProvider {
    name: &'static str,
    iss: &'static str,
    /// Seed of the signing key.
    seed: u8,
}

impl IdentityProvider {
    /// Returns its `[[issuer]]` table.
    fn table(&self, keys: &KeyServer) -> String {
        issuer(&keys.url).replace(CORP.name, self.name).replace(CORP.iss, self.iss)
    }
}

/// Opens a session for a new persona, with a token from `provider` if there is one.
async fn log_in(node: &Node, provider: Option<&IdentityProvider>) -> Result<Connection, Status> {
    let identity = Arc::new(Identity::ephemeral().unwrap());
    let token =
        provider.map(|it| token_of(it.seed, &identity.did().to_string(), "iss", json!(it.iss)));
    let client = Client::new(ClientConfig::new(identity)).unwrap();
    let (address, did) = (node.address.parse().unwrap(), node.did.parse().unwrap());
    let connection = client.connect(address, "localhost", Trust::Pinned(did)).await.unwrap();
    let status = |error: LoginError| match error {
        LoginError::Refused { status, .. } => status,
        error => panic!("{error}"),
    };
    let login = Login { outside: Vec::from_iter(token), ..Login::default() };
    let offered = connection.begin_login(&login).await.map_err(status)?;
    assert_eq!(
        offered.offer().groups,
        Vec::from_iter(provider.map(|it| format!("{}/admins", it.name)))
    );
    connection.show(&offered.consent().await.map_err(status)?.token);
    Ok(connection)
}

/// Sends a request that must succeed.
async fn call(connection: &Connection, target: &str, body: impl Into<Vec<u8>>) -> Answer {
    let response = connection.call(request(target, body)).await.unwrap();
    assert!(response.is_success(), "{target}: {} {:?}", response.status(), response.detail());
    response
}

/// Returns a read route and a write route for a pattern.
fn routes(opcode: &str, pattern: &str, to: &str) -> String {
    let route = |form| format!("[[route]]\ntarget = \"{opcode}{form}:{pattern}\"\nto = {to:?}\n");
    ["", "W"].map(route).concat()
}

// The targets of the load for each part. A write comes last.
const ORDERS: [&str; 2] = ["0xS:orders", "0xSW:orders"];
const STATE: [&str; 2] = ["0xS:0x001:color", "0xSW:0x001:color"];
const NAME: [&str; 1] = ["0xR:shop.mcom"];
const EVENTS: [&str; 1] = ["0xEW:alarms"];
const CONTRACT: [&str; 2] = ["0xA:counter:count", "0xAW:counter:add"];

/// The destination of a route to the NATS service.
const NATS: &str = "nats:backend";

const CORP: IdentityProvider =
    IdentityProvider { name: "corp", iss: "https://login.example", seed: 1 };
const PARTNER: IdentityProvider =
    IdentityProvider { name: "partner", iss: "https://partner.example", seed: 2 };
