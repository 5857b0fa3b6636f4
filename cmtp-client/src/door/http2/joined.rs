//! The reading of a request body that consists of many short frames.
//!
//! h2 ends a whole connection if too many short frames are unread, which a few stalled gRPC streams
//! reach within their windows. A task therefore moves such frames into one buffer as they arrive.

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use tokio::sync::mpsc;

/// The bytes that have arrived since the last part, `None` at the body's end, or an error.
pub(super) type Part = Option<Result<Bytes, h2::Error>>;

/// Reads `stream` on a new task, until the receiver is dropped. Flow control still limits the bytes.
pub(super) fn join_frames(mut stream: RecvStream) -> mpsc::Receiver<Part> {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut buffer = BytesMut::new();
        let mut end = None;
        loop {
            tokio::select! {
                biased;
                () = sender.closed() => return,
                Ok(place) = sender.reserve(), if !buffer.is_empty() || end.is_some() => {
                    if let Some(end) = end.take_if(|_| buffer.is_empty()) {
                        return place.send(end);
                    }
                    // This fails only for a stream that has failed, which the next read reports.
                    let _failed = stream.flow_control().release_capacity(buffer.len());
                    place.send(Some(Ok(std::mem::take(&mut buffer).freeze())));
                }
                part = stream.data(), if end.is_none() => match part {
                    Some(Ok(data)) => buffer.extend_from_slice(&data),
                    last => end = Some(last),
                },
            }
        }
    });
    receiver
}
