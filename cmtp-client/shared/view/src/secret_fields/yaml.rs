//! [WHD-6] The values of YAML that have no quotes, or further lines that are indented more than their key.

use memchr::memchr;

use crate::secret_fields::skip_backslashes;

/// Returns whether `rest` begins with a value without quotes, and not with a comment, a structure or a line break.
pub(super) fn starts_scalar(rest: &[u8]) -> bool {
    rest.first().is_some_and(|it| !b"{[#\"'\r\n".contains(it))
}

/// Like [`starts_scalar`], within braces or brackets. There an escape may stand for a quote or for white space.
pub(super) fn starts_flow_scalar(rest: &[u8]) -> bool {
    match skip_backslashes(rest) {
        [] | [b'"' | b'\'', ..] | [b'&', b'#' | b'a' | b'q', ..] | [b'%', b'2' | b'5', ..] => false,
        [b'u']
        | [b'u', b'0']
        | [b'u', b'0', b'0', ..]
        | [b'n' | b'r' | b't', b' ' | b'+' | b'\\' | b'%' | b'&', ..] => rest[0] != b'\\',
        _ => starts_scalar(rest) && !b",]}&%".contains(&rest[0]),
    }
}

/// Returns whether the value that `rest` begins with is a keyword, a placeholder or a variable that has this `name`.
pub(super) fn is_code(rest: &[u8], name: &[u8]) -> bool {
    let rest = &rest[..rest.len().min(GAP_MAX)];
    let length = rest.iter().take_while(|it| it.is_ascii_alphanumeric() || b"_.$".contains(it));
    let (word, after) = rest.split_at(length.count());
    if word == b"$" && matches!(after, [b'{' | b'(', ..]) {
        let line = &rest[..line_length(rest).unwrap_or(rest.len())];
        return line.ends_with(if after[0] == b'{' { b"}" } else { b")" });
    }
    let (path, last) = word.split_at(word.len().saturating_sub(name.len()));
    let is_variable = last.eq_ignore_ascii_case(name)
        && match path {
            // On a line of its own, it is a bad password.
            [] => matches!(after, [b',' | b'}' | b' ' | b')', ..]),
            _ => path.starts_with(b"$") || path.ends_with(b"."),
        };
    let is_whole = trim_spaces(after).first().is_none_or(|it| b",;)}\r\n".contains(it));
    is_whole && (is_variable || KEYWORDS.iter().any(|it| word == it.as_bytes()))
}

/// Returns the length of the backslash, the line break and the indentation that wrap a string in double quotes.
pub(super) fn wrap_length(bytes: &[u8]) -> Option<usize> {
    let line = bytes.strip_prefix(b"\\\n").or_else(|| bytes.strip_prefix(b"\\\r\n"))?;
    Some(bytes.len() - line.len() + line.iter().take(GAP_MAX).take_while(|it| **it == b' ').count())
}

/// Returns whether the last line of `before` has only the start of a key, and may continue such a string.
pub(super) fn is_wrapped(before: &[u8]) -> bool {
    let is_in_key = |it: &&u8| it.is_ascii_alphanumeric() || b" _-.".contains(it);
    let length = before.iter().rev().take(GAP_MAX).take_while(is_in_key).count();
    matches!(before[..before.len() - length], [.., b'\\', b'\n'] | [.., b'\\', b'\r', b'\n'])
}

/// Returns the content of the block scalar whose header, such as `!!binary |2- # comment`, `rest` begins with.
pub(super) fn block(rest: &[u8], column: usize) -> Option<&[u8]> {
    let (header, lines) = rest.split_at(line_length(rest)?);
    let mut words = header.split(|it| is_space(*it) || *it == b'\t').filter(|it| !it.is_empty());
    let indicator = words.find(|it| !matches!(it, [b'!' | b'&', ..]))?;
    let is_option = |word: &[u8]| word.iter().all(|it| matches!(it, b'-' | b'1'..=b'9'));
    let is_header = !rest.starts_with(b"+")
        && matches!(indicator, [b'|' | b'>', options @ ..] if is_option(options))
        && words.find(|it| !is_option(it)).is_none_or(|it| it.starts_with(b"#"));
    indented(lines, column).filter(|_| is_header)
}

