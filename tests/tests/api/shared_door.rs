//! `cmtpd door`. See `cmtp-spec/spec/33-shared-door.md`.

mod clients;
mod costs;
mod credentials;
mod evidence;
mod http2;
mod limits;
mod operation;
mod policies;
mod readings;
mod search;
mod tokens;

use std::fs;

use cmtp_tests::Node;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::issuer::{issuer, keys_of, sign};
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::wire::now;
use serde_json::{Value, json};

use super::client::Call;
use super::scene::{SHOP, Scene, Stream};
use super::upstream::HOLD;

/// Permits the provider's group `staff` the whole API.
const STAFF: &str =
    r#"permit (principal in Group::"corp/staff", action, resource in Fqmn::"0xS:shop");"#;

const OPERATOR: &str =
    r#"permit (principal, action, resource) when { context.granted == "operator" };"#;

/// A node with the API `shop`, and a shared door that also trusts the provider `corp`.
struct Shared {
    scene: Scene,
    state: DoorState,
    door: ApiDoor,
    /// An API key of the user `api_key/ada`.
    key: String,
    options: Vec<String>,
}

impl Shared {
    fn new(policy: &str, options: &[&str]) -> Self {
        Self::with_tls(policy, &[&["--plain"], options].concat())
    }

    /// Uses TLS unless `options` has `--plain`.
    fn with_tls(policy: &str, options: &[&str]) -> Self {
        Self::with_route("", policy, options)
    }

    /// `keys` are further lines of the route.
    fn with_route(keys: &str, policy: &str, options: &[&str]) -> Self {
        Self::started_by(DoorState::start, keys, policy, options)
    }

    /// Always starts `cmtpd door`, for a test of its own process, files or policy.
    fn process(policy: &str, options: &[&str]) -> Self {
        Self::started_by(DoorState::start_process, "", policy, &[&["--plain"], options].concat())
    }

    fn started_by(
        start: fn(&DoorState, &Node, &[&str]) -> ApiDoor,
        keys: &str,
        policy: &str,
        options: &[&str],
    ) -> Self {
        let scene =
            Scene::with_policy(&format!("{SHOP}timeout-ms = 120000\n{keys}\n"), policy, &[]);
        let state = DoorState::new("shop");
        fs::write(state.file("corp.jwks"), keys_of(1)).unwrap();
        let config = state.file("door.toml");
        fs::write(&config, issuer(state.file("corp.jwks").to_str().unwrap())).unwrap();
        let key = state.add_key("ada", &[]);
        let options = [&["--config", config.to_str().unwrap()], options].concat();
        let door = start(&state, &scene.node, &options);
        Self { door, scene, key, options: options.into_iter().map(str::to_owned).collect(), state }
    }

    /// Applies a change of `door.toml`, which a door notices by itself.
    fn reload(&self) {
        if self.door.is_in_node() {
            self.state.configure(
                &self.scene.node,
                &Vec::from_iter(self.options.iter().map(String::as_str)),
            );
            self.scene.node.signal("HUP");
        }
    }

    /// Returns a request of `api_key/ada`.
    fn call(&self, line: &str) -> Call {
        with(&self.key, line)
    }

    #[track_caller]
    fn passes(&self, call: &Call) -> super::message::Message {
        self.scene.passes(&self.door, call)
    }

    #[track_caller]
    fn rejects(&self, call: &Call, status: u16) -> String {
        self.scene.rejects(&self.door, call, status).text()
    }

    /// Opens an event stream, and waits until the client has its head.
    fn stream(&self, credential: &str) -> Stream {
        let sent = with(credential, "GET /events").header(HOLD, "1").send(&self.door.address);
        let mut upstream = self.scene.upstream.held();
        self.scene.upstream.take_one();
        upstream.begin_events(&[]);
        let client = sent.unwrap().response().unwrap();
        assert_eq!(client.head.status(), 200, "{}", client.head);
        Stream { id: client.head.id().to_owned(), client, upstream }
    }
}

fn with(credential: &str, line: &str) -> Call {
    Call::new(line).header("authorization", &format!("Bearer {credential}"))
}

/// Returns the claims of a token of `corp` that is valid for an hour.
fn claims(user: &str, groups: &[&str]) -> Value {
    let now = now() / 1_000_000;
    json!({
        "iss": "https://login.example", "aud": "cmtp-node-1", "iat": now, "exp": now + 3600,
        "sub": user, "realm_access": { "roles": groups }, "dept": "R&D",
    })
}

fn token(user: &str, groups: &[&str]) -> String {
    sign(1, &claims(user, groups))
}
