//! [WHD-6] The values of YAML that have further lines, which are indented more than their key.

use memchr::memchr;

/// Returns the content of the block scalar whose header, such as `!!binary |2- # comment`, `rest` begins with.
pub(super) fn block(rest: &[u8], column: usize) -> Option<&[u8]> {
    let (header, lines) = rest.split_at(line_length(rest)?);
    let mut words = header.split(|it| is_space(*it) || *it == b'\t').filter(|it| !it.is_empty());
    let indicator = words.find(|it| !matches!(it, [b'!' | b'&', ..]))?;
    let is_option = |word: &[u8]| word.iter().all(|it| matches!(it, b'-' | b'1'..=b'9'));
    let is_header = matches!(indicator, [b'|' | b'>', options @ ..] if is_option(options))
        && words.find(|it| !is_option(it)).is_none_or(|it| it.starts_with(b"#"));
    indented(lines, column).filter(|_| is_header)
}

/// Returns the plain scalar on the line after the one that `rest` ends, unless a structure begins there.
pub(super) fn next_line(rest: &[u8], column: usize) -> Option<&[u8]> {
    let mut lines = trim_spaces(rest);
    let end = rest.len().saturating_sub(GAP_MAX);
    while lines.len() > end {
        if lines.starts_with(b"#") {
            lines = &lines[line_length(lines)?..];
        }
        lines = indented(lines, column)?;
        if !lines.starts_with(b"#") {
            return (!is_key(lines) && !b"${[<".contains(lines.first()?)).then_some(lines);
        }
    }
    None
}

/// Returns the next line that has text, if `rest` begins with a line break and that text is beyond `column`.
pub(super) fn indented(rest: &[u8], column: usize) -> Option<&[u8]> {
    rest.first().filter(|it| matches!(it, b'\r' | b'\n'))?;
    let mut gap = rest.iter().take(GAP_MAX).take_while(|it| it.is_ascii_whitespace()).count();
    let line = rest[..gap].iter().rposition(|it| *it == b'\n')? + 1;
    if gap == line {
        gap += rest[gap..].iter().take(GAP_MAX).take_while(|it| is_space(**it)).count();
    }
    (gap - line > column && gap < rest.len()).then(|| &rest[gap..])
}

/// Returns the length of the white space and the first byte of a line that is not beyond `column`, if `text` ends
/// with them.
pub(super) fn closer(text: &[u8], column: usize) -> Option<usize> {
    // A piece may end within the escape of a space.
    let is_blank = |it: u8| it.is_ascii_whitespace() || is_space(it) || b"\\%&".contains(&it);
    let (_, before) = text.split_last().filter(|it| !is_blank(*it.0))?;
    let spaces = before.iter().rev().take_while(|it| is_space(**it)).count();
    let lines = before[..before.len() - spaces].strip_suffix(b"\n")?;
    (spaces <= column).then(|| text.len() - lines.trim_ascii_end().len())
}

/// Returns the column of the key after `before`, and the byte before its indentation and the dashes of lists.
pub(super) fn indentation(before: &[u8]) -> (usize, Option<u8>) {
    let column =
        before.iter().rev().take(GAP_MAX).take_while(|it| is_space(**it) || **it == b'-').count();
    (column, before[..before.len() - column].last().copied())
}

pub(super) fn trim_spaces(bytes: &[u8]) -> &[u8] {
    &bytes[bytes.iter().take_while(|it| is_space(**it)).count()..]
}

/// A form has `+` for a space.
pub(super) const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'+')
}

/// Returns whether a line begins with a key. Masking cannot change that, because no secret begins within a key.
fn is_key(line: &[u8]) -> bool {
    let is_in_key =
        |it: &&u8| it.is_ascii_alphanumeric() || !it.is_ascii() || b"_-./\"' +".contains(it);
    let length = line.iter().take(GAP_MAX).take_while(is_in_key).count();
    matches!(line[length..], [b':', next, ..] if next.is_ascii_whitespace() || is_space(next))
}

/// Returns the length of the first line without its break, unless it is long or has none.
fn line_length(bytes: &[u8]) -> Option<usize> {
    let end = memchr(b'\n', &bytes[..bytes.len().min(GAP_MAX)])?;
    Some(end - usize::from(bytes[..end].ends_with(b"\r")))
}

/// Bytes of comments or white space between a key and its value. The limit keeps the search linear.
pub(super) const GAP_MAX: usize = 256;
