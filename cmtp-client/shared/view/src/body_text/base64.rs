//! Finds the texts and files that some bytes have in Base64.

use std::io::Read;
use std::sync::LazyLock;

use data_encoding::{BASE64_NOPAD, Encoding};
use flate2::bufread::MultiGzDecoder;
use memchr::{memchr3, memmem};

/// One level of Base64, decoded and decompressed.
pub(super) struct Base64Texts {
    /// Each text on a line of its own. A part of other data is between two [`CUT`].
    pub(super) bytes: Vec<u8>,
    /// Whether data that may have a text was left out.
    pub(super) is_partial: bool,
    length_max: usize,
}

impl Base64Texts {
    /// Decodes each run of Base64 in `bytes`, until the texts exceed `length_max`.
    pub(super) fn of(bytes: &[u8], length_max: usize) -> Self {
        let mut texts = Self { bytes: Vec::new(), is_partial: false, length_max };
        let mut run = Vec::new();
        let mut end = 0;
        for line in bytes.split(|it| !is_base64(*it)) {
            end += line.len() + 1;
            if line.len() < RUN_MIN && run.is_empty() {
                continue;
            }
            run.extend_from_slice(line);
            let is_wrapped = match bytes[end - 1..] {
                [b'\r' | b'\n', _, ..] if line.len() >= LINE_MIN => true,
                [space, _, ..] => line.is_empty() && space.is_ascii_whitespace(),
                _ => false,
            };
            if !is_wrapped {
                texts.push_run(&run);
                run.clear();
                if texts.room() == 0 {
                    break;
                }
            }
        }
        texts.is_partial |= !bytes.is_empty() && texts.room() == 0;
        texts
    }

    fn room(&self) -> usize {
        self.length_max.saturating_sub(self.bytes.len())
    }

    fn push_run(&mut self, run: &[u8]) {
        let aligned = decode(run);
        if self.push_text(&aligned) {
            return;
        }
        // The slashes may be those of a path.
        if run.len() <= PATH_MAX && run.contains(&b'/') {
            for segment in run.split(|it| *it == b'/').filter(|it| it.len() >= RUN_MIN) {
                self.push_text(&decode(segment));
            }
        }
        // After other letters, or in a slice of a body, the groups of four may begin anywhere.
        for data in [aligned].into_iter().chain((1..4).map(|at| decode(&run[at..]))) {
            self.push_fragments(&data);
            self.push_compressed(&data);
        }
    }

    /// Appends `data` if all of it is text, and returns whether it is.
    fn push_text(&mut self, data: &[u8]) -> bool {
        let is_text = str::from_utf8(data).is_ok() && !data.iter().copied().any(is_binary);
        if is_text {
            self.bytes.extend_from_slice(data);
            self.bytes.push(b'\n');
        }
        is_text
    }

    /// Appends the longer stretches of text in `data`.
    fn push_fragments(&mut self, data: &[u8]) {
        let mut start = 0;
        for end in 1..=data.len() {
            // Validating all random data as UTF-8 would be slow.
            let continues = end < data.len() && may_follow(data[end - 1], data[end]);
            if (end - start >= FRAGMENT_MIN) & !continues {
                let chunks = data[start..end].utf8_chunks();
                let texts = chunks.flat_map(|it| it.valid().as_bytes().split(|it| is_binary(*it)));
                for text in texts.filter(|it| it.len() >= FRAGMENT_MIN) {
                    self.bytes.push(CUT);
                    self.bytes.extend_from_slice(text);
                    self.bytes.extend([CUT, b'\n']);
                }
            }
            start = if continues { start } else { end };
        }
    }

    /// Appends the content of each gzip file in `data`, and notes other compressed files.
    fn push_compressed(&mut self, mut data: &[u8]) {
        while let Some(at) = memchr3(0x1f, 0x28, b'P', data).filter(|_| self.room() > 0) {
            let mut file = &data[at..];
            data = &file[1..];
            self.is_partial |= PACKED.iter().any(|it| file.starts_with(it));
            // RFC 1952 section 2.3.1, with the flags that programs set.
            if !matches!(file, [0x1f, 0x8b, 8, 0..=1 | 4 | 8 | 16 | 24 | 28, ..]) {
                continue;
            }
            let mut content = Vec::new();
            let room = self.room();
            let result = MultiGzDecoder::new(&mut file).take(room as u64).read_to_end(&mut content);
            if !result.is_ok_and(|length| length < room) || !self.push_text(&content) {
                self.is_partial = true;
                // Binary content leaves few fragments, but has cost as much.
                self.length_max -= content.len();
                self.push_fragments(&content);
            }
            data = &data[data.len().saturating_sub(file.len())..];
        }
    }
}

