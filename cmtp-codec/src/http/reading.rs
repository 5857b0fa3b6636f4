//! The ways in which a server, or a proxy and a server, may divide a path into segments.

use crate::http::PathError;

/// A list of one or more segments, joined by [`SEPARATOR`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reading(Vec<u8>);

impl Reading {
    /// Returns the distinct readings of a printable path without its leading slash, starting with
    /// the one that no switch modifies.
    pub(super) fn all(path: &str) -> Result<Vec<Self>, PathError> {
        let mut readings = vec![Self(path.into()).split(b'/')];
        if path.contains(['%', ';', '\\']) || path.contains("//") {
            add_round(&mut readings)?;
            for raw in std::mem::take(&mut readings) {
                add(&mut readings, raw.decode()?)?;
            }
            add_round(&mut readings)?;
            for at in 0..readings.len() {
                let decoded = readings[at].decode()?;
                add(&mut readings, decoded)?;
            }
            add_round(&mut readings)?;
        }
        // [HTP-15] A node MUST reject a path that has a dot segment in any reading.
        if readings.iter().flat_map(Self::parts).any(|part| matches!(part, b"." | b"..")) {
            return Err(PathError::DotSegment);
        }
        Ok(readings)
    }

    /// Returns the segments, without an empty last one.
    pub(super) fn segments(&self) -> impl Iterator<Item = &[u8]> {
        let segments = self.0.split_inclusive(|byte| *byte == SEPARATOR);
        segments.map(|segment| segment.strip_suffix(&[SEPARATOR]).unwrap_or(segment))
    }

    fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.0.split(|byte| *byte == SEPARATOR)
    }

    /// Ends the path at its first `?` or `#`.
    fn end(&self) -> Self {
        Self(self.0.iter().copied().take_while(|byte| !matches!(byte, b'?' | b'#')).collect())
    }

    fn split(&self, at: u8) -> Self {
        Self(self.0.iter().map(|&byte| if byte == at { SEPARATOR } else { byte }).collect())
    }

    /// Cuts each segment at its first `;`.
    fn cut(&self) -> Self {
        let (mut bytes, mut is_cut) = (self.0.clone(), false);
        bytes.retain(|&byte| {
            is_cut = byte == b';' || is_cut && byte != SEPARATOR;
            !is_cut
        });
        Self(bytes)
    }

    /// Drops all empty segments but the last.
    fn drop_empty(&self) -> Self {
        let (mut bytes, mut previous) = (self.0.clone(), SEPARATOR);
        bytes.retain(|&byte| {
            std::mem::replace(&mut previous, byte) != SEPARATOR || byte != SEPARATOR
        });
        Self(bytes)
    }

    /// Percent-decodes each segment, and leaves an invalid escape as it is.
    fn decode(&self) -> Result<Self, PathError> {
        let digit = |byte: u8| char::from(byte).to_digit(16);
        let (mut decoded, mut rest) = (Vec::with_capacity(self.0.len()), &self.0[..]);
        while let [first, tail @ ..] = rest {
            if let [b'%', high, low, after @ ..] = rest
                && let (Some(high), Some(low)) = (digit(*high), digit(*low))
            {
                let byte = (high << 4 | low) as u8;
                // [HTP-15] A node MUST reject a path that has a control byte in any reading.
                if byte.is_ascii_control() {
                    return Err(PathError::Control);
                }
                decoded.push(byte);
                rest = after;
            } else {
                decoded.push(*first);
                rest = tail;
            }
        }
        Ok(Self(decoded))
    }
}

/// Adds the result of every combination of switches on each of `readings`.
fn add_round(readings: &mut Vec<Reading>) -> Result<(), PathError> {
    for switch in SWITCHES {
        for at in 0..readings.len() {
            let switched = switch(&readings[at]);
            if switched != readings[at] {
                add(readings, switched)?;
            }
        }
    }
    Ok(())
}

fn add(readings: &mut Vec<Reading>, reading: Reading) -> Result<(), PathError> {
    if !readings.contains(&reading) {
        readings.push(reading);
    }
    if readings.len() > READINGS_MAX { Err(PathError::TooManyReadings) } else { Ok(()) }
}

const SWITCHES: [fn(&Reading) -> Reading; 6] = [
    Reading::end,
    |reading| reading.split(b'/'),
    // A proxy may merge slashes before the server splits or cuts.
    Reading::drop_empty,
    |reading| reading.split(b'\\'),
    Reading::cut,
    Reading::drop_empty,
];

/// Bounds the work for one path, because each reading needs a policy decision (`[HTP-15]`).
pub(super) const READINGS_MAX: usize = 64;

/// A control byte, which no segment can contain.
const SEPARATOR: u8 = 0;
