//! Synchronization with a NATS server.

use async_nats::Client;
use futures::StreamExt;

/// Waits until the server has processed everything that `client` sent, subscriptions included.
///
/// [`Client::flush`] only writes to the socket, so a message from another connection can overtake it.
///
/// # Panics
/// If the connection is closed.
pub async fn round_trip(client: &Client) {
    let inbox = client.new_inbox();
    let mut echo = client.subscribe(inbox.clone()).await.expect("an open connection");
    client.publish(inbox, "".into()).await.expect("an open connection");
    echo.next().await.expect("an open connection");
}
