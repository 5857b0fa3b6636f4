//! WebAssembly for contract tests: modules that `tests/run` built, and misbehaving modules.

use std::path::PathBuf;

use cmtp_spec::Status;

/// A module that `tests/run contracts` has built.
///
/// # Panics
/// If it has not.
pub fn built(name: &str) -> Vec<u8> {
    let folder =
        PathBuf::from(std::env::var("CMTP_CONTRACTS").expect("run by tests/run contracts"));
    std::fs::read(folder.join(format!("{name}.wasm"))).expect(name)
}

/// A contract whose `execute` and `query` run `code`, with `more` before its own fields.
///
/// # Panics
/// If the arguments are not valid WebAssembly text.
pub fn module(more: &str, code: &str) -> Vec<u8> {
    wat::parse_str(text(more, code)).unwrap_or_else(|error| panic!("{error:.300}"))
}

/// Regions are at 16 (a response), 32 (a query result) and 48 (for the host). `$at` builds one.
fn text(more: &str, code: &str) -> String {
    format!(
        r#"(module {more}
        (memory (export "memory") 8)
        (data (i32.const 16) "\40\00\00\00\09\00\00\00\09\00\00\00")
        (data (i32.const 32) "\50\00\00\00\09\00\00\00\09\00\00\00")
        (data (i32.const 48) "\00\00\01\00\00\00\05\00")
        (data (i32.const 64) "{{\"ok\":{{}}}}") (data (i32.const 80) "{{\"ok\":\"\"}}")
        (func $at (param $region i32) (param $offset i32) (param $length i32) (result i32)
            (i32.store (local.get $region) (local.get $offset))
            (i32.store offset=8 (local.get $region) (local.get $length)) (local.get $region))
        (func $code (local $i i32) {code})
        (func (export "interface_version_8"))
        (func (export "allocate") (param i32) (result i32) (i32.const 48))
        (func (export "instantiate") (param i32 i32 i32) (result i32) (i32.const 16))
        (func (export "execute") (param i32 i32 i32) (result i32) (call $code) (i32.const 16))
        (func (export "query") (param i32 i32) (result i32) (call $code) (i32.const 32)))"#
    )
}

/// A description, the module, and the expected status of its deployment or, if it deploys, of a
/// call.
pub type Hostile = (String, Vec<u8>, Status);

/// Returns modules that every engine rejects or stops in the same way.
pub fn hostile() -> Vec<Hostile> {
    [exhausting(), storming(), failing(), forbidden(), malformed()].concat()
}

/// Returns valid modules that expand enormously when compiled.
pub fn compile_bombs() -> Vec<Hostile> {
    let locals = format!("(local{})", " i32".repeat(1000));
    let each = |of: &dyn Fn(usize) -> String, count| (0..count).map(of).collect::<String>();
    let used = each(&|it| format!("(i32.store (local.get {it}) (local.get {it}))"), 1000);
    let set =
        |it: usize| format!("(local.set {} (i32.load (local.get {})))", it % 1000, (it + 7) % 1000);
    let branches = each(&|it| format!("(if (local.get {}) (then {}))", it % 999, set(it)), 60_000);
    let loops =
        each(&|it| format!("(loop {} (br_if 0 (local.get {})))", set(it), it % 999), 60_000);
    let bomb = |(name, code): (&str, String)| {
        (name.to_owned(), module("", &format!("{locals} {code} {used}")), Status::CODE_REFUSED)
    };
    [("branches over many locals", branches), ("loops over many locals", loops)].map(bomb).into()
}

fn case(more: &str, code: &str, status: Status) -> Hostile {
    (format!("{more:.120} {code:.160}"), module(more, code), status)
}

fn endless(code: &str) -> String {
    format!("(loop $on {code} (local.set $i (i32.add (local.get $i) (i32.const 1))) (br $on))")
}

fn import(name: &str, parameters: usize, result: &str) -> String {
    format!(
        r#"(import "env" "{name}" (func $host (param{}) (result {result})))"#,
        " i32".repeat(parameters)
    )
}

fn region(offset: u32, length: u32) -> String {
    format!(
        "(call $at (i32.const {}) (i32.const {offset}) (i32.const {length}))",
        128 + length % 7 * 16
    )
}

