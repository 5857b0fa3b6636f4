//! CMTP's own fields take effect only in the layer of their processing step.

use std::fs;

use async_nats::HeaderMap;
use cmtp_client::Identity;
use cmtp_client::service::{Call, Refusal, Reply, Running, Service};
use cmtp_codec::{Field, Layer, SigningKey};
use cmtp_spec::{FIELDS, FieldClass, FieldIndex, FieldKind, Status, Step};
use cmtp_tests::wire::{Forge, Wire, now, salt, signed};
use cmtp_tests::{Home, NatsServer, Node, OutputExt, round_trip};
use futures::StreamExt;

/// A node with a layered and a plain service, each for reads and for writes.
struct Scene {
    node: Node,
    wire: Wire,
    key: SigningKey,
    token: String,
    server: NatsServer,
    _service: Running,
    _data: tempfile::TempDir,
}

impl Scene {
    async fn new(policies: &str) -> Self {
        let server = NatsServer::start();
        let actor = || Identity::from_seed(&[7; 32]).unwrap();
        let mut config = format!("bus = \"nats={}\"\n", server.url);
        for opcode in ["0xS", "0xSW"] {
            config += &format!(
                "[[route]]\ntarget = \"{opcode}:layered:**\"\nto = \"nats:layered\"\nactors = [\"{}\"]\n\
                 [[route]]\ntarget = \"{opcode}:plain:**\"\nto = \"nats:plain\"\nheaders = [\"resolved\", \"no-effect\", \"etag\"]\n",
                actor().did()
            );
        }
        let data = tempfile::tempdir().unwrap();
        fs::create_dir(data.path().join("policies")).unwrap();
        fs::write(data.path().join("policies/a.cedar"), policies).unwrap();
        let node = Node::start_in(data.path(), &config, &[]);
        let service = Service::new("layered", "0.1.0", actor())
            .for_node(node.did.parse().unwrap())
            .endpoint("layered", answer)
            .start(&server.url)
            .await
            .unwrap();
        let client = async_nats::connect(&server.url).await.unwrap();
        let mut requests = client.subscribe("plain").await.unwrap();
        round_trip(&client).await;
        tokio::spawn(async move {
            while let Some(request) = requests.next().await {
                // A service may not set the fields that report a write's effect or a name.
                let mut headers = HeaderMap::new();
                headers.insert("no-effect", "");
                headers.insert("resolved", "0xS:plain:secret");
                headers.insert("etag", "x");
                let reply = request.reply.unwrap();
                client.publish_with_headers(reply, headers, request.payload).await.unwrap();
            }
        });
        let key = SigningKey::from_seed(&[5; 32]).unwrap();
        let token = Forge::new(&node, key.public()).token();
        let wire = Wire::connect(&node).await;
        Self { node, wire, key, token, server, _service: service, _data: data }
    }

    /// Calls a target with an extra field, and returns the response's status and layers.
    async fn call(&self, target: &str, field: Option<Field>, body: &str) -> (Status, Vec<Layer>) {
        let mut origin = self.wire.origin(&self.key, target);
        if field.as_ref().is_none_or(|it| it.name.index() != Some(FieldIndex::ARGS)) {
            origin = origin.with_body(salt(), body.to_owned());
        }
        origin = match field {
            Some(field) if field.name.default_class() == FieldClass::Private => {
                origin.with_private(salt(), field)
            }
            Some(field) => origin.with_public(field),
            None => origin,
        };
        let auth = self.wire.auth(&self.token, &self.key);
        let answer = self.wire.exchange(&[auth], &signed(origin, &self.key)).await.answer();
        let links = answer.replay.message.links.iter();
        (answer.status(), links.filter_map(|link| link.layer().cloned()).collect())
    }

    /// Checks that an audit of the journal finds no fault.
    fn is_sound(&mut self) {
        self.node.kill();
        let data = self.node.data().to_str().unwrap();
        let output = Home::new().cmtp(["audit", "verify", data, "--pin", &self.node.did]);
        let said = output.out();
        assert!(output.status.success() && said.contains("sound"), "{said}");
    }
}

/// Responds with the target that was called, or fails with the status given in the body.
async fn answer(call: Call) -> Result<Reply, Refusal> {
    let body = String::from_utf8_lossy(call.body().map_or(&[][..], |body| body)).into_owned();
    match body.parse() {
        Ok(status) => Err(Refusal::new(Status(status), "as it was asked")),
        Err(_no_status) if body == "resolved" => {
            let field = Field::bytes(FieldIndex::RESOLVED, "0xS:layered:secret");
            Ok(Reply::text("x").with_field(field))
        }
        Err(_no_status) => Ok(Reply::text(call.target().to_string())),
    }
}

