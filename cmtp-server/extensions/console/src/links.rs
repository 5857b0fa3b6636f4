//! A reader of the layers in a proof that the node has made from its own journal or its fleet's archive.

use std::io;

use bytes::Bytes;
use cmtp_client_door::Problem;
use cmtp_codec::{Assembler, FrameReader, Link, Part, Source, StoredHeader};
use cmtp_server_gateway::proofs::unreadable;
use cmtp_spec::limits;

/// The state between two parts of a proof. It verifies nothing.
pub(super) struct Links {
    frames: FrameReader,
    assembler: Assembler,
}

impl Links {
    /// Starts with the first part of a proof.
    pub(super) fn new(start: &Bytes) -> Self {
        let mut links = Self {
            frames: FrameReader::new(0),
            assembler: Assembler::new(Source::Stored, limits::STORED_MAX),
        };
        links.push(start.slice(StoredHeader::LENGTH.min(start.len())..));
        links
    }

    pub(super) fn push(&mut self, part: Bytes) {
        self.frames.push_bytes(part);
    }

    /// Returns the next layer, or `None` if that needs another part.
    pub(super) fn next(&mut self) -> Result<Option<Link>, Problem> {
        while let Some(frame) = self.frames.next_frame().map_err(malformed)? {
            if let Some(Part::Link(link)) = self.assembler.take(frame).map_err(malformed)? {
                return Ok(Some(*link));
            }
        }
        Ok(None)
    }
}

fn malformed(cause: impl ToString) -> Problem {
    unreadable(io::Error::other(cause.to_string()))
}