fn exhausting() -> Vec<Hostile> {
    let table = "(table 20000 funcref) (elem (i32.const 0) $code)";
    let mut loops = vec![
        String::new(),
        "(drop (i64.div_u (i64.const -1) (i64.const 7)))".to_owned(),
        "(i64.store16 (i32.and (local.get $i) (i32.const 7)) (i64.const 1))".to_owned(),
        "(drop (i32.load8_u (i32.and (local.get $i) (i32.const 7))))".to_owned(),
        "(block (block (br_table 0 1 (local.get $i))))".to_owned(),
        "(table.fill (i32.const 0) (ref.null func) (i32.const 20000))".to_owned(),
    ];
    for size in [64, 4096, 250_000] {
        loops.push(format!("(memory.fill (i32.const 999) (local.get $i) (i32.const {size}))"));
        loops.push(format!("(memory.copy (i32.const 999) (i32.const 0) (i32.const {size}))"));
    }
    let mut all: Vec<_> =
        loops.iter().map(|it| case(table, &endless(it), Status::OUT_OF_FUEL)).collect();
    for pages in [1, 2, 7, 100, 248, 249, 1000, 65_528] {
        let code = endless(&format!("(drop (memory.grow (i32.const {pages})))"));
        all.push(case("", &code, Status::OUT_OF_MEMORY));
    }
    for call in ["(call $code)", "(call_indirect (i32.const 0))", "(call $other)"] {
        for locals in [0, 30, 1000] {
            let code = format!("(local{}) {call}", " i64".repeat(locals));
            all.push(case(&format!("{table} (func $other (call $code))"), &code, Status::TOO_DEEP));
        }
    }
    for code in
        [&endless(""), "(call $code)", "unreachable", "(drop (memory.grow (i32.const 300)))"]
    {
        all.push(case("(start $code)", code, Status::CODE_REFUSED));
    }
    all
}

fn storming() -> Vec<Hostile> {
    let (key, large, none) = (region(64, 4), region(0, 250_000), "(i32.const 0)");
    let fresh = format!(
        "(block (result i32) (i32.store (i32.const 999) (local.get $i)) {})",
        region(999, 4)
    );
    let signed = [region(0, 32), region(0, 64), region(0, 33)].concat();
    let (budget, fuel) = (Status::OVER_BUDGET, Status::OUT_OF_FUEL);
    let storms = [
        ("db_read", 1, "i32", key.clone(), budget),
        ("db_read", 1, "i32", fresh.clone(), budget),
        ("db_read", 1, "i32", large.clone(), budget),
        ("db_write", 2, "", format!("{fresh} {}", region(0, 1)), budget),
        ("db_write", 2, "", format!("{fresh} {large}"), budget),
        ("db_write", 2, "", format!("{key} {large}"), fuel),
        ("db_write", 2, "", format!("{key} {}", region(0, 300_000)), budget),
        ("db_remove", 1, "", fresh, fuel),
        ("db_scan", 3, "i32", format!("{none} {none} (i32.const 2)"), budget),
        ("db_scan", 3, "i32", none.repeat(3), Status::BAD_REQUEST),
        ("db_next", 1, "i32", none.to_owned(), Status::BAD_REQUEST),
        ("addr_validate", 1, "i32", key.clone(), budget),
        ("addr_validate", 1, "i32", large.clone(), fuel),
        ("debug", 1, "", key.clone(), budget),
        ("debug", 1, "", large.clone(), fuel),
        ("debug", 1, "", "(i32.const -1)".to_owned(), Status::BAD_REQUEST),
        ("debug", 1, "", region(u32::MAX, 9), Status::BAD_REQUEST),
        ("abort", 1, "", large.clone(), Status::BAD_REQUEST),
        ("query_chain", 1, "i32", key, Status::BAD_REQUEST),
        ("query_chain", 1, "i32", region(64, 9), budget),
        ("ed25519_verify", 3, "i32", signed.clone(), fuel),
        ("secp256k1_verify", 3, "i32", signed.clone(), fuel),
        ("secp256r1_recover_pubkey", 3, "i64", signed, fuel),
        ("ed25519_batch_verify", 3, "i32", region(99_999, 250_000).repeat(3), fuel),
        ("bls12_381_aggregate_g1", 2, "i32", none.repeat(2), Status::NOT_IMPLEMENTED),
    ];
    let storm = |(name, parameters, result, arguments, status): (_, _, &str, _, _)| {
        let code =
            format!("(call $host {arguments}) {}", if result.is_empty() { "" } else { "drop" });
        case(&import(name, parameters, result), &endless(&code), status)
    };
    storms.map(storm).into()
}

