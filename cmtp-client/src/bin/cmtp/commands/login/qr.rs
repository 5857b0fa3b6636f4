//! QR codes for a terminal.

use anyhow::Context;
use qrcodegen::{QrCode, QrCodeEcc};

/// Draws `text` with two modules per character.
///
/// The colors are set even under `NO_COLOR`: on a dark theme the code would be inverted, and many
/// scanners can't read that.
pub(super) fn draw(text: &str) -> anyhow::Result<String> {
    let code =
        QrCode::encode_text(text, QrCodeEcc::Low).context("the QR code would be too large")?;
    let range = -MARGIN..code.size() + MARGIN;
    let line = |y: i32| {
        let cells =
            range.clone().map(|x| match (code.get_module(x, y), code.get_module(x, y + 1)) {
                (true, true) => '█',
                (true, false) => '▀',
                (false, true) => '▄',
                (false, false) => ' ',
            });
        format!("{BLACK_ON_WHITE}{}{RESET}", cells.collect::<String>())
    };
    Ok(range.clone().step_by(2).map(line).collect::<Vec<_>>().join("\n"))
}

/// The quiet zone that ISO/IEC 18004 requires, in modules.
const MARGIN: i32 = 4;
/// From the 256-color palette, which themes do not redefine.
const BLACK_ON_WHITE: &str = "\x1b[38;5;16;48;5;231m";
const RESET: &str = "\x1b[0m";
