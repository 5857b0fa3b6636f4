//! Floating-point instructions give the same bits in both engines.

use cmtp_tests::modules::module;
use data_encoding::BASE64;
use serde_json::{Value, json};

use super::scene::{ALL, Person, executed_again, has, on_both_engines};

/// An expression whose result a contract stores.
struct Case {
    text: String,
    result: &'static str,
    /// Whether the expression computes a new value instead of copying an operand's bits.
    is_arithmetic: bool,
}

#[tokio::test]
async fn every_instruction_gives_the_same_bits_and_nans_are_canonical() {
    // [CON-5] [CON-21]
    let (functions, cases) = cases();
    let module = storing(&functions, &cases);
    let [compiled, interpreted] = on_both_engines(async |node| {
        let ada = Person::new(node, ALL).await;
        ada.install("reader", "probe", json!({})).await;
        ada.install_module("floats", &module, json!({})).await;
        has(&executed_again(node, &ada.send("0xAW:floats", "{}").await), "0: executed again");
        let key = BASE64.encode(b"{");
        let raw = json!({ "wasm": { "raw": { "contract_addr": "floats", "key": key } } });
        let row: Value =
            ada.json("0xA:reader", json!({ "do": [["chain", raw.to_string()]] })).await;
        let row = BASE64.decode(row["ok"]["ok"].as_str().unwrap().as_bytes()).unwrap();
        Vec::from_iter(row.as_chunks().0.iter().map(|bytes| u64::from_le_bytes(*bytes)))
    })
    .await;
    assert_eq!((compiled.len(), interpreted.len()), (cases.len(), cases.len()));
    let mut nans = 0;
    for ((case, bits), other) in cases.iter().zip(compiled).zip(interpreted) {
        assert_eq!(bits, other, "{}: {bits:#x} compiled, {other:#x} interpreted", case.text);
        let (is_nan, canonical) = match case.result {
            "f32" => (f32::from_bits(bits as u32).is_nan(), 0x7fc0_0000),
            "f64" => (f64::from_bits(bits).is_nan(), 0x7ff8_0000_0000_0000),
            _ => continue,
        };
        if is_nan && case.is_arithmetic {
            assert_eq!(bits, canonical, "{}", case.text);
            nans += 1;
        }
    }
    assert!(nans > 500, "{nans}");
}

/// Returns a function for each instruction, and the cases. A call keeps an engine from folding the operands.
fn cases() -> (String, Vec<Case>) {
    let (mut functions, mut cases) = (String::new(), Vec::new());
    let mut add = |name: &str, types: &[&str], result: &'static str, is_arithmetic: bool| {
        let get = (0..types.len()).map(|at| format!("(local.get {at})")).collect::<String>();
        let parameters = types.join(" ");
        functions +=
            &format!("(func ${name} (param {parameters}) (result {result}) ({name} {get}))");
        let values = if types[0].starts_with('f') { &FLOATS[..] } else { &INTEGERS[..] };
        let constants =
            Vec::from_iter(values.iter().map(|it| format!("({}.const {it})", types[0])));
        let mut push = |text| cases.push(Case { text, result, is_arithmetic });
        for (at, a) in constants.iter().enumerate() {
            if types.len() == 1 {
                push(format!("(call ${name} {a})"));
                push(format!("({name} {a})"));
                continue;
            }
            constants.iter().for_each(|b| push(format!("(call ${name} {a} {b})")));
            // Engines fold constants, and have special instructions for one constant operand.
            for b in constants[..FOLDED].iter().filter(|_| at < FOLDED && is_arithmetic) {
                push(format!("({name} {a} {b})"));
                push(format!("({name} {a} (call ${result} {b}))"));
                push(format!("({name} (call ${result} {a}) {b})"));
            }
        }
    };
    for float in ["f32", "f64"] {
        for name in ["add", "sub", "mul", "div", "min", "max", "copysign"] {
            add(&format!("{float}.{name}"), &[float; 2], float, name != "copysign");
        }
        for name in ["eq", "ne", "lt", "gt", "le", "ge"] {
            add(&format!("{float}.{name}"), &[float; 2], "i32", false);
        }
        for name in ["sqrt", "ceil", "floor", "trunc", "nearest", "abs", "neg"] {
            add(&format!("{float}.{name}"), &[float], float, !matches!(name, "abs" | "neg"));
        }
        for (integer, sign) in [("i32", "s"), ("i32", "u"), ("i64", "s"), ("i64", "u")] {
            add(&format!("{integer}.trunc_sat_{float}_{sign}"), &[float], integer, true);
            add(&format!("{float}.convert_{integer}_{sign}"), &[integer], float, true);
        }
    }
    add("f32.demote_f64", &["f64"], "f32", true);
    add("f64.promote_f32", &["f32"], "f64", true);
    (functions, cases)
}

/// A contract that stores the result of each case, in 8 bytes, under the key `{`.
fn storing(functions: &str, cases: &[Case]) -> Vec<u8> {
    let mut fields = format!(
        r#"(import "env" "db_write" (func $write (param i32 i32))) {functions}
        (func $f32 (param f32) (result f32) (local.get 0))
        (func $f64 (param f64) (result f64) (local.get 0))"#
    );
    let store = |(at, Case { text, result, .. }): (usize, &Case)| {
        format!("({result}.store (i32.const {}) {text})", RESULTS + 8 * at)
    };
    let stores = Vec::from_iter(cases.iter().enumerate().map(store));
    let mut code = String::new();
    // Small functions compile faster.
    for (number, part) in stores.chunks(100).enumerate() {
        fields += &format!("(func $part{number} {})", part.concat());
        code += &format!("(call $part{number})");
    }
    code += &format!(
        "(call $write (call $at (i32.const 128) (i32.const 64) (i32.const 1))
            (call $at (i32.const 144) (i32.const {RESULTS}) (i32.const {})))",
        8 * cases.len()
    );
    module(&fields, &code)
}

/// The first is a signaling NaN.
const FLOATS: [&str; 10] =
    ["-nan:0x1234", "-0", "1", "inf", "0", "nan", "-inf", "-2.5", "0x1p-149", "0x1p63"];
/// Number of `FLOATS` that also appear as constant operands.
const FOLDED: usize = 4;
const INTEGERS: [&str; 4] = ["0", "-1", "0x1000001", "0x7fffffff"];
/// The offset of the results in memory.
const RESULTS: usize = 1024;
