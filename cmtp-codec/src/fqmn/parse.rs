//! The FQMN grammar, implemented with nom.

use cmtp_spec::{Opcode, limits};
use nom::branch::alt;
use nom::bytes::complete::{tag, take_while_m_n, take_while1};
use nom::character::complete::char;
use nom::combinator::{cut, eof, peek, recognize};
use nom::error::{ErrorKind, ParseError};
use nom::multi::{many1_count, separated_list1};
use nom::sequence::terminated;
use nom::{Err, IResult, Parser};
use serde_json::value::RawValue;

use super::{FqmnError, FqmnErrorKind as Kind, OPCODE_PREFIX, read_form};

/// Splits `text` into the target and the arguments with their offset. Arguments start at the first
/// element that starts with `[`.
pub(super) fn split_args(text: &str) -> (&str, Option<(usize, &str)>) {
    match text.split_once(ARGS_START) {
        Some((target, _)) => {
            let at = target.len() + 1;
            (target, text.get(at..).map(|args| (at, args)))
        }
        None => (text, None),
    }
}

/// Validates a target and returns its first opcode.
pub(super) fn target(text: &str) -> Result<Opcode, FqmnError> {
    check_length(text)?;
    check_structure(&split_elements(text, segment)?)
}

/// Like [`target`], but elements may be wildcards.
pub(crate) fn pattern(text: &str) -> Result<Opcode, FqmnError> {
    check_length(text)?;
    check_structure(&split_elements(text, alt((wildcard, segment)))?)
}

/// Validates arguments.
pub(super) fn args(text: &str) -> Result<(), FqmnError> {
    // [FQN-7] Arguments MUST be at most `args-max` bytes and `args-depth-max` levels deep …
    if text.len() as u64 > limits::ARGS_MAX {
        return Err(Kind::ArgsTooLong.at(text.len()));
    }
    // [FQN-7] … a JSON array by the grammar of RFC 8259, with nothing before or after it.
    if !text.starts_with('[') {
        return Err(Kind::ArgsNotArray.at(0));
    }
    check_depth(text)?;
    // `RawValue` checks only the grammar, and serde_json parses it without recursion.
    if let Err(error) = serde_json::from_str::<&RawValue>(text) {
        let lines = text.split_inclusive('\n').take(error.line().saturating_sub(1));
        let offset = lines.map(str::len).sum::<usize>() + error.column().saturating_sub(1);
        return Err(Kind::ArgsNotJson.at(offset.min(text.len())));
    }
    if !text.ends_with(']') {
        return Err(Kind::ArgsNotArray.at(text.trim_end().len()));
    }
    Ok(())
}

/// Returns whether a character is reserved, and so must be percent-encoded in a segment.
pub(super) const fn is_reserved(character: char) -> bool {
    matches!(character, '\0'..=' ' | '\x7f' | '"' | '%' | '*' | ':' | '[' | ']')
}

fn check_length(text: &str) -> Result<(), FqmnError> {
    // [FQN-5] An FQMN MUST NOT exceed `target-max` bytes, excluding arguments. This is checked
    // first, because it bounds all later work.
    if text.len() as u64 > limits::TARGET_MAX {
        return Err(Kind::TargetTooLong.at(text.len()));
    }
    Ok(())
}

/// An error at the start of `rest`.
struct SyntaxError<'a> {
    kind: Kind,
    rest: &'a str,
}

impl<'a> ParseError<&'a str> for SyntaxError<'a> {
    fn from_error_kind(rest: &'a str, _: ErrorKind) -> Self {
        // The parsers accept all unreserved input, so they stop only at a reserved byte or the end.
        let kind = match rest.bytes().next() {
            None | Some(b':') => Kind::EmptySegment,
            Some(byte) => Kind::Reserved(byte),
        };
        Self { kind, rest }
    }

    fn append(_: &'a str, _: ErrorKind, other: Self) -> Self {
        other
    }
}

type Parsed<'a> = IResult<&'a str, &'a str, SyntaxError<'a>>;

/// Splits `text` into its elements.
fn split_elements<'a>(
    text: &'a str,
    element: impl Parser<&'a str, Output = &'a str, Error = SyntaxError<'a>>,
) -> Result<Vec<&'a str>, FqmnError> {
    // [FQN-2] A parser MUST reject an empty segment, so `cut` forbids backtracking after a colon.
    let parsed = terminated(separated_list1(char(':'), cut(element)), eof).parse(text);
    match parsed {
        Ok((_, elements)) => Ok(elements),
        Err(Err::Error(error) | Err::Failure(error)) => {
            Err(error.kind.at(text.len() - error.rest.len()))
        }
        Err(Err::Incomplete(_)) => Err(Kind::EmptySegment.at(text.len())),
    }
}

// [FQN-1] A parser MUST reject an unencoded reserved byte in a segment.
// [FQN-2] A decoded segment is always UTF-8, because the input is and only ASCII can be encoded.
fn segment(input: &str) -> Parsed<'_> {
    recognize(many1_count(alt((take_while1(|c| !is_reserved(c)), encoded)))).parse(input)
}

