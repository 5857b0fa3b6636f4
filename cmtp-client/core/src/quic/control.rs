//! The node's control stream: SETTINGS, KEYS and GOAWAY. See `cmtp-spec/spec/09-quic.md`.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use cmtp_base::runtime;
use cmtp_base::{StreamTypeError, read_stream_type};
use cmtp_codec::log::{Growth, SignedCheckpoint};
use cmtp_codec::{DecodeError, DecodeErrorKind, Frame, FrameReader, KeyList, Verified};
use cmtp_spec::{CloseCode, JournalMode, SettingId, StreamType, limits};
use quinn::{ConnectionError, ReadError, RecvStream, SendStream, WriteError};
use tokio::sync::{mpsc, watch};

use crate::quic;
use crate::trust::known_logs::{KnownLogs, KnownLogsError, LogSeen};
use crate::trust::{KeyListNumbers, Untrusted};

/// The settings that a node announced. Omitted values have the defaults of
/// `cmtp-spec/spec/15-limits.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// Maximum size of a LAYER payload that the node accepts, in bytes.
    pub layer_frame_max: u64,
    /// Maximum size of a body that the node accepts, in bytes.
    pub body_max: u64,
    /// Seconds by which the time in a message id may differ from the node's clock.
    pub id_window: u64,
    /// The node's default journal mode, if it announced one.
    pub journal_mode: Option<JournalMode>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            layer_frame_max: limits::LAYER_FRAME_MAX,
            body_max: limits::BODY_MAX,
            id_window: limits::ID_WINDOW,
            journal_mode: None,
        }
    }
}

impl Settings {
    fn read(pairs: &[(SettingId, u64)]) -> Self {
        let mut settings = Self::default();
        for &(id, value) in pairs {
            match id {
                SettingId::LAYER_FRAME_MAX => settings.layer_frame_max = value,
                SettingId::BODY_MAX => settings.body_max = value,
                SettingId::ID_WINDOW => settings.id_window = value,
                SettingId::JOURNAL_MODE => {
                    settings.journal_mode = u8::try_from(value).ok().map(JournalMode);
                }
                // [FRM-19] A receiver MUST ignore identifiers that it does not know.
                _ => {}
            }
        }
        settings
    }
}

/// Publishes the updates from the node's control stream.
pub(crate) struct UpdateSender {
    keys: watch::Sender<Arc<Verified<KeyList>>>,
    numbers: Arc<KeyListNumbers>,
    goaway: watch::Sender<Option<u64>>,
    log: watch::Sender<Option<LogSeen>>,
}

/// The latest values from the node's control stream.
pub(crate) struct Updates {
    pub(crate) keys: watch::Receiver<Arc<Verified<KeyList>>>,
    pub(crate) goaway: watch::Receiver<Option<u64>>,
    pub(crate) log: watch::Receiver<Option<LogSeen>>,
}

impl UpdateSender {
    pub(crate) fn channels(
        keys: Arc<Verified<KeyList>>,
        numbers: Arc<KeyListNumbers>,
    ) -> (Self, Updates) {
        let (keys, listed) = watch::channel(keys);
        let (goaway, going_away) = watch::channel(None);
        let (log, seen) = watch::channel(None);
        let updates = Updates { keys: listed, goaway: going_away, log: seen };
        (Self { keys, numbers, goaway, log }, updates)
    }

    /// [NKY-7] A client MUST check a later KEYS as the first.
    fn update_keys(&self, newer: KeyList) -> Result<(), Untrusted> {
        let newer = newer.verify()?;
        let root = self.keys.borrow().root;
        if newer.root != root {
            return Err(Untrusted::OtherNode { expected: root, shown: newer.root });
        }
        // [RCP-2] Reject a number lower than one already seen for this root key.
        self.numbers.raise(&root, newer.number)?;
        // The check above shows that no other connection has seen a newer list.
        self.keys.send_replace(Arc::new(newer));
        Ok(())
    }
}

/// Requests and verifies the node's log checkpoints.
pub(crate) struct LogChecker {
    pub(crate) logs: Arc<KnownLogs>,
    /// The frames that follow SETTINGS.
    pub(crate) credentials: Bytes,
    pub(crate) keys: watch::Receiver<Arc<Verified<KeyList>>>,
    /// The checkpoint that the node's log must extend.
    pub(crate) known: Option<SignedCheckpoint>,
}

impl LogChecker {
    /// [QUI-27] Opens the client's control stream and announces the known size of the node's log.
    /// The stream must stay open.
    async fn request_checkpoint(
        &self,
        connection: &quinn::Connection,
    ) -> Result<SendStream, WriteError> {
        let known = self.known.as_ref().map_or(0, |known| known.untrusted().size);
        let mut stream = connection.open_uni().await?;
        let mut out = BytesMut::new();
        // A stream type below 64 is a varint of one byte.
        out.put_uint(StreamType::CONTROL.0, 1);
        Frame::Settings(vec![(SettingId::LOG_SIZE, known)]).encode(&mut out);
        out.put_slice(&self.credentials);
        stream.write_all(&out).await?;
        Ok(stream)
    }
}

