//! The formats of a request: `ID;TARGET;BODY`, a row of a table with a header, and JSON.

use cmtp_codec::Fqmn;
use serde::Deserialize;
use serde_json::value::RawValue;

/// The request that a line describes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Command {
    /// The producer's ID for the request.
    pub(super) id: String,
    pub(super) target: Fqmn,
    pub(super) body: Option<String>,
    /// A warning, if the body may not be what the producer meant.
    pub(super) doubt: Option<&'static str>,
}

/// The way in which the lines of a file are split into fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Layout {
    /// No header: ID, target, and the rest of the line as the body.
    #[default]
    Plain,
    /// The same order under a header, so quotes around a body are always those of CSV.
    Headed { has_unknown_column: bool },
    /// CSV with the columns in any order.
    Table(Columns),
}

/// The columns that a header names, by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Columns {
    separator: u8,
    count: usize,
    id: Option<usize>,
    target: usize,
    body: Option<usize>,
    /// The first named column that is none of these.
    unknown: Option<String>,
}

/// The reason why a line is not a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Invalid {
    /// A quoted field may continue on the next line.
    OpenQuote,
    /// A field has text after its closing quote.
    StrayQuote,
    Other(String),
}

impl Layout {
    /// The layout that `line` announces, if it is a header: a line with a column `target` or
    /// `fqmn`.
    pub(super) fn of_header(line: &str) -> Option<Self> {
        let separator = line.bytes().find(|byte| SEPARATORS.contains(byte)).unwrap_or(b';');
        let mut names = fields(line, separator).ok()?;
        names.iter_mut().for_each(|name| *name = name.trim().to_lowercase());
        let find = |known: &[&str]| names.iter().position(|name| known.contains(&name.as_str()));
        let target = find(&["target", "fqmn"])?;
        let body = find(&["body"]).or_else(|| find(&["value", "data", "payload"]));
        let id = find(&["id"]).or((target > 0 && body != Some(0)).then_some(0));
        let is_plain_order = id == Some(0) && target == 1;
        if is_plain_order && (names.len() == 2 || names.len() == 3 && !names[2].is_empty()) {
            return Some(Self::Headed { has_unknown_column: names.len() == 3 && body.is_none() });
        }
        let is_known = |index| [id, Some(target), body].contains(&Some(index));
        let mut named = names.iter().enumerate().filter(|(_, name)| !name.is_empty());
        let unknown = named.find(|(index, _)| !is_known(*index)).map(|(_, name)| name.clone());
        Some(Self::Table(Columns { separator, count: names.len(), id, target, body, unknown }))
    }

    /// Returns whether this is a table, and `line` is a request with exactly its columns.
    pub(super) fn is_table_of(&self, line: &str) -> bool {
        let Self::Table(columns) = self else { return false };
        // A quoted body may continue on the next line.
        let whole = |line: &str| {
            fields(line, columns.separator).is_ok_and(|it| it.len() == columns.count)
                && columns.parse(line).is_ok()
        };
        whole(line) || columns.parse(line) == Err(Invalid::OpenQuote)
    }

    /// Parses a line that is not [blank](is_blank).
    pub(super) fn parse(&self, line: &str) -> Result<Command, Invalid> {
        // An ID may start with a brace, as GUIDs do.
        let is_json =
            line.trim_start().strip_prefix('{').is_some_and(|it| it.trim_start().starts_with('"'));
        match self {
            Self::Table(columns) => columns.parse(line),
            _ if is_json => parse_json(line),
            Self::Plain => parse_positional(line.trim_start(), false),
            Self::Headed { has_unknown_column } => {
                let mut command = parse_positional(line.trim_start(), true)?;
                if *has_unknown_column && command.body.is_some() {
                    command.doubt = Some(UNKNOWN_COLUMN);
                }
                Ok(command)
            }
        }
    }
}

impl Columns {
    fn parse(&self, line: &str) -> Result<Command, Invalid> {
        let fields = fields(line, self.separator)?;
        if fields.iter().skip(self.count).any(|field| !field.is_empty()) {
            return Err(Invalid::Other(format!(
                "{} fields, but the header has {}; quote a field that contains the separator",
                fields.len(),
                self.count
            )));
        }
        let field = |index: Option<usize>| fields.get(index?).cloned();
        let target = parse_target(&field(Some(self.target)).unwrap_or_default())?;
        // A write without a body deletes, so the body must not be overlooked.
        if let (true, None, Some(unknown)) = (target.is_write(), self.body, &self.unknown) {
            return Err(Invalid::Other(format!(
                "the header has a column {unknown:?} but no column \"body\"; rename or remove it"
            )));
        }
        let id = field(self.id).unwrap_or_default();
        Ok(Command { id, target, body: field(self.body), doubt: None })
    }
}

impl Invalid {
    pub(super) fn into_reason(self) -> String {
        match self {
            Self::OpenQuote => "a quoted field has no closing quote".to_owned(),
            Self::StrayQuote => {
                "text after a closing quote; quote the whole field and double its quotes".to_owned()
            }
            Self::Other(reason) => reason,
        }
    }
}

