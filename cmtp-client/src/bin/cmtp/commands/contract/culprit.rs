//! Finds the line in a contract's own source that caused a forbidden instruction.
//!
//! The instruction is usually in a library. The culprit is then the line that calls the library.

use std::collections::HashMap;
use std::path::Path;

use addr2line::gimli::{Dwarf, EndianSlice, LittleEndian};
use wasmparser::{Operator, Parser, Payload, TypeRef};

use crate::child;

/// Returns `FILE:LINE` from a module's source map. The build needs Node.js anyway, so it parses the
/// map.
pub(super) fn by_source_map(module: &[u8], map: &Path) -> Option<String> {
    const SCRIPT: &str = r#"
        const [path, ...offsets] = process.argv.slice(1);
        const map = new (require("node:module").SourceMap)(JSON.parse(require("node:fs").readFileSync(path)));
        const own = offsets.map((it) => map.findEntry(0, +it)).find((it) => /^[^~]/.test(it.originalSource ?? ""));
        process.stdout.write(own ? `${own.originalSource}:${own.originalLine + 1}` : "");"#;
    let offsets = suspects(module).into_iter().take(10_000).map(|it| it.to_string());
    let output =
        child::command("node").args(["-e", SCRIPT]).arg(map).args(offsets).output().ok()?;
    String::from_utf8(output.stdout).ok().filter(|it| !it.is_empty())
}

/// Returns `FILE:LINE` within `directory`, from a module's DWARF sections.
pub(super) fn by_dwarf(module: &[u8], directory: &Path) -> Option<String> {
    let (directory, mut sections, mut code) = (directory.canonicalize().ok()?, HashMap::new(), 0);
    for payload in Parser::new(0).parse_all(module) {
        match payload.ok()? {
            Payload::CustomSection(section) => {
                sections.insert(section.name(), section.data());
            }
            Payload::CodeSectionStart { range, .. } => code = range.start,
            _ => {}
        }
    }
    let section = |name| EndianSlice::new(sections.get(name).unwrap_or(&&[][..]), LittleEndian);
    let dwarf = Dwarf::load(|id| Ok::<_, ()>(section(id.name()))).ok()?;
    let lines = addr2line::Context::from_dwarf(dwarf).ok()?;
    suspects(module).into_iter().find_map(|offset| {
        let mut frames =
            lines.find_frames(offset.checked_sub(code)? as u64).skip_all_loads().ok()?;
        std::iter::from_fn(|| frames.next().ok()?).find_map(|frame| {
            let site = frame.location?;
            let file = Path::new(site.file?).strip_prefix(&directory).ok()?;
            Some(format!("{}:{}", file.display(), site.line?))
        })
    })
}

/// Returns the offsets of forbidden instructions, then of their callers, breadth first.
fn suspects(module: &[u8]) -> Vec<usize> {
    let rejected = cmtp_contract::check(module).err().and_then(|it| it.offset);
    // Each is an offset, and the function that it is in.
    let (mut found, mut calls) = (Vec::new(), HashMap::<u32, Vec<_>>::new());
    let mut function = 0;
    for payload in Parser::new(0).parse_all(module).flatten() {
        if let Payload::ImportSection(imports) = &payload {
            let imports = imports.clone().into_iter().flatten();
            function = imports.filter(|it| matches!(it.ty, TypeRef::Func(_))).count() as u32;
        }
        let Payload::CodeSectionEntry(body) = payload else { continue };
        let Ok(mut operators) = body.get_operators_reader() else { break };
        while !operators.eof() {
            let site = (operators.original_position(), function);
            match operators.read() {
                Ok(Operator::Call { function_index }) => {
                    calls.entry(function_index).or_default().push(site)
                }
                Ok(_) if rejected == Some(site.0) => found.push(site),
                Ok(_) => {}
                Err(_simd) => {
                    found.push(site);
                    break;
                }
            }
        }
        function += 1;
    }
    let mut at = 0;
    while let Some(&(_, function)) = found.get(at) {
        found.extend(calls.remove(&function).unwrap_or_default());
        at += 1;
    }
    found.into_iter().map(|(offset, _)| offset).collect()
}
