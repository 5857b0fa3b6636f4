//! The NATS permissions of `cmtp-server/examples/system`.

use std::fs;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_nats::{Client, ConnectOptions, Message, Subscriber};
use cmtp_codec::inner_calls::Children;
use cmtp_tests::load::Caller;
use cmtp_tests::{NatsServer, Node, root, until};
use futures::StreamExt;
use tokio::task::block_in_place;

use super::{header, request, send};

const ROUTES: &str = "[[route]]\napi = 'shop'\nto = 'nats:orders'\ncalls = ['billing/charge']\n\
                      [[route]]\napi = 'billing'\nto = 'nats:billing'\n";
const PATIENCE: Duration = Duration::from_secs(60);

/// A user of the example, with a subscription to its own subjects.
struct User {
    client: Client,
    requests: Subscriber,
    events: Arc<Mutex<String>>,
}

impl User {
    async fn connect(server: &NatsServer, name: &str) -> Self {
        let events = Arc::new(Mutex::new(String::new()));
        let noted = Arc::clone(&events);
        let options = ConnectOptions::with_user_and_password(name.into(), "demo".into())
            .custom_inbox_prefix(format!("_INBOX_{name}"))
            .request_timeout(Some(PATIENCE))
            .event_callback(move |event| {
                noted.lock().unwrap().push_str(&event.to_string().to_lowercase());
                ready(())
            });
        let client = options.connect(&server.url).await.unwrap();
        let requests = client.subscribe(format!("{name}.>")).await.unwrap();
        let user = Self { client, requests, events };
        // No user may see every secret. The denial also shows that the server has the first subscription.
        user.may_not_subscribe(">").await;
        user
    }

    async fn next(&mut self) -> Message {
        tokio::time::timeout(PATIENCE, self.requests.next()).await.expect("no request").unwrap()
    }

    async fn may_not_subscribe(&self, subject: &str) {
        let _denied = self.client.subscribe(subject.to_owned()).await.unwrap();
        self.is_denied(&format!("subscription to \"{subject}\"")).await;
    }

    async fn may_not_call(&self, subject: &str) {
        self.client.publish_with_reply(subject.to_owned(), "_INBOX_x.1", "".into()).await.unwrap();
        self.is_denied(&format!("publish to \"{subject}\"")).await;
    }

    async fn is_denied(&self, what: &str) {
        let error = format!("permissions violation for {}", what.to_lowercase());
        until(&error, async || self.events.lock().unwrap().contains(&error)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_orders_can_get_and_use_its_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("nats.conf");
    let example = fs::read_to_string(root().join("cmtp-server/examples/system/nats.conf")).unwrap();
    fs::write(&file, example.replace("\nlisten:", "\n# listen:")).unwrap();
    let server = NatsServer::start_with(&["-c", file.to_str().unwrap()]);
    let url = server.url.replace("//", "//node:demo@");
    let node = block_in_place(|| Node::start(&format!("bus = '{url}'\n{ROUTES}")));
    let mut orders = User::connect(&server, "orders").await;
    let mut billing = User::connect(&server, "billing").await;
    let stock = User::connect(&server, "stock").await;

    let outer = send(&Caller::new(&node).connect().await, request("0xSW:shop:create"));
    let order = orders.next().await;
    let subject = format!("{}billing.charge", header(&order, "cmtp-via").unwrap());
    for other in [&stock, &billing] {
        other.may_not_subscribe("orders.>").await;
        other.may_not_subscribe("cmtp.bus.call.>").await;
        other.may_not_call(&subject).await;
    }
    orders.may_not_call("billing.charge").await;

    let serve = async {
        let charge = billing.next().await;
        billing.client.publish(charge.reply.unwrap(), charge.payload).await.unwrap();
    };
    let (reply, ()) = tokio::join!(orders.client.request(subject, "of orders".into()), serve);
    assert_eq!(reply.unwrap().payload, "of orders");
    orders.client.publish(order.reply.unwrap(), "".into()).await.unwrap();
    let answer = outer.await.unwrap();
    assert_eq!(Children::of(&answer.replay().message.links).unwrap().unwrap().0.len(), 1);
}