/// Returns whether a line is empty, or an empty row of a spreadsheet.
pub(super) fn is_blank(line: &str) -> bool {
    line.chars().all(|it| it.is_whitespace() || u8::try_from(it).is_ok_and(is_separator))
}

fn is_separator(byte: u8) -> bool {
    SEPARATORS.contains(&byte)
}

fn parse_target(text: &str) -> Result<Fqmn, Invalid> {
    Fqmn::parse(text).map_err(|error| Invalid::Other(format!("{text:?} is not a target: {error}")))
}

/// A request in JSON. Unknown members are errors: a write with a misspelled `body` would delete the
/// key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonLine<'a> {
    #[serde(borrow)]
    id: Option<&'a RawValue>,
    target: String,
    #[serde(borrow)]
    body: Option<&'a RawValue>,
}

fn parse_json(line: &str) -> Result<Command, Invalid> {
    let invalid = |error| Invalid::Other(format!("invalid JSON request: {error}"));
    let json: JsonLine<'_> = serde_json::from_str(line).map_err(invalid)?;
    let text = |value: &RawValue| match value.get() {
        string if string.starts_with('"') => serde_json::from_str(string).map_err(invalid),
        other => Ok(other.to_owned()),
    };
    let id = json.id.map(text).transpose()?.unwrap_or_default();
    let body = json.body.map(text).transpose()?;
    Ok(Command { id, target: parse_target(&json.target)?, body, doubt: None })
}

/// Parses `ID;TARGET;BODY`. Unlike in CSV, arguments and the body may contain an unquoted
/// separator.
fn parse_positional(line: &str, is_csv: bool) -> Result<Command, Invalid> {
    let expected = || Invalid::Other("expected ID;TARGET, such as 17;0xS:hello:[\"Ada\"]".into());
    let start = quoted_length(line).unwrap_or(0);
    let index = start + line.bytes().skip(start).position(is_separator).ok_or_else(expected)?;
    let separator = char::from(line.as_bytes()[index]);
    let (id, (target, body)) = (line[..index].trim(), split_target(&line[index + 1..], separator));
    let (target, body) = (target.trim(), body.map(str::trim));
    // A tab at the end of a line is only white space, except where a missing body would delete a
    // key.
    let is_put = target.trim_start_matches('"').starts_with("0xSW:") && !target.contains('[');
    let body = body.filter(|body| is_put || separator != '\t' || !body.is_empty());
    let doubt = match body {
        Some(body) if body.starts_with('"') && quoted_length(body).is_none() => {
            if is_csv {
                return Err(Invalid::OpenQuote);
            }
            Some(OPEN_QUOTE)
        }
        Some(body) if body.ends_with(separator) => Some(TRAILING_SEPARATOR),
        _ => None,
    };
    // Without a sign of CSV, quotes that CSV would not need belong to the body, as those of a JSON
    // string do.
    let is_csv = is_csv || target.starts_with('"') || id.starts_with('"');
    let needs_quotes = |text: &String| {
        // Excel also quotes commas in tab-separated files.
        let special = [separator, '"', '\n', if separator == '\t' { ',' } else { '"' }];
        text.is_empty() || text.contains(special) || text.trim() != text
    };
    let body = body.map(|body| {
        unquote(body).filter(|it| is_csv || needs_quotes(it)).unwrap_or_else(|| body.to_owned())
    });
    let text = |field: &str| unquote(field).unwrap_or_else(|| field.to_owned());
    Ok(Command { id: text(id), target: parse_target(&text(target))?, body, doubt })
}