fn encoded(input: &str) -> Parsed<'_> {
    let (digits, _) = char('%').parse(input)?;
    let fail = |kind| Err(Err::Failure(SyntaxError { kind, rest: input }));
    let parsed: Parsed<'_> = take_while_m_n(2, 2, |c: char| c.is_ascii_hexdigit()).parse(digits);
    let Ok((rest, digits)) = parsed else { return fail(Kind::BrokenEncoding) };
    let Ok(byte) = u8::from_str_radix(digits, 16) else { return fail(Kind::BrokenEncoding) };
    // [FQN-1] A parser MUST reject an encoded byte that is not reserved …
    if !is_reserved(char::from(byte)) {
        return fail(Kind::NeedlessEncoding(byte));
    }
    // [FQN-1] … and lower-case hexadecimal digits in an encoding.
    if digits.contains(|c: char| c.is_ascii_lowercase()) {
        return fail(Kind::LowerCaseEncoding(byte));
    }
    Ok((rest, digits))
}

fn wildcard(input: &str) -> Parsed<'_> {
    terminated(alt((tag(ANY_TAIL), tag(ANY_ELEMENT))), peek(alt((tag(":"), eof)))).parse(input)
}

/// Checks the rules on whole elements and returns the first opcode.
fn check_structure(elements: &[&str]) -> Result<Opcode, FqmnError> {
    let mut opcodes = Vec::new();
    let mut offset = 0;
    for (number, &element) in elements.iter().enumerate() {
        // [FQN-5] An FQMN MUST NOT exceed `target-segments-max` elements, including opcodes, …
        if number as u64 >= limits::TARGET_SEGMENTS_MAX {
            return Err(Kind::TooManyElements.at(offset));
        }
        // [FQN-3] A segment that is spelled like an opcode is an opcode.
        if let Some(opcode) = Opcode::from_name(element) {
            // [FQN-5] … or `target-depth-max` opcodes.
            if opcodes.len() as u64 >= limits::TARGET_DEPTH_MAX {
                return Err(Kind::TooDeep.at(offset));
            }
            let own = own_segment(opcode, number, elements).map_err(|kind| kind.at(offset))?;
            // [FQN-6] Two opcodes of one family MUST NOT be followed by the same segment.
            let family = read_form(opcode);
            if own.is_some() && opcodes.contains(&(family, own)) {
                return Err(Kind::Cycle.at(offset));
            }
            opcodes.push((family, own));
        } else if number == 0 {
            // [FQN-9] A node MUST NOT accept bare names or the legacy spelling on the wire.
            return Err(Kind::NoOpcode.at(0));
        } else if element.strip_prefix(OPCODE_PREFIX).is_some_and(|digits| !is_address(digits)) {
            // [FQN-3] A segment that starts with `0x` MUST be an opcode or an address.
            return Err(Kind::NotAnAddress.at(offset));
        }
        offset += element.len() + 1;
    }
    elements.first().and_then(|first| Opcode::from_name(first)).ok_or(Kind::NoOpcode.at(0))
}

/// Returns the segment directly after the opcode at `number`, or `None` if a wildcard or a
/// permitted opcode follows.
fn own_segment<'a>(
    opcode: Opcode,
    number: usize,
    elements: &[&'a str],
) -> Result<Option<&'a str>, Kind> {
    match elements.get(number + 1).copied() {
        // [FQN-2] A parser MUST reject an FQMN without a resource. Arguments do not count as one.
        None if number == 0 => Err(Kind::NoResource),
        // [FQN-4] An opcode MUST be followed by at least one segment that is not an opcode.
        None => Err(Kind::NoSegment),
        Some(next) if Opcode::from_name(next).is_some() => match opcode {
            // [FQN-4] As an exception, `0xE` and `0xEW` MAY be followed directly by an opcode.
            Opcode::E | Opcode::EW => Ok(None),
            _ => Err(Kind::NoSegment),
        },
        Some(ANY_ELEMENT | ANY_TAIL) => Ok(None),
        Some(next) => Ok(Some(next)),
    }
}

/// Returns whether the text after `0x` forms an address.
pub(crate) fn is_address(digits: &str) -> bool {
    digits.len() >= ADDRESS_DIGITS_MIN
        && digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

/// Checks the nesting depth by counting brackets outside strings. The JSON parser checks that they
/// match.
fn check_depth(args: &str) -> Result<(), FqmnError> {
    let mut depth = 0_u64;
    let mut in_string = false;
    let mut escaped = false;
    for (offset, byte) in args.bytes().enumerate() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = in_string,
            b'"' => in_string = !in_string,
            b'[' | b'{' if !in_string => depth += 1,
            b']' | b'}' if !in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > limits::ARGS_DEPTH_MAX {
            return Err(Kind::ArgsTooDeep.at(offset));
        }
    }
    Ok(())
}

/// Marks the start of the arguments. No element can start with `[`.
const ARGS_START: &str = ":[";

/// The wildcard for exactly one element.
pub(crate) const ANY_ELEMENT: &str = "*";

/// The wildcard for one or more elements at the end of a pattern.
pub(crate) const ANY_TAIL: &str = "**";

const ADDRESS_DIGITS_MIN: usize = 3;