fn failing() -> Vec<Hostile> {
    let traps = [
        "unreachable",
        "(drop (i32.div_s (i32.const 1) (local.get $i)))",
        "(drop (i32.div_s (i32.const 0x80000000) (i32.const -1)))",
        "(drop (i64.load (i32.const -4)))",
        "(i32.store (i32.const 524286) (i32.const 1))",
        "(memory.fill (i32.const 524000) (i32.const 0) (i32.const 999))",
        "(call_indirect (i32.const 0))",
        "(call_indirect (i32.const 9))",
        "(i32.store (i32.const 16) (i32.const -1))",
        "(i32.store (i32.const 64) (i32.const -1))",
        "(if (i32.eq (memory.grow (i32.const 65529)) (i32.const -1)) (then unreachable))",
        "(if (i32.eq (memory.grow (i32.const -1)) (i32.const -1)) (then unreachable))",
    ];
    let mut all = Vec::from(traps.map(|it| case("(table 1 funcref)", it, Status::BAD_REQUEST)));
    for (integer, sign) in [("i32", "s"), ("i32", "u"), ("i64", "s"), ("i64", "u")] {
        for float in ["f32", "f64"] {
            let trap = |it| format!("(drop ({integer}.trunc_{float}_{sign} ({float}.const {it})))");
            let traps = ["nan", "-nan:0x1234", "-inf", "0x1p64"].map(trap);
            all.extend(traps.map(|it| case("", &it, Status::BAD_REQUEST)));
        }
    }
    let edited = |from: &str, to: &str, more: &str, code: &str| {
        let module = wat::parse_str(text(more, code).replace(from, to)).expect(to);
        (to.to_owned(), module, Status::BAD_REQUEST)
    };
    for (own, pages) in [(9, 2), (9, 300), (400, 500), (9, 65_529)] {
        let code = format!(
            "(if (i32.eq (memory.grow (i32.const {pages})) (i32.const -1)) (then unreachable))"
        );
        let (name, module, trapped) = edited(") 8)", &format!(") 8 {own})"), "", &code);
        all.push((name, module, if pages > 65_528 { trapped } else { Status::OUT_OF_MEMORY }));
    }
    let validate = import("addr_validate", 1, "i32");
    for allocated in ["(call $host (i32.const 16)))", "(i32.const 0))", "(i32.const -8))"] {
        all.push(edited("(i32.const 48))", allocated, &validate, ""));
    }
    all
}

fn forbidden() -> Vec<Hostile> {
    let forbidden = [
        "(drop (v128.const i64x2 0 0))",
        "(drop (i8x16.splat (i32.const 0)))",
        "(local v128)",
        "(local externref)",
        "(drop (i32.atomic.load (i32.const 0)))",
        "(drop (memory.atomic.wait32 (i32.const 0) (i32.const 0) (i64.const -1)))",
        "(try_table)",
        "(return_call $code)",
        "(drop (ref.i31 (i32.const 0)))",
        "(drop (table.grow (ref.null func) (i32.const 1)))",
        "(i32.const 1)",
        "(br 9)",
    ];
    let mut code = Vec::from(forbidden.map(str::to_owned));
    code.push(format!("(local{})", " i64".repeat(40_000)));
    let fields = [
        "(tag)",
        "(type (struct))",
        "(memory 1)",
        "(table 1 funcref) (table 1 funcref)",
        "(table 20001 funcref)",
        "(table 1 funcref) (elem (i32.const 5) $code)",
        r#"(data (i32.const -1) "xx")"#,
        r#"(import "wasi_snapshot_preview1" "fd_write" (func))"#,
        r#"(import "env" "db_read" (global i32))"#,
        r#"(import "env" "abort" (func (param i32 i32 i32 i32)))"#,
        r#"(import "env" "debug" (func $d (param i32))) (func $s (call $d (i32.const 16))) (start $s)"#,
        r#"(func (export "requires_osmosis"))"#,
        r#"(func (export "requires_cosmwasm_9_9"))"#,
        r#"(func (export "reply"))"#,
    ];
    let many = [
        "(func)".repeat(20_001),
        "(global i32 (i32.const 0))".repeat(1025),
        r#"(import "env" "debug" (func (param i32)))"#.repeat(1025),
        r#"(data "")"#.repeat(20_001),
        format!("(func (param{}))", " i64".repeat(999)),
        format!(r#"(data "{}")"#, "x".repeat(3 << 20)),
    ];
    let edits = [
        (") 8)", ") 257)"),
        (") 8)", ") 8 8 shared)"),
        (") 8)", ") i64 8)"),
        ("version_8", "version_7"),
        ("\"memory\"", "\"mem\""),
        ("\"allocate\"", "\"alloc\""),
    ];
    let refused = Status::CODE_REFUSED;
    let mut all: Vec<_> = code.iter().map(|it| case("(table 1 funcref)", it, refused)).collect();
    all.extend(
        fields.into_iter().chain(many.iter().map(String::as_str)).map(|it| case(it, "", refused)),
    );
    all.extend(edits.map(|(from, to)| {
        (to.to_owned(), wat::parse_str(text("", "").replace(from, to)).expect(to), refused)
    }));
    all
}

fn malformed() -> Vec<Hostile> {
    let (sound, head) = (module("", ""), b"\0asm\x01\0\0\0");
    let mut all: Vec<_> =
        (0..160).step_by(5).map(|it| (format!("cut at {it}"), sound[..it].to_vec())).collect();
    for section in 1..=13 {
        let (most, name) = (&b"\xff\xff\xff\xff\x0f"[..], format!("section {section}"));
        all.push((format!("{name} of 4 GiB"), [head, &[section][..], most].concat()));
        all.push((
            format!("{name} of four billion items"),
            [head, &[section, 5][..], most].concat(),
        ));
    }
    all.push(("text".to_owned(), text("", "").into()));
    all.push(("a component".to_owned(), b"\0asm\x0d\0\x01\0".to_vec()));
    all.push(("two in one".to_owned(), sound.repeat(2)));
    all.into_iter().map(|(name, module)| (name, module, Status::CODE_REFUSED)).collect()
}
