//! The number of streams of an HTTP/2 connection, and their usual window.

/// Maximum concurrent requests.
pub(super) const STREAMS_MAX: u32 = 256;
/// The unread bytes of one upload: 2.6 MB/s at a round trip of 100 ms, as between door and node.
/// The queue of the HTTPS listener charges a waiting upload no more than this. `windows.rs` bounds the rest.
pub(super) const STREAM_WINDOW: u32 = 256 << 10;