/// Calls [`KnownLogs::take`] on a thread that may block on the disk.
pub(crate) async fn take(
    logs: &Arc<KnownLogs>,
    keys: Arc<Verified<KeyList>>,
    known: Option<SignedCheckpoint>,
    shown: Growth,
) -> LogSeen {
    let logs = Arc::clone(logs);
    let taken = runtime::spawn_blocking(move || logs.take(&keys, known.as_ref(), &shown)).await;
    taken.unwrap_or_else(|panicked| {
        let (path, source) = (PathBuf::new(), io::Error::other(panicked));
        LogSeen::Unknown(Arc::new(KnownLogsError::Io { path, source }))
    })
}

/// The node's control stream.
#[derive(Debug)]
pub(crate) struct Control {
    stream: RecvStream,
    reader: FrameReader,
}

impl Control {
    /// Accepts the node's control stream and reads its SETTINGS and KEYS.
    pub(crate) async fn open(
        connection: &quinn::Connection,
    ) -> Result<(Self, Settings, KeyList), ControlError> {
        let stream = loop {
            let mut stream = connection.accept_uni().await?;
            if is_control(&mut stream).await? {
                break stream;
            }
        };
        let mut control = Self { stream, reader: FrameReader::new(STREAM_TYPE_LENGTH) };
        // [QUI-6] SETTINGS and then KEYS as its first two frames.
        let Frame::Settings(pairs) = control.next().await? else {
            return Err(ControlError::NoSettings);
        };
        match control.next().await? {
            Frame::Keys(keys) => Ok((control, Settings::read(&pairs), keys)),
            // [QUI-7] A second SETTINGS MUST end the connection.
            Frame::Settings(_) => Err(ControlError::SecondSettings),
            _ => Err(ControlError::NoKeys),
        }
    }

    /// Reads the next frame, which must be a key list.
    pub(crate) async fn keys(&mut self) -> Result<KeyList, ControlError> {
        match self.next().await? {
            Frame::Keys(keys) => Ok(keys),
            _ => Err(ControlError::NoKeys),
        }
    }

    /// Reads the stream until the connection closes. Closes the connection on a protocol violation.
    /// Also sends a STOP frame for each stream id from `stops`.
    pub(crate) async fn watch(
        mut self,
        connection: quinn::Connection,
        checker: LogChecker,
        sender: UpdateSender,
        mut stops: mpsc::UnboundedReceiver<u64>,
    ) {
        let UpdateSender { goaway, log, .. } = &sender;
        // Hold the stream for the life of the connection, because closing it is a protocol error.
        let mut own = checker.request_checkpoint(&connection).await;
        loop {
            let broken = tokio::select! {
                frame = self.next() => match frame {
                    Ok(Frame::Goaway(stream)) => {
                        // [QUI-24] A later GOAWAY MUST NOT carry a larger id.
                        if goaway.borrow().is_none_or(|before| stream <= before) {
                            goaway.send_replace(Some(stream));
                            continue;
                        }
                        ControlError::GoawayRaised
                    }
                    Ok(Frame::Checkpoint(growth)) if own.is_ok() => {
                        let keys = Arc::clone(&checker.keys.borrow());
                        let seen = take(&checker.logs, keys, checker.known.clone(), *growth).await;
                        let broken = matches!(seen, LogSeen::Broken(_));
                        log.send_replace(Some(seen));
                        if broken {
                            // [QUI-28] A client MUST NOT continue with a node whose log shrank or
                            // forked.
                            connection.close(quic::varint(CloseCode::UNTRUSTED), b"");
                        }
                        continue;
                    }
                    // [QUI-6] A later KEYS announces a newer list.
                    Ok(Frame::Keys(newer)) => {
                        if let Err(error) = sender.update_keys(newer) {
                            // [NKY-7] The client MUST close the connection if the list is invalid.
                            let code = quic::varint(CloseCode::UNTRUSTED);
                            connection.close(code, error.to_string().as_bytes());
                        }
                        continue;
                    }
                    // [QUI-7] A second SETTINGS MUST end the connection.
                    Ok(Frame::Settings(_)) => ControlError::SecondSettings,
                    // [FRM-5] A known frame on a stream type that does not allow it is an error.
                    Ok(_) => ControlError::Unexpected,
                    Err(error) => error,
                },
                Some(stream) = stops.recv() => {
                    let mut frame = BytesMut::new();
                    Frame::Stop(stream).encode(&mut frame);
                    if let Ok(own) = &mut own {
                        // The next read reports a lost connection.
                        let _lost = own.write_all(&frame).await;
                    }
                    continue;
                }
                stream = connection.accept_uni() => {
                    let Ok(stream) = stream else { return };
                    runtime::spawn(reject_extra_stream(connection.clone(), stream));
                    continue;
                }
            };
            broken.close(&connection);
            return;
        }
    }