/// Returns the plain scalar or the list on the line after the one that `rest` ends, unless a structure begins there.
pub(super) fn next_line(rest: &[u8], column: usize) -> Option<&[u8]> {
    let mut lines = rest;
    let end = rest.len().saturating_sub(GAP_MAX);
    while lines.len() > end {
        if lines.starts_with(b"#") {
            lines = &lines[line_length(lines)?..];
        }
        let (spaces, text) = next_text(lines)?;
        match text {
            [b'#', ..] => lines = text,
            [b'-', space @ (b' ' | b'+'), item @ ..] => {
                return (spaces >= column && !is_key(item, *space)).then_some(item);
            }
            [b'-', b'\n', item @ ..] => {
                let item = trim_spaces(item);
                return (spaces >= column && !is_key(item, b' ')).then_some(item);
            }
            _ => {
                let space = lines[lines.len() - text.len() - 1];
                let is_scalar = !is_key(text, space) && !b"${[<".contains(text.first()?);
                return (spaces > column && is_scalar).then_some(text);
            }
        }
    }
    None
}

/// Returns the next line that has text, if `rest` begins with a line break and that text is beyond `column`.
pub(super) fn indented(rest: &[u8], column: usize) -> Option<&[u8]> {
    next_text(rest).filter(|it| it.0 > column).map(|it| it.1)
}

/// Returns the next line, if it continues the one that ends between `before` and `rest`.
///
/// YAML folds the long lines of a string at a space, in single quotes or after `>`, and indents all lines alike.
pub(super) fn folded<'a>(before: &[u8], rest: &'a [u8]) -> Option<&'a [u8]> {
    let spaces = rest.len() - trim_spaces(rest).len();
    let rest = &rest[spaces..];
    let line = rest.strip_prefix(b"\n").or_else(|| rest.strip_prefix(b"\r\n"))?;
    let space = *line.first().filter(|it| is_space(**it))?;
    let text = trim_spaces(line);
    let word = text.iter().take(WIDTH).take_while(|it| **it != space && **it != b'\n').count();
    let is_full =
        before.iter().rev().take(WIDTH).take_while(|it| **it != b'\n').count() + spaces + word
            >= WIDTH;
    let is_structure = matches!(text, [] | [b'\r' | b'\n', ..] | [b'-' | b'#', b' ' | b'+', ..]);
    // A piece may end within the word.
    let is_full = is_full || word == text.len() && before.ends_with(b":");
    (is_full && !is_structure && !is_key(text, space)).then_some(text)
}

/// Returns the column and the start of the next text, if `rest` begins with a line break.
fn next_text(rest: &[u8]) -> Option<(usize, &[u8])> {
    rest.first().filter(|it| matches!(it, b'\r' | b'\n'))?;
    let mut gap = rest.iter().take(GAP_MAX).take_while(|it| it.is_ascii_whitespace()).count();
    let line = rest[..gap].iter().rposition(|it| *it == b'\n')? + 1;
    if gap == line {
        gap += rest[gap..].iter().take(GAP_MAX).take_while(|it| is_space(**it)).count();
    }
    (gap < rest.len()).then(|| (gap - line, &rest[gap..]))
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
    &bytes[bytes.iter().take_while(|it| is_space(**it) && **it == bytes[0]).count()..]
}

/// A form has `+` for a space.
pub(super) const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'+')
}

/// Returns whether a line begins with a key. Masking cannot change that, because no secret begins within a key.
fn is_key(line: &[u8], space: u8) -> bool {
    let is_in_key =
        |it: &&u8| it.is_ascii_alphanumeric() || !it.is_ascii() || b"_-./\"' +".contains(it);
    let length = line.iter().take(GAP_MAX).take_while(is_in_key).count();
    let quote = line.first().filter(|it| b"\"'".contains(it));
    let quotes = line[..length].iter().filter(|it| Some(*it) == quote).count();
    let is_open = quotes % if line.starts_with(b"''") { 4 } else { 2 } != 0;
    length > 0
        && !is_open
        && matches!(line[length..], [b':', next, ..] if next.is_ascii_whitespace() || next == space)
}

/// Returns the length of the first line without its break, unless it is long or has none.
fn line_length(bytes: &[u8]) -> Option<usize> {
    let end = memchr(b'\n', &bytes[..bytes.len().min(GAP_MAX)])?;
    Some(end - usize::from(bytes[..end].ends_with(b"\r")))
}

/// The values of JSON that have no quotes, and the types of strings in source code.
const KEYWORDS: [&str; 7] = ["null", "true", "false", "None", "str", "string", "String"];
/// Bytes of a line and the next word, from which the libraries for YAML fold it.
const WIDTH: usize = 78;
/// Bytes of comments or white space between a key and its value. The limit keeps the search linear.
pub(super) const GAP_MAX: usize = 256;
