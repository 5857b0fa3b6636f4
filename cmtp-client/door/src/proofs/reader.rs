//! The reading of a stored proof in parts, because it may be large.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Seek};
use std::path::Path;

use cmtp_codec::{
    Assembler, Frame, FrameReader, Layer, Link, Part, Seal, Source, StoredHeader, varint,
};
use cmtp_spec::{FrameType, limits};

use crate::proofs::file::ProofFile;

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
                Some(Frame::Keys(_)) => {}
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

/// Returns the last seal of a proof and the offset of its frame. That of a partial proof gets the file's key list.
pub(crate) fn read_seal(directory: &Path, proof: &ProofFile) -> io::Result<(Seal, u64)> {
    let file = File::open(proof.path(directory))?;
    let size = file.metadata()?.len();
    let mut file = BufReader::new(file);
    let mut start = StoredHeader::LENGTH as u64;
    let mut keys = None;
    file.seek_relative(start as i64)?;
    loop {
        let mut frame = Vec::new();
        let frame_type = FrameType(read_varint(&mut file, &mut frame)?);
        let length = read_varint(&mut file, &mut frame)?;
        let end = start + frame.len() as u64 + length;
        let is_wanted = match proof.is_complete {
            true => frame_type == FrameType::SEAL,
            false => frame_type == FrameType::KEYS || end == size,
        };
        if is_wanted {
            (&mut file).take(length.min(limits::SEAL_FRAME_MAX)).read_to_end(&mut frame)?;
            let mut frames = FrameReader::new(0);
            frames.push(&frame);
            match frames.next_frame().map_err(damaged)? {
                Some(Frame::Keys(list)) => keys = Some(list),
                Some(Frame::Seal(seal)) => return Ok((*seal, start)),
                Some(Frame::Interim(seal)) => return Ok((Seal { keys, ..*seal }, start)),
                _ => return Err(damaged("it ends early")),
            }
        } else {
            file.seek_relative(length as i64)?;
        }
        start = end;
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