fn value(kind: FieldKind) -> Vec<u8> {
    match kind {
        FieldKind::Flag => Vec::new(),
        FieldKind::Text => b"0xS:layered:secret".to_vec(),
        FieldKind::Json => b"[1]".to_vec(),
        FieldKind::Number => 7_u64.to_be_bytes().to_vec(),
        FieldKind::Time => (now() + 10_000_000).to_be_bytes().to_vec(),
        FieldKind::Key | FieldKind::Digest => vec![3; 32],
        FieldKind::Mode | FieldKind::Kind | FieldKind::Scheme => vec![1],
        FieldKind::Bytes | FieldKind::Id => b"x".to_vec(),
    }
}

const TARGETS: [&str; 6] = [
    "0xS:echo",
    "0xSW:0x001:color",
    "0xS:layered:public",
    "0xSW:layered:public",
    "0xS:plain:public",
    "0xSW:plain:public",
];

#[tokio::test(flavor = "multi_thread")]
async fn every_registered_field_is_rejected_or_harmless_from_any_sender() {
    // [FLD-7] [FLD-8]
    let mut scene = Scene::new("permit (principal, action, resource);").await;
    let needed =
        [FieldIndex::MESSAGE_ID, FieldIndex::AUDIENCE, FieldIndex::TARGET, FieldIndex::NOT_AFTER];
    let mut refused = 0;
    for target in TARGETS {
        for known in FIELDS.iter().filter(|known| !needed.contains(&known.index)) {
            let field = Field::bytes(known.index, value(known.kind));
            let (status, layers) = scene.call(target, Some(field), "x").await;
            let last = layers.last().unwrap();
            if known.is_own() && !known.counts_in(Step::ORIGIN) {
                assert_eq!((status, last.step), (Status::BAD_REQUEST, Step::ADMIT), "{known:?}");
                assert!(last.text(FieldIndex::DETAIL).unwrap().contains(known.name));
                refused += 1;
            } else {
                // State rejects arguments, failed or unknown conditions, and a content coding.
                let is_wanted = status < Status::BAD_REQUEST
                    || last.step == Step::SERVE
                    || status == Status::UNSUPPORTED_MEDIA_TYPE;
                assert!(is_wanted, "{target} {known:?}: {last:?}");
            }
            let served = layers.iter().find(|layer| layer.step == Step::SERVE);
            if let Some(body) = served.filter(|_| target.contains("layered")).and_then(Layer::data)
            {
                assert_eq!(body, target, "{known:?}");
            }
        }
    }
    assert_eq!(refused, TARGETS.len() * 24);
    scene.is_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_does_not_name_the_target_that_a_layered_service_acts_on() {
    // [FLD-7] [NAT-11]
    let scene =
        Scene::new(r#"permit (principal, action, resource == Fqmn::"0xS:layered:public");"#);
    let scene = scene.await;
    assert_eq!(scene.call("0xS:layered:secret", None, "x").await.0, Status::FORBIDDEN);
    let field = Field::bytes(FieldIndex::RESOLVED, "0xS:layered:secret");
    let (status, layers) = scene.call("0xS:layered:public", Some(field), "x").await;
    assert_eq!((status, layers.len()), (Status::BAD_REQUEST, 2));
    let (status, layers) = scene.call("0xS:layered:public", None, "x").await;
    assert_eq!(
        (status, layers[3].data().unwrap().as_ref()),
        (Status::OK, &b"0xS:layered:public"[..])
    );
    assert!(!scene.server.url.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_cannot_set_reserved_fields_and_every_status_passes_the_audit() {
    // [FLD-8] [NAT-3] [NAT-12]
    let mut scene = Scene::new("permit (principal, action, resource);").await;
    for target in ["0xS:layered:public", "0xSW:layered:public"] {
        assert_eq!(scene.call(target, None, "resolved").await.0, Status::BAD_SERVICE_ANSWER);
        for status in Status::ALL.iter().filter(|status| status.0 >= 400) {
            let (answered, _) = scene.call(target, None, &status.0.to_string()).await;
            assert_eq!(answered, *status, "{target}");
        }
    }
    for target in ["0xS:plain:public", "0xSW:plain:public"] {
        let (status, layers) = scene.call(target, None, "x").await;
        let serve = layers.iter().find(|layer| layer.step == Step::SERVE).unwrap();
        let names: Vec<_> = serve.fields().map(|field| field.name.as_str()).collect();
        assert_eq!((status, names), (Status::OK, vec!["etag"]));
    }
    scene.is_sound();
}
