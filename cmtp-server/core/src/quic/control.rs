//! The node's control stream on a connection: `cmtp-spec/spec/09-quic.md`.

use bytes::{BufMut, BytesMut};
use cmtp_codec::Frame;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{SettingId, StreamType, limits};
use quinn::{Connection, SendStream, WriteError};

use crate::pipeline::Pipeline;

/// The node's control stream; it stays open as long as the connection.
pub(crate) struct Control(SendStream);

impl Control {
    /// [QUI-6] The node MUST open one control stream at once, and send SETTINGS and then KEYS on
    /// it.
    pub(crate) async fn open(
        pipeline: &Pipeline,
        connection: &Connection,
        keys: &NodeKeys,
    ) -> Result<Self, WriteError> {
        let mut send = connection.open_uni().await?;
        let mut out = BytesMut::new();
        // A stream type below 64 is a varint of one byte.
        out.put_uint(StreamType::CONTROL.0, 1);
        let live = pipeline.live();
        let settings = vec![
            (SettingId::LAYER_FRAME_MAX, limits::LAYER_FRAME_MAX),
            (SettingId::BODY_MAX, live.body_max),
            (SettingId::ID_WINDOW, limits::ID_WINDOW),
            (SettingId::JOURNAL_MODE, u64::from(live.journal_mode.0)),
        ];
        Frame::Settings(settings).encode(&mut out);
        Frame::Keys(keys.key_list()).encode(&mut out);
        send.write_all(&out).await?;
        Ok(Self(send))
    }

    /// Sends one frame.
    pub(crate) async fn send(&mut self, frame: Frame) -> Result<(), WriteError> {
        let mut out = BytesMut::new();
        frame.encode(&mut out);
        self.0.write_all(&out).await
    }
}
