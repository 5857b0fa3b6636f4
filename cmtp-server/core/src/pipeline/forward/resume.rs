//! Continues a forwarded write without its caller, after a timeout, a crash or a failover.

use bytes::BytesMut;
use cmtp_codec::Link;
use cmtp_codec::journal::MessageReader;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_server_store::writes::Claimed;

use crate::pipeline::Pipeline;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::fault::Fault;
use crate::pipeline::forward::delivery::{Delivery, Forwarder};
use crate::pipeline::outlet::Outlet;
use crate::pipeline::response::ResponseBuilder;
use crate::service::Dispatched;

impl Pipeline {
    /// [MSH-21] Sends the write whose intent is entry `intent` again, until it has an outcome.
    ///
    /// If the journal cannot take the outcome, the write stays open for a later call.
    pub async fn resume(&self, claimed: Claimed, intent: u64) {
        let result = match self.ledger.journal.read(&[intent]) {
            Ok(message) => self.send_again(&message, claimed, intent).await,
            Err(error) => {
                tracing::error!(%error, intent, "cannot read a forwarded write, so its outcome is unknown");
                self.ledger.close_write(claimed, &[intent]).await.map(drop).map_err(Fault::from)
            }
        };
        if let Err(error) = result {
            tracing::warn!(%error, intent, "cannot journal the outcome of a forwarded write yet");
        }
    }

    async fn send_again(
        &self,
        message: &MessageReader,
        claimed: Claimed,
        intent: u64,
    ) -> Result<(), Fault> {
        let [Link::Layer(origin), Link::Layer(admit), Link::Layer(forward)] = message.links()
        else {
            return Err(Fault::Internal);
        };
        let target = ForwardedTarget::of(origin).ok_or(Fault::Internal)?;
        let slot = self.links.slot(&target.peer);
        let _open = slot.open_write();
        let mut frames = BytesMut::new();
        message.links().iter().for_each(|link| link.encode(&mut frames));
        let delivery = Delivery {
            request: Dispatched { frames: frames.freeze(), chain: message.chain() },
            layers: [origin, admit, forward],
            inner: target.inner.opcode(),
            server: target.peer,
            caller: None,
        };

        // Without a caller, the response counts against the peer's limits and quota.
        let payer = Credentials::address_of(&target.peer);
        let credentials = &Credentials::without_connection(payer, self.budget.account(payer));
        let live = &*self.live();
        let share = &mut self.budget.share(&credentials.account);
        let outlet = Outlet::discarding();
        let mut response = ResponseBuilder::new(&self.ledger, live, outlet, credentials, origin);
        response.resume(message.chain(), intent);
        let mut forwarder = Forwarder { pipeline: self, live, share, response: &mut response };
        forwarder.deliver_write(&delivery, None, claimed).await
    }
}
