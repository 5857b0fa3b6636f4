//! WebSockets and streamed uploads. See `cmtp-spec/spec/35-duplex.md`.

mod crashes;
mod operation;
mod pieces;
pub(crate) mod scene;
mod spelling;
mod uploads;
mod websockets;
