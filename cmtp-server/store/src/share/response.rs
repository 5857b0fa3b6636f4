//! The memory of a large, complete response: `cmtp-spec/spec/15-limits.md`.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::{Body, Layer, Link};

use crate::refusal::Refusal;
use crate::share::pool::{Account, Portion, ResourcePool};
use crate::share::routes::RouteSlot;

/// The charge for one response, released on drop.
///
/// A NATS reply arrives before its size is known. If it has no room, it uses spare memory until it is in
/// the journal, or else until it has room.
#[derive(Debug)]
pub struct ResponseMemory {
    bytes: usize,
    charge: Portion<'static>,
    /// Set while the response is in memory without room.
    spare: Option<Portion<'static>>,
    /// Set if that has had no room either.
    overdraft: Option<Arc<()>>,
}

/// A response that has just arrived.
pub struct Arrival<'a> {
    /// The size of its body.
    pub bytes: usize,
    pub is_write: bool,
    /// Set if the service is outside the node.
    pub route: Option<&'a RouteSlot>,
}

struct ChargedBody {
    body: Bytes,
    _charge: Portion<'static>,
}

impl ResponseMemory {
    /// [LIM-17] Takes over `charge`, and grows it without waiting, or else takes the bytes from `spare`.
    ///
    /// # Errors
    /// Neither has room for the response to a read.
    pub fn take(
        Arrival { bytes, is_write, route }: Arrival<'_>,
        charge: &mut Portion<'_>,
        spare: &ResourcePool,
    ) -> Result<Self, Refusal> {
        let mut memory = Self { bytes, charge: charge.detach(), spare: None, overdraft: None };
        if memory.charge.try_reserve(bytes) {
            return Ok(memory);
        }
        // A part of the memory would block others while this response waits for the rest.
        memory.charge.clear();
        let mut spare = spare.portion(charge.account()).sibling();
        if !spare.try_reserve(bytes) {
            if !is_write {
                let detail =
                    "this node has no memory for the response; send fewer requests at a time";
                return Err(Refusal::unavailable(detail).after(1));
            }
            memory.overdraft = route.map(RouteSlot::overdraw);
        }
        memory.spare = Some(spare);
        Ok(memory)
    }

    /// The address that is charged.
    pub fn account(&self) -> &Arc<Account> {
        self.charge.account()
    }

    /// Returns whether the response has room, which it takes if it can.
    pub fn has_room(&mut self) -> bool {
        self.charge.try_reserve(self.bytes)
    }

    /// Releases the spare memory, once the response was dropped or has room.
    pub fn release_spare(&mut self) {
        self.spare = None;
        self.overdraft = None;
    }

    /// Waits until the response has room.
    pub async fn wait_for_room(&mut self) {
        self.charge.reserve(self.bytes).await;
        self.release_spare();
    }

    /// Keeps the charge until the last copy of the body in `links` is dropped.
    pub fn attach(self, links: &mut [Link]) {
        let bodies = links.iter_mut().filter_map(|link| match link {
            Link::Layer(Layer { body: Body::Present { data, .. }, .. }) => Some(data),
            _ => None,
        });
        if let Some(body) = bodies.max_by_key(|it| it.len()) {
            *body = Bytes::from_owner(ChargedBody { body: mem::take(body), _charge: self.charge });
        }
    }
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}
