//! The path of a request to an API route, and the targets that it may mean.

use std::fmt::Write;

use cmtp_spec::{Opcode, Status, limits};

use crate::fqmn::{Fqmn, encode_segment, parse};
use crate::http::ApiName;
use crate::http::case::FOLDS;
use crate::http::reading::{READINGS_MAX, Reading};

/// A valid `http-path`.
///
/// Servers disagree on what a path means, so it has one or more *readings*. A node authorizes all
/// of them, and sends the path unchanged.
///
/// ```
/// use cmtp_codec::http::ApiPath;
///
/// let (api, path) = ("shop".parse()?, ApiPath::parse("/admin%2Fusers")?);
/// assert_eq!(path.target(&api, false).target(), "0xS:shop:admin/users");
/// assert_eq!(path.readings(&api, false)[1].target(), "0xS:shop:admin:users");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiPath<'a> {
    text: &'a str,
    /// The distinct readings, starting with the one that no switch modifies.
    readings: Vec<Reading>,
    /// Set if the path may mean anything. It then has no readings.
    opacity: Option<PathError>,
}

impl<'a> ApiPath<'a> {
    /// Parses a path, without its query.
    ///
    /// # Errors
    /// [`PathError`] if the path is malformed, or could lead outside its own prefix.
    pub fn parse(text: &'a str) -> Result<Self, PathError> {
        Self::parse_within(text, READINGS_MAX)
    }

    /// Like [`Self::parse`], but accepts an *opaque* path, which a server might take for any other
    /// (`[DOR-40]`). The caller must check [`Self::opacity`].
    ///
    /// # Errors
    /// [`PathError`] if the path is malformed, or has a dot segment that is not encoded.
    pub fn parse_maybe_opaque(text: &'a str) -> Result<Self, PathError> {
        let has_plain_dots = || text.split('/').any(|segment| matches!(segment, "." | ".."));
        match Self::parse(text) {
            Err(
                cause @ (PathError::LooksLikeHost
                | PathError::DotSegment
                | PathError::Control
                | PathError::TooManyReadings),
            ) if !has_plain_dots() => Ok(Self { text, readings: Vec::new(), opacity: Some(cause) }),
            parsed => parsed,
        }
    }

    /// Returns the error of [`Self::parse`] for an opaque path.
    pub const fn opacity(&self) -> Option<PathError> {
        self.opacity
    }

    /// Parses the path in the header `destination`, which may have fewer readings (`[HTP-32]`).
    ///
    /// # Errors
    /// As for [`Self::parse`].
    pub fn parse_destination(text: &'a str) -> Result<Self, PathError> {
        let max = (DESTINATION_BYTES_MAX / text.len().max(1)).min(DESTINATION_READINGS_MAX);
        let path = Self::parse_within(text, max).map_err(|error| match error {
            PathError::TooManyReadings => PathError::AmbiguousDestination,
            other => other,
        })?;
        path.without_dots()
    }

    /// Applies the stricter rule for a destination and for a forwarded request (`[HTP-15]`).
    ///
    /// # Errors
    /// If any reading has the segment `.`.
    pub fn without_dots(self) -> Result<Self, PathError> {
        if self.readings.iter().any(Reading::has_dot) {
            Err(PathError::DotSegment)
        } else {
            Ok(self)
        }
    }

    fn parse_within(text: &'a str, readings_max: usize) -> Result<Self, PathError> {
        // [HTP-15] A node MUST reject a path that breaks the syntax, …
        if text.len() as u64 > limits::HTTP_PATH_MAX {
            return Err(PathError::TooLong);
        }
        let is_printable = text.bytes().all(|it| it.is_ascii_graphic() && !b"?#".contains(&it));
        let rest = text.strip_prefix('/').filter(|_| is_printable).ok_or(PathError::Syntax)?;
        // [HTP-15] … that begins with `//` or `/\`, …
        if rest.starts_with(['/', '\\']) {
            return Err(PathError::LooksLikeHost);
        }
        let readings = Reading::all(rest, readings_max)?;
        Ok(Self { text, readings, opacity: None })
    }

    /// Returns whether all servers divide the path into the same segments.
    pub const fn has_one_reading(&self) -> bool {
        self.readings.len() == 1
    }

    /// Returns the path as it was sent.
    pub const fn as_str(&self) -> &'a str {
        self.text
    }

    /// Returns the target of a request for this path.
    pub fn target(&self, api: &ApiName, is_write: bool) -> Fqmn {
        let own = target(api, is_write, self.readings.iter().take(1).flat_map(Reading::segments));
        match self.opacity {
            Some(_) => {
                Fqmn::from_valid_target(format!("{}{TRUNCATED}", own.target()), own.opcode())
            }
            None => own,
        }
    }

    /// Returns every target that a server might take the path for, starting with [`Self::target`].
    /// An opaque path has none.
    pub fn readings(&self, api: &ApiName, is_write: bool) -> Vec<Fqmn> {
        distinct(self.readings.iter().map(|reading| target(api, is_write, reading.segments())))
    }

    /// Returns the readings of a server that ignores case, unless they are among
    /// [`Self::readings`].
    pub fn folded_readings(&self, api: &ApiName, is_write: bool) -> Vec<Fqmn> {
        if !self.text.contains(|it: char| it.is_ascii_uppercase() || it == '%') {
            return Vec::new();
        }
        let folded = self.readings.iter().flat_map(|reading| {
            let folds = if reading.segments().all(<[u8]>::is_ascii) { &FOLDS[..1] } else { &FOLDS };
            folds.iter().map(|fold| {
                let segments =
                    reading.segments().map(|segment| match std::str::from_utf8(segment) {
                        Ok(text) => fold(text).into_bytes(),
                        Err(_binary) => segment.to_vec(),
                    });
                target(api, is_write, segments)
            })
        });
        let readings = self.readings(api, is_write);
        distinct(folded.filter(|folded| !readings.contains(folded)))
    }

    /// Returns for each reading the index of the first of `prefixes` that contains it (`[HTP-53]`). A prefix has no
    /// percent-encoding and no final `/`.
    pub fn first_prefixes<'p>(
        &self,
        prefixes: impl Iterator<Item = &'p str> + Clone,
    ) -> impl Iterator<Item = Option<usize>> {
        self.readings.iter().map(move |reading| {
            prefixes.clone().position(|prefix| {
                let mut own = reading.segments();
                prefix.split('/').skip(1).all(|it| own.next() == Some(it.as_bytes()))
            })
        })
    }

    /// Returns the segments of each reading.
    pub(super) fn segmented(&self) -> impl Iterator<Item = impl Iterator<Item = &[u8]>> {
        self.readings.iter().map(Reading::segments)
    }

    /// Returns whether a `POST` to this path is a read on a route with these `reads` (`[HTP-18]`).
    pub fn is_listed_read(&self, reads: &[String]) -> bool {
        let matches = |listed: &String| match listed.strip_suffix('*') {
            Some(prefix) => self.text.starts_with(prefix),
            None => self.text == listed,
        };
        self.has_one_reading() && reads.iter().any(matches)
    }
}

