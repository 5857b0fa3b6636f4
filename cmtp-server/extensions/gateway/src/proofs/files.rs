//! The proofs of a door that has its own files.

use std::path::PathBuf;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use axum::http::StatusCode;
use bytes::{Bytes, BytesMut};
use cmtp_client_door::{CallResponse, Gateway, Problem, ProofFile};
use cmtp_codec::fleet::Pin;
use cmtp_codec::http::DoorUser;
use data_encoding::HEXLOWER;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use uuid::Uuid;

use crate::proofs::{Proof, ProofOwner, ProofSource, incomplete, not_yours, unreadable};

/// The directory of a gateway's proofs. A name is the message id, and a MAC of it and the user.
#[derive(Debug)]
pub(crate) struct ProofFiles {
    gateway: Arc<Gateway>,
    directory: PathBuf,
    node: Pin,
    key: hmac::Key,
}

impl ProofFiles {
    pub(crate) fn new(
        gateway: Arc<Gateway>,
        directory: PathBuf,
        node: Pin,
        secret: &[u8; 32],
    ) -> Self {
        Self { gateway, directory, node, key: hmac::Key::new(hmac::HMAC_SHA256, secret) }
    }

    async fn read(&self, name: &str, user: &str, allows_partial: bool) -> Result<Proof, Problem> {
        // [DOR-13] A door MUST NOT serve a proof to another user.
        let is_own = |id: &Uuid| {
            [user, DoorUser::ANONYMOUS].iter().any(|user| {
                verify_slices_are_equal(self.name_of(*id, user).as_bytes(), name.as_bytes()).is_ok()
            })
        };
        let id = name.get(..32).and_then(|id| Uuid::try_parse(id).ok()).filter(is_own);
        let id = id.ok_or_else(not_yours)?;
        // [DOR-51] A door MUST NOT serve a proof to a removed user.
        self.gateway.check_user(user).await?;
        // The partial file comes first, because it is renamed to the complete one.
        let partial = self.file(id, false).await?;
        let (file, file_name) = match (self.file(id, true).await?, partial) {
            (Some(complete), _) => complete,
            (None, Some(partial)) if allows_partial => partial,
            (None, Some(_)) => return Err(incomplete()),
            (None, None) => return Err(Problem::new(StatusCode::GONE, GONE)),
        };
        let length = file.metadata().await.map_err(unreadable)?.len();
        let chunks = stream::try_unfold(file.take(length), async |mut file| {
            let mut chunk = BytesMut::with_capacity(CHUNK);
            let read = file.read_buf(&mut chunk).await;
            read.map(|read| (read > 0).then(|| (chunk.freeze(), file)))
        });
        let rest = chunks.fuse().boxed();
        Ok(Proof {
            node: self.node,
            file_name,
            keys: None,
            length: Some(length),
            start: Bytes::new(),
            rest,
        })
    }

    /// Returns a proof's file and its name, if it exists.
    async fn file(&self, id: Uuid, is_complete: bool) -> Result<Option<(File, String)>, Problem> {
        let name = ProofFile::name(id, is_complete);
        match File::open(self.directory.join(&name)).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            file => Ok(Some((file.map_err(unreadable)?, name))),
        }
    }

    fn name_of(&self, id: Uuid, user: &str) -> String {
        let tag = hmac::sign(&self.key, &[id.as_bytes(), user.as_bytes()].concat());
        format!("{}{}", id.simple(), HEXLOWER.encode(&tag.as_ref()[..16]))
    }
}

impl ProofSource for ProofFiles {
    fn name(&self, response: &CallResponse, owner: &ProofOwner) -> Option<String> {
        let id = Uuid::try_parse_ascii(response.http.headers().get("cmtp-message-id")?.as_bytes());
        Some(self.name_of(id.ok()?, &owner.user))
    }

    fn open<'a>(
        &'a self,
        name: &'a str,
        owner: &'a ProofOwner,
        allows_partial: bool,
    ) -> BoxFuture<'a, Result<Proof, Problem>> {
        self.read(name, &owner.user, allows_partial).boxed()
    }
}

const GONE: &str = "the door no longer has this proof, or the node never responded to the call; the \
                    operator may still have it in the node's journal";
const CHUNK: usize = 64 << 10;
