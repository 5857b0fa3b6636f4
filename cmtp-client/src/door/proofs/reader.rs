//! The reading of a stored proof in parts, because it may be large.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Seek};
use std::path::Path;

use cmtp_codec::varint;
use cmtp_codec::{Assembler, Frame, FrameReader, Layer, Link, Part, Seal, Source, StoredHeader};
use cmtp_spec::{FrameType, limits};

/// The parts of a stored message, in order. They are not verified.
pub(crate) struct PartReader {
    file: File,
    frames: FrameReader,
    assembler: Assembler,
}

impl PartReader {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        file.seek_relative(StoredHeader::LENGTH as i64)?;
        Ok(Self {
            file,
            frames: FrameReader::new(0),
            assembler: Assembler::new(Source::Stored, limits::STORED_MAX),
        })
    }

    /// Returns the next part. A damaged file, or its end, is [`ErrorKind::InvalidData`].
    pub(crate) fn next(&mut self) -> io::Result<Part> {
        let mut buffer = [0; 16 << 10];
        loop {
            match self.frames.next_frame().map_err(damaged)? {
                Some(frame) => match self.assembler.take(frame).map_err(damaged)? {
                    Some(part) => return Ok(part),
                    None => continue,
                },
                None => match self.file.read(&mut buffer)? {
                    0 => return Err(damaged("it ends early")),
                    read => self.frames.push(&buffer[..read]),
                },
            }
        }
    }
}

/// Reads the origin of a proof, unless it is withheld.
pub(crate) fn read_origin(path: &Path) -> io::Result<Option<Layer>> {
    let Part::Link(link) = PartReader::open(path)?.next()? else { return Ok(None) };
    Ok(if let Link::Layer(origin) = *link { Some(origin) } else { None })
}

/// Returns the final seal of a proof and the offset of its frame. Skips the other frames.
pub(crate) fn read_seal(path: &Path) -> io::Result<(Seal, u64)> {
    let mut file = BufReader::new(File::open(path)?);
    let mut start = StoredHeader::LENGTH as u64;
    file.seek_relative(start as i64)?;
    loop {
        let mut frame = Vec::new();
        let frame_type = read_varint(&mut file, &mut frame)?;
        let length = read_varint(&mut file, &mut frame)?;
        if frame_type != FrameType::SEAL.0 {
            file.seek_relative(length as i64)?;
            start += frame.len() as u64 + length;
            continue;
        }
        file.take(limits::SEAL_FRAME_MAX).read_to_end(&mut frame)?;
        let mut frames = FrameReader::new(0);
        frames.push(&frame);
        return match frames.next_frame().map_err(damaged)? {
            Some(Frame::Seal(seal)) => Ok((*seal, start)),
            _ => Err(damaged("it ends early")),
        };
    }
}

/// Reads a varint, and appends its bytes to `frame`.
fn read_varint(file: &mut BufReader<File>, frame: &mut Vec<u8>) -> io::Result<u64> {
    let start = frame.len();
    for byte in file.bytes() {
        frame.push(byte?);
        match varint::read(&frame[start..]) {
            varint::Read::Value(value, _) => return Ok(value),
            varint::Read::Incomplete => {}
            varint::Read::NotMinimal => break,
        }
    }
    Err(damaged("it has no final seal"))
}

fn damaged(cause: impl ToString) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the file is damaged: {}", cause.to_string()))
}