/// Returns whether `path`, as it is written, is `parent` or lies below it.
pub fn path_is_within(path: &str, parent: &str) -> bool {
    let rest = path.strip_prefix(parent.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// An invalid path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PathError {
    /// The path exceeds `http-path-max`.
    #[error("the path is longer than {} bytes", limits::HTTP_PATH_MAX)]
    TooLong,
    /// The path does not begin with `/`, or has a character that must be percent-encoded.
    #[error("the path must begin with / and be printable ASCII without a space, ? or #")]
    Syntax,
    /// The path begins with `//` or `/\`.
    #[error(
        "the path begins with // or /\\, which URL parsers read as a host; use one slash (does the \
         base URL end with one?)"
    )]
    LooksLikeHost,
    /// The path has the segment `.`, or a reading has `..`.
    #[error("the path has a . or .. segment, possibly encoded; request the resource directly")]
    DotSegment,
    /// A reading has a control character.
    #[error("the path has an encoded control character; remove it")]
    Control,
    /// The path has too many readings.
    #[error(
        "the path mixes encoded separators, so that servers may read it in more than \
         {READINGS_MAX} ways; send such a value in the query"
    )]
    TooManyReadings,
    /// The path of a destination has too many readings for its length.
    #[error(
        "servers may read the path in too many ways; use a shorter one with fewer of the characters \
         %, ;, ?, # and \\"
    )]
    AmbiguousDestination,
}

impl PathError {
    /// Returns the response status: 414 if the path is too long, otherwise 400.
    pub const fn status(self) -> Status {
        match self {
            Self::TooLong => Status::TARGET_TOO_LONG,
            _ => Status::BAD_REQUEST,
        }
    }
}

fn target(api: &ApiName, is_write: bool, segments: impl Iterator<Item: AsRef<[u8]>>) -> Fqmn {
    let opcode = if is_write { Opcode::SW } else { Opcode::S };
    let fits = |elements: usize, bytes: usize| {
        elements as u64 <= limits::TARGET_SEGMENTS_MAX && bytes as u64 <= limits::TARGET_MAX
    };
    let mut text = String::with_capacity(USUAL_TARGET);
    text.extend([opcode.name().unwrap_or_default(), ":", api.as_str()]);
    // The length of the longest prefix that leaves space for `TRUNCATED`.
    let mut prefix = text.len();
    for (elements, segment) in (3..).zip(segments) {
        text.push(':');
        // Encoding never shortens a segment.
        let may_fit = fits(elements, text.len() + segment.as_ref().len());
        if may_fit {
            push_element(&mut text, segment.as_ref());
        }
        if !may_fit || !fits(elements, text.len()) {
            text.truncate(prefix);
            text.push_str(TRUNCATED);
            break;
        }
        if fits(elements + 1, text.len() + TRUNCATED.len()) {
            prefix = text.len();
        }
    }
    Fqmn::from_valid_target(text, opcode)
}

/// Appends a segment as an element, with `~` before one that the FQMN grammar would not accept.
fn push_element(target: &mut String, segment: &[u8]) {
    let Ok(text) = std::str::from_utf8(segment) else {
        let mut text = String::from('~');
        for &byte in segment {
            // Writing to a string does not fail.
            let _written = match byte.is_ascii() {
                true => text.write_char(char::from(byte)),
                false => write!(text, "%{byte:02X}"),
            };
        }
        return target.push_str(&encode_segment(&text));
    };
    let is_no_address = text.strip_prefix("0x").is_some_and(|digits| !parse::is_address(digits));
    if text.is_empty() || text.starts_with('~') || is_no_address {
        target.push('~');
    }
    target.push_str(&encode_segment(text));
}

fn distinct(targets: impl Iterator<Item = Fqmn>) -> Vec<Fqmn> {
    let mut distinct = Vec::new();
    for target in targets {
        if !distinct.contains(&target) {
            distinct.push(target);
        }
    }
    distinct
}

/// Most targets have fewer bytes.
const USUAL_TARGET: usize = 96;
/// A name with `%`, `;`, `#` and `\` together has fewer readings than this.
const DESTINATION_READINGS_MAX: usize = 16;
/// Limits the length of a destination times the number of its readings, and so the work for them.
const DESTINATION_BYTES_MAX: usize = 16 << 10;
/// The end of a target whose path exceeds a target's limits, or is opaque.
pub const TRUNCATED: &str = ":~-";
