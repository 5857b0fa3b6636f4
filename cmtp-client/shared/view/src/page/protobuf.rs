//! A Protobuf message as text, without its schema, in the form of `protoc --decode_raw`.

use data_encoding::HEXLOWER;

use crate::value::PrintableJson;

/// Returns a line for each field, or `None` unless `bytes` are a message. A long result is cut.
pub(super) fn fields(bytes: &[u8]) -> Option<String> {
    let mut text = String::new();
    write_fields(bytes, 0, &mut text)?;
    if text.len() > TEXT_MAX {
        text.truncate(text.floor_char_boundary(TEXT_MAX));
        text.push('…');
    }
    Some(text.trim_end().to_owned())
}

fn write_fields(mut rest: &[u8], depth: usize, text: &mut String) -> Option<()> {
    while !rest.is_empty() && text.len() <= TEXT_MAX {
        let tag = varint(&mut rest).filter(|tag| (1..1 << 29).contains(&(tag >> 3)))?;
        *text += &format!("{}{}: ", "  ".repeat(depth), tag >> 3);
        match tag & 7 {
            0 => *text += &varint(&mut rest)?.to_string(),
            1 => {
                *text +=
                    &format!("{:#018x}", u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?))
            }
            2 => {
                let length = usize::try_from(varint(&mut rest)?).ok()?;
                write_bytes(rest.split_off(..length)?, depth, text);
            }
            5 => {
                *text +=
                    &format!("{:#010x}", u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?))
            }
            _ => return None,
        }
        text.push('\n');
    }
    Some(())
}

/// Only the schema says whether such a field is a string, a message or bytes.
fn write_bytes(bytes: &[u8], depth: usize, text: &mut String) {
    let is_control = |it: char| it.is_control() && !it.is_ascii_whitespace();
    let string = str::from_utf8(bytes).ok().filter(|it| !it.contains(is_control));
    // Many messages begin with the tag of their first field, which is a line feed.
    if string.is_none_or(|it| it.starts_with('\n')) && depth < DEPTH_MAX {
        let mut inner = String::new();
        if write_fields(bytes, depth + 1, &mut inner).is_some() {
            *text += &format!("{{\n{inner}{}}}", "  ".repeat(depth));
            return;
        }
    }
    *text += &match string {
        Some(string) => {
            let start = &string[..string.floor_char_boundary(TEXT_MAX)];
            PrintableJson(&start.into()).to_string()
        }
        None if bytes.len() > BYTES_MAX => format!("{}…", HEXLOWER.encode(&bytes[..BYTES_MAX])),
        None => HEXLOWER.encode(bytes),
    };
}

fn varint(rest: &mut &[u8]) -> Option<u64> {
    let length = rest.iter().take(10).position(|byte| *byte < 0x80)? + 1;
    let bytes = rest.split_off(..length)?;
    Some(bytes.iter().rfold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

const TEXT_MAX: usize = 8_000;
const BYTES_MAX: usize = 32;
const DEPTH_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_shown_by_its_field_numbers() {
        for (bytes, expected) in [
            (&b"\x08\x96\x01\x12\x04Zo\xc3\xab"[..], Some("1: 150\n2: \"Zoë\"")),
            (b"\x1a\x05\x0a\x03tea\x25\0\0\x80\x3f", Some("3: {\n  1: \"tea\"\n}\n4: 0x3f800000")),
            (b"\x0a\x02\xff\xd8", Some("1: ffd8")),
            (b"\x0a\x03\"\n\\", Some(r#"1: "\"\n\\""#)),
            (b"\x0a\x05tea", None),
            (b"\0\0", None),
            (b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", None),
        ] {
            assert_eq!(fields(bytes).as_deref(), expected, "{bytes:?}");
        }
        assert!(
            fields(&b"\x08\x01".repeat(100_000))
                .is_some_and(|it| it.len() < 2 * TEXT_MAX && it.ends_with('…'))
        );
    }
}
