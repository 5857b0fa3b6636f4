//! WebSockets and streamed uploads. See `cmtp-spec/spec/35-duplex.md`.

mod crashes;
mod operation;
mod pieces;
pub(super) mod scene;
pub(super) mod upgrade;
mod uploads;
mod websockets;