/// Returns whether the bytes have a `data:` URL in Base64, or Base64 that begins like a known kind of file.
pub(crate) fn has_base64_file(bytes: &[u8]) -> bool {
    // JSON may escape a slash, and a form does.
    let is_escaped = |it: &u8| is_base64(*it) || matches!(it, b'\\' | b'%');
    let has_url = DATA_URLS.iter().any(|mark| {
        memmem::find_iter(bytes, mark).any(|at| bytes.get(at + mark.len()).is_some_and(is_escaped))
    });
    let mut long = bytes.split(|it| !is_escaped(it)).filter(|it| it.len() >= FILE_MIN);
    has_url
        || long.any(|text| {
            // MP4, QuickTime and HEIC have `ftyp` after a length.
            text[5..].starts_with(b"GZ0eX")
                || FILES.iter().any(|it| text.starts_with(it.as_bytes()))
        })
}

/// Returns whether no text has this byte.
pub(crate) const fn is_binary(byte: u8) -> bool {
    byte.is_ascii_control() && !byte.is_ascii_whitespace()
}

const fn is_base64(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'-' | b'_')
}

/// Returns whether a text in UTF-8 may have these two bytes in a row. It has no branch.
const fn may_follow(first: u8, second: u8) -> bool {
    let is_tail = second & 0xc0 == 0x80;
    let is_ascii = (first >= b'\t') & (first < 0x7f);
    (is_ascii & !is_tail) | ((first >= 0xc2) & is_tail) | (first & 0xc0 == 0x80)
}

fn decode(run: &[u8]) -> Vec<u8> {
    // One character alone has no whole byte.
    ANY_BASE64.decode(&run[..run.len() - usize::from(run.len() % 4 == 1)]).unwrap_or_default()
}

/// Either alphabet of RFC 4648, cut anywhere.
static ANY_BASE64: LazyLock<Encoding> = LazyLock::new(|| {
    let mut specification = BASE64_NOPAD.specification();
    specification.check_trailing_bits = false;
    specification.translate.from.push_str("-_");
    specification.translate.to.push_str("+/");
    specification.encoding().unwrap_or(BASE64_NOPAD)
});
/// The byte at which a decoded text may have lost its start or its end. No text has it.
pub(crate) const CUT: u8 = 0x7f;
/// Characters, which encode six bytes. Many shorter words are text in Base64 by chance.
const RUN_MIN: usize = 8;
/// Bytes. Random data has such a stretch of text about once in 1,000.
const FRAGMENT_MIN: usize = 8;
/// The shortest line that the next one continues. Most programs wrap at 60 to 80 characters.
const LINE_MIN: usize = 40;
/// Characters. Few paths have more.
const PATH_MAX: usize = 1024;
/// The signatures of zstd, ZIP and PDF.
const PACKED: [&[u8]; 3] = [b"\x28\xb5\x2f\xfd", b"PK\x03\x04", b"PDF-1."];
/// In Base64: PDF, ZIP, older office files, zstd, PNG, JPEG with its escapes, GIF, TIFF, WebP and WAV, MP3, Ogg,
/// FLAC and WebM.
const FILES: [&str; 17] = [
    "JVBERi", "UEsDB", "0M8R4K", "KLUv", "iVBORw", "/9j/", "_9j_", "\\/9j\\/", "%2F9j%2F",
    "R0lGOD", "SUkqA", "TU0AK", "UklGR", "SUQz", "T2dnUw", "ZkxhQ", "GkXfo",
];
/// Characters, as in one line of wrapped Base64.
const FILE_MIN: usize = 60;
const DATA_URLS: [&str; 2] = [";base64,", "%3Bbase64%2C"];