    async fn next(&mut self) -> Result<Frame, ControlError> {
        loop {
            if let Some(frame) = self.reader.next_frame()? {
                return Ok(frame);
            }
            match self.stream.read_chunk(READ_SIZE, true).await? {
                Some(chunk) => self.reader.push_bytes(chunk.bytes),
                // [QUI-7] A control stream that ends MUST end the connection.
                None => return Err(ControlError::Ended),
            }
        }
    }
}

/// An error on the node's control stream.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ControlError {
    /// The connection was lost.
    #[error("the connection was lost: {0}")]
    Connection(#[from] ConnectionError),
    /// The stream could not be read.
    #[error("can't read the node's control stream: {0}")]
    Read(#[from] ReadError),
    /// The stream ended.
    #[error("the node's control stream ended")]
    Ended,
    /// A frame could not be decoded.
    #[error("malformed control stream from the node: {0}")]
    Malformed(#[from] DecodeError),
    /// The first frame is not SETTINGS.
    #[error("the node's control stream does not start with SETTINGS")]
    NoSettings,
    /// The node sent SETTINGS twice.
    #[error("the node sent SETTINGS twice")]
    SecondSettings,
    /// KEYS is not the second frame.
    #[error("the node did not send KEYS after SETTINGS")]
    NoKeys,
    /// The node sent a frame that is not allowed on a control stream.
    #[error("the node sent a frame that is not allowed on a control stream")]
    Unexpected,
    /// One of the node's unidirectional streams has a malformed type.
    #[error("the node opened a stream with a malformed type: {0}")]
    StreamType(DecodeErrorKind),
    /// A GOAWAY has a higher stream id than an earlier one.
    #[error("the node sent a GOAWAY with a higher stream id than before")]
    GoawayRaised,
    /// The node opened two control streams.
    #[error("the node opened a second control stream")]
    SecondStream,
}

impl ControlError {
    /// Returns whether a new connection may succeed, which is only the case if this one was lost.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Connection(_) | Self::Read(_) | Self::Ended)
    }

    /// Closes the connection with the code for this error.
    pub(crate) fn close(&self, connection: &quinn::Connection) {
        // Closing a lost connection would overwrite the reason that pending calls report.
        if connection.close_reason().is_some() {
            return;
        }
        // [QUI-8] An error on a control stream ends the connection with the code that names it.
        connection.close(quic::varint(self.code()), self.to_string().as_bytes());
    }

    const fn code(&self) -> CloseCode {
        match self {
            Self::Connection(_) => CloseCode::NO_ERROR,
            Self::Read(_) | Self::Ended => CloseCode::CLOSED_CRITICAL_STREAM,
            Self::Malformed(error) => error.kind.close_code(),
            // [QUI-5] A type that is malformed ends the connection.
            Self::StreamType(kind) => kind.close_code(),
            Self::NoSettings | Self::SecondSettings => CloseCode::SETTINGS,
            Self::NoKeys | Self::Unexpected | Self::GoawayRaised => CloseCode::UNEXPECTED,
            Self::SecondStream => CloseCode::STREAM_CREATION,
        }
    }
}

/// Reads the stream's type. A stream of any other type is stopped.
async fn is_control(stream: &mut RecvStream) -> Result<bool, ControlError> {
    match read_stream_type(stream).await {
        Ok(StreamType::CONTROL) => Ok(true),
        // [QUI-5] A receiver of an unknown type MUST NOT treat it as an error; it stops reading it
        // (STOP_SENDING).
        Ok(_) | Err(StreamTypeError::Ended | StreamTypeError::Read(ReadError::Reset(_))) => {
            // This fails harmlessly if the stream is already closed.
            let _over = stream.stop(quic::varint(CloseCode::STREAM_CREATION));
            Ok(false)
        }
        Err(StreamTypeError::Malformed(kind)) => Err(ControlError::StreamType(kind)),
        Err(StreamTypeError::Read(error)) => Err(ControlError::Read(error)),
    }
}

/// Handles a unidirectional stream that arrives after the control stream.
async fn reject_extra_stream(connection: quinn::Connection, mut stream: RecvStream) {
    match is_control(&mut stream).await {
        // [QUI-7] A second control stream MUST end the connection.
        Ok(true) => ControlError::SecondStream.close(&connection),
        Ok(false) => {}
        Err(error) => error.close(&connection),
    }
}

/// Encoded length of the control stream's type, in bytes.
const STREAM_TYPE_LENGTH: u64 = 1;
/// Read size in bytes. A typical node's SETTINGS and KEYS fit in one read.
const READ_SIZE: usize = 2_048;