/// Splits at the first separator outside the target's quotes and arguments.
fn split_target(rest: &str, separator: char) -> (&str, Option<&str>) {
    let (mut is_quoted, mut is_escaped, mut depth) = (false, false, 0_u32);
    let end = rest.find(|character: char| {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' if is_quoted && depth > 0 => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            '[' | '{' if !is_quoted => depth += 1,
            ']' | '}' if !is_quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
        character == separator && !is_quoted && depth == 0
    });
    end.map_or((rest, None), |end| (&rest[..end], Some(&rest[end + 1..])))
}

/// The length of the quoted CSV field that `text` starts with.
fn quoted_length(text: &str) -> Option<usize> {
    let mut rest = text.strip_prefix('"')?;
    loop {
        let (_, after) = rest.split_once('"')?;
        match after.strip_prefix('"') {
            Some(after_escape) => rest = after_escape,
            None => return Some(text.len() - after.len()),
        }
    }
}

/// The content of `text`, if all of it is one quoted CSV field.
fn unquote(text: &str) -> Option<String> {
    let is_quoted = quoted_length(text) == Some(text.len());
    is_quoted.then(|| text[1..text.len() - 1].replace("\"\"", "\""))
}

/// The fields of a CSV record, without spaces around unquoted ones.
fn fields(line: &str, separator: u8) -> Result<Vec<String>, Invalid> {
    let mut reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .delimiter(separator)
        // The line has no ending, and a CR in it is data. This byte is not in UTF-8.
        .terminator(csv::Terminator::Any(0xff))
        .from_reader(line.as_bytes());
    let mut record = csv::StringRecord::new();
    reader.read_record(&mut record).map_err(|error| Invalid::Other(error.to_string()))?;
    // The crate accepts malformed quoting and changes the text, so compare each field with its
    // source.
    let (mut rest, mut fields) = (line, Vec::new());
    for field in &record {
        let is_quoted = rest.starts_with('"');
        let length =
            if is_quoted { quoted_length(rest).ok_or(Invalid::OpenQuote)? } else { field.len() };
        let (source, after) = rest.split_at_checked(length).ok_or(Invalid::StrayQuote)?;
        let (padding, after) = after.split_once(char::from(separator)).unwrap_or((after, ""));
        if !padding.trim().is_empty() {
            return Err(Invalid::StrayQuote);
        }
        let source = source.trim();
        fields.push(match unquote(source) {
            Some(content) => content,
            None if source.starts_with('"') => {
                return Err(Invalid::Other(
                    "a space before a quoted field; remove the space".to_owned(),
                ));
            }
            None => source.to_owned(),
        });
        rest = after;
    }
    Ok(fields)
}

const SEPARATORS: [u8; 3] = *b";\t,";
const UNKNOWN_COLUMN: &str =
    "the third column is sent as the body; if that is right, name it \"body\"";
const OPEN_QUOTE: &str = "the body is sent with an opening quote that is not closed; for a body that spans lines, add the header id;target;body";
const TRAILING_SEPARATOR: &str = "the body is sent with the separator at its end; if that is an empty column, remove it, or else quote the body";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn parse(header: &str, line: &str) -> Result<Command, String> {
        let layout = Layout::of_header(header).unwrap_or_default();
        layout.parse(line).map_err(Invalid::into_reason)
    }

    fn command(target: &str, body: Option<&str>) -> Result<Command, String> {
        let target = Fqmn::parse(target).unwrap();
        Ok(Command { id: "7".to_owned(), target, body: body.map(str::to_owned), doubt: None })
    }

    #[test]
    fn arguments_may_contain_quotes_and_separators() {
        for line in [
            "7;0xS:hello:[\"Ada\"]",
            "  7 ; 0xS:hello:[\"Ada\"]  ",
            "7\t0xS:hello:[\"Ada\"]",
            "7\t0xS:hello:[\"Ada\"]\t",
            "7,0xS:hello:[\"Ada\"]",
            "7;\"0xS:hello:[\"\"Ada\"\"]\"",
            r#"{"id": 7, "target": "0xS:hello:[\"Ada\"]"}"#,
        ] {
            assert_eq!(parse("", line), command("0xS:hello:[\"Ada\"]", None), "{line}");
        }
        for target in [r#"0xSW:a:["x;y]",1]"#, r#"0xSW:a:["5\";"]"#] {
            assert_eq!(parse("", &format!("7;{target};{{}}")), command(target, Some("{}")));
        }
    }

    #[test]
    fn a_body_loses_only_the_quotes_of_csv() {
        for (header, line, body) in [
            ("", "7;0xSW:a;a;b,c", "a;b,c"),
            ("", r#"7;0xSW:a;"a" and "b""#, r#""a" and "b""#),
            ("", r#"7;0xSW:a;"text""#, r#""text""#),
            ("", r#"7,0xSW:a,"1,5""#, "1,5"),
            ("", r#"7;0xSW:a;"""text""""#, r#""text""#),
            ("", r#""7";"0xSW:a";"text""#, "text"),
            ("id;target;body", r#"7;0xSW:a;"text""#, "text"),
            ("id,fqmn", r#"7,0xSW:a,{"a":1,"b":["c,"]}"#, r#"{"a":1,"b":["c,"]}"#),
            ("Body ;TARGET;id", r#"" a;""b""" ;0xSW:a;7"#, r#" a;"b""#),
            ("id;target;body;remarks", r#"7; 0xSW:a; "blue";checked"#, "blue"),
            ("id;target;body;", "7;0xSW:a;blue;", "blue"),
            ("", r#"{"id": "7", "target": "0xSW:a", "body": "\"a\"\n"}"#, "\"a\"\n"),
            ("", r#"{"id": "7", "target": "0xSW:a", "body": [1.10]}"#, "[1.10]"),
        ] {
            assert_eq!(parse(header, line), command("0xSW:a", Some(body)), "{line}");
        }
    }

    #[test]
    fn an_ambiguous_line_is_invalid() {
        for (header, line, says) in [
            ("", "0xS:hello", "ID;TARGET"),
            ("", "7;0xS:hello:[", "is not a target"),
            ("", r#"{"target": "0xSW:a", "bdoy": 1}"#, "bdoy"),
            ("id;target;body", "7;0xSW:a;\"open", "no closing quote"),
            ("target;body", r#"0xSW:a;"a" and "b""#, "after a closing quote"),
            ("target;body", "0xSW:a;a;b", "3 fields"),
            ("target,body,x", r#"0xSW:a, "a,b""#, "remove the space"),
            ("target;id;inhalt", "0xSW:a;7;blau", "\"inhalt\""),
        ] {
            let reason = parse(header, line).unwrap_err();
            assert!(reason.contains(says), "{line}: {reason}");
        }
    }
}
