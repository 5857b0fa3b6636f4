//! Exercises the contract engines without a node: `engines compare | fuel | isolate | bench`. Set
//! `CMTP_CONTRACTS` as for tests.
//!
//! This is a program rather than a test because compiling to machine code re-runs the executable.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::rc::Rc;
use std::time::{Duration, Instant};

use cmtp_codec::{Digest, Fqmn, PublicKey, SigningKey};
use cmtp_contract::{
    Allowance, Context, Offline, Outcome, Program, Request, Stop, interpreted, native,
};
use cmtp_spec::Status;
use cmtp_tests::modules::{built, hostile, module};
use cmtp_tests::size;
use data_encoding::BASE64;
use serde_json::{Value, json};

fn main() {
    let job: fn() = match std::env::args().nth(1).as_deref() {
        Some("compile") => compile,
        Some("nothing") => || {},
        Some("compare") => compare,
        Some("fuel") => fuel,
        Some("isolate") => isolate,
        Some("bench") => bench,
        _ => panic!("expected compare, fuel, isolate or bench"),
    };
    let thread = std::thread::Builder::new().stack_size(cmtp_contract::STACK).spawn(job);
    thread.expect("a thread").join().expect("all holds");
}

fn compile() {
    let mut module = Vec::new();
    io::stdin().read_to_end(&mut module).expect("a module");
    io::stdout().write_all(&native::compile(&module).expect("it compiles")).expect("a reader");
}

fn compiled(module: &[u8]) -> Result<Program, Stop> {
    native::load(module, "compile")
}

type Call = (Request, Context);

fn person(number: u8) -> PublicKey {
    SigningKey::from_seed(&[number; 32]).expect("a seed").public()
}

fn call(caller: u8, target: &str, body: impl Into<Vec<u8>>) -> Call {
    let request =
        Request::read(&Fqmn::parse(target).expect(target), None, Some(&body.into().into()));
    let message_id = *Digest::of(target.as_bytes()).0.first_chunk().expect("16 of 32 bytes");
    (
        request.expect(target),
        Context { node: person(9), caller: person(caller), message_id, time: 1 << 50 },
    )
}

fn install(name: &str, module: Vec<u8>, message: &Value) -> [Call; 2] {
    let code = Digest::of(&module).to_string();
    let settings = json!({ "code": code, "message": message, "reads": ["0xA:**"] });
    [
        call(0, "0xAW:code:deploy", module),
        call(0, &format!("0xAW:code:instantiate:{name}"), settings.to_string()),
    ]
}

fn run(world: &Rc<Offline>, (request, context): &Call) -> Result<Outcome, Stop> {
    // Results must not depend on machine load.
    let allowance = Allowance { time: Duration::from_secs(600), ..Allowance::NODE };
    let outcome = cmtp_contract::run(world.clone(), request, *context, allowance)?;
    world.apply(outcome.changes.written.clone());
    Ok(outcome)
}

/// Returns `count` deterministic calls to four contracts.
fn calls(count: u32) -> Vec<Call> {
    let balances = [0, 1].map(|it| json!({ "address": person(it).to_string(), "amount": "500" }));
    let coin =
        json!({ "name": "Coin", "symbol": "COIN", "decimals": 0, "initial_balances": balances });
    let mut all = ["token", "cw20_base", "consents", "probe"]
        .map(|it| install(it, built(it), &coin))
        .concat();
    all.extend((0..count).map(|number| {
        let [kind, caller, a, b, ..] = Digest::of(&number.to_be_bytes()).0;
        let (other, key) = (person(a % 4).to_string(), format!("k{}", a % 16));
        let transfer = json!({ "transfer": { "recipient": other, "amount": b.to_string() } });
        let step = match kind / 16 {
            0..=2 => json!(["put", key, b]),
            3 | 4 => json!(["del", key]),
            5..=7 => json!(["scan", key, "k7", 1 + b % 2]),
            8 | 9 => json!(["recurse", u32::from(b) * 20]),
            10 => json!(["recurse", 1_000_000]),
            11 | 12 => json!(["grow", 192 + b as u32 / 2]),
            13 => json!(["divide", a, b % 2]),
            14 if b < 8 => json!(["spin", 1_000_000_000]),
            _ => json!(["query", "token", json!({ "balance": { "address": other } }).to_string()]),
        };
        let steps = json!({ "do": [["count", "calls"], step] });
        let execute = json!({ "contract_addr": "probe", "msg": BASE64.encode(steps.to_string().as_bytes()) });
        let caught = json!({ "ok": { "messages": [{ "id": 1, "reply_on": "always", "msg": { "wasm": { "execute": execute } } }] } });
        let (target, message) = match kind % 16 {
            0 | 1 => ("0xAW:token", transfer),
            2 | 3 => ("0xAW:cw20_base", transfer),
            4 => ("0xA:cw20_base", json!({ "all_accounts": { "start_after": other } })),
            5 => ("0xAW:consents", json!({ "give": [key] })),
            6 => ("0xAW:consents", json!({ "withdraw": [key] })),
            7 => ("0xA:consents", json!({ "of": [other] })),
            8 | 9 => ("0xAW:probe", json!({ "do": [["respond", caught.to_string()]] })),
            _ => ("0xAW:probe", steps),
        };
        call(caller % 4, target, message.to_string())
    }));
    all
}

/// [CON-6] Both engines produce the same results, apart from fuel.
fn compare() {
    let worlds = [Offline::new(compiled), Offline::new(interpreted::load)].map(Rc::new);
    let both = |call: &Call, name: &str| {
        let [first, second] =
            worlds.each_ref().map(|it| run(it, call).map(|it| Outcome { fuel: 0, ..it }));
        assert_eq!(first, second, "{name}");
        first.map_or_else(|stop| stop.status, |_| Status::OK)
    };
    let mut statuses = BTreeMap::<u16, u32>::new();
    for (number, call) in calls(size(1_000, 10_000)).iter().enumerate() {
        *statuses.entry(both(call, &format!("call {number}")).0).or_default() += 1;
    }
    println!("equal on both engines, by status: {statuses:?}");
    assert_eq!(Vec::from_iter(statuses.into_keys()), [200, 400, 461, 462, 463]);
    worlds.iter().for_each(clocks);
    for (number, (name, module, status)) in hostile().into_iter().enumerate() {
        let [deploy, make] = install(&format!("h{number}"), module, &json!({}));
        let calls = [deploy, make, call(0, &format!("0xAW:h{number}"), "{}")];
        let stopped = calls.iter().map(|it| both(it, &name)).find(|it| *it != Status::OK);
        assert_eq!(stopped, Some(status), "{name}");
    }
}

/// [CON-6] [CON-8] The deadline stops a call that has fuel left. A contract's time does not go
/// backward when the node's does.
fn clocks(world: &Rc<Offline>) {
    let steps = [json!(["spin", 10_000_000]), json!(["get", "a"])].into_iter().cycle().take(4000);
    let (request, context) =
        call(0, "0xA:probe", json!({ "do": Value::from_iter(steps) }).to_string());
    let allowance = Allowance { fuel: 1 << 60, time: Duration::from_millis(300) };
    let stop = cmtp_contract::run(world.clone(), &request, context, allowance).expect_err("late");
    assert_eq!(stop.status, Status::OUT_OF_TIME);
    let (request, context) = call(0, "0xA:probe", r#"{"do":[["env"]]}"#);
    let env = run(world, &(request, Context { time: 1, ..context })).expect("an answer").body;
    let env: Value = serde_json::from_slice(&env).expect("JSON");
    assert_eq!(env["block"]["time"], format!("{}000", context.time));
}

/// Prints a line per call, for comparison with another wasmtime release.
fn fuel() {
    let world = Rc::new(Offline::new(compiled));
    calls(10_000).iter().for_each(|call| println!("{:?}", run(&world, call).map(|it| it.fuel)));
}

/// [CON-6] Each call sees the module's initial memory, global and table, and leaves them dirty.
fn isolate() {
    let world = Rc::new(Offline::new(compiled));
    // More modules than the pool keeps warm, so that slots pass from one to another.
    let names: Vec<_> = (0..128).map(|it| format!("c{it}")).collect();
    for (mark, name) in (1..).zip(&names) {
        let more =
            "(global $g (mut i32) (i32.const 0)) (table 1 funcref) (elem declare func $code)";
        let clean = |from: u32, to: u32| {
            format!(
                "(local.set $i (i32.const {from}))
                (loop $on (if (i64.ne (i64.load (local.get $i)) (i64.const 0)) (then unreachable))
                    (br_if $on (i32.lt_u (local.tee $i (i32.add (local.get $i) (i32.const 8))) (i32.const {to}))))
                (memory.fill (i32.const {from}) (i32.const {mark}) (i32.const {}))",
                to - from
            )
        };
        // After the module's data, after the host's arguments, and in a newly grown page.
        let places =
            [clean(96, 8192), clean(66_000, 73_728), clean(8 << 16, (8 << 16) + 8192)].concat();
        let code = format!(
            "(if (i32.ne (memory.grow (i32.const 1)) (i32.const 8)) (then unreachable)) {places}
            (if (i32.or (global.get $g) (i32.eqz (ref.is_null (table.get (i32.const 0))))) (then unreachable))
            (global.set $g (i32.const 1)) (table.set (i32.const 0) (ref.func $code))"
        );
        for call in install(name, module(more, &code), &json!({})) {
            run(&world, &call).expect("it is deployed");
        }
    }
    let calls: Vec<_> = names.iter().map(|it| call(0, &format!("0xA:{it}"), "{}")).collect();
    let count = size(10_000, 100_000);
    for number in 0..count {
        run(&world, &calls[number / 3 % calls.len()]).expect("nothing is left of other calls");
    }
    let long = json!("x".repeat(600)).to_string();
    assert!(run(&world, &call(0, "0xA:c0", long)).is_err(), "it sees what is not zero");
    println!("{count} pooled calls found nothing of each other");
}

/// Compares whole queries with bare wasmtime: metered, default pool, no host, in this process.
fn bench() {
    let program = std::env::current_exe().expect("this program");
    let start = timed(50, || drop(std::process::Command::new(&program).arg("nothing").output()));
    println!("a process that does nothing, as part of each cold call: {start:.1} µs");
    let mut config = wasmtime::Config::new();
    config.consume_fuel(true).epoch_interruption(true);
    let engine = wasmtime::Engine::new(
        config.allocation_strategy(wasmtime::PoolingAllocationConfig::default()),
    );
    let engine = engine.expect("an engine");
    let message = r#"{"hello_world":["Ada"]}"#;
    let query = call(0, "0xA:it", message);
    for (name, module) in [("nothing", module("", "")), ("greeter", built("greeter"))] {
        let deployed = Rc::new(Offline::new(interpreted::load));
        let rows =
            install("it", module.clone(), &json!({})).map(|it| run(&deployed, &it).expect(name));
        let mut rounds = Vec::new();
        for _ in 0..21 {
            let (world, mut ready) = (Rc::new(Offline::new(compiled)), None);
            rows.iter().for_each(|it| world.apply(it.changes.written.clone()));
            let mut ours = || drop(run(&world, &query).expect("an answer"));
            let mut alone = || bare(&engine, (&module, &mut ready), message).expect("an answer");
            rounds.push([
                timed(1, &mut ours),
                timed(1, &mut alone),
                timed(2000, ours),
                timed(2000, alone),
            ]);
        }
        for (at, when) in [(0, "cold"), (2, "warm")] {
            let median = |of: &dyn Fn(&[f64; 4]) -> f64| {
                let mut all: Vec<_> = rounds.iter().map(of).collect();
                all.sort_by(f64::total_cmp);
                all[all.len() / 2]
            };
            let (ours, bare, ratio) =
                (median(&|it| it[at]), median(&|it| it[at + 1]), median(&|it| it[at] / it[at + 1]));
            println!("{name}, {when}: {ours:.1} µs, wasmtime alone {bare:.1} µs: {ratio:.2}");
        }
    }
}

/// Returns the time per run, in microseconds.
fn timed(times: u32, mut work: impl FnMut()) -> f64 {
    let begun = Instant::now();
    (0..times).for_each(|_| work());
    begun.elapsed().as_secs_f64() * 1e6 / f64::from(times)
}

fn bare(
    engine: &wasmtime::Engine,
    (module, ready): (&[u8], &mut Option<wasmtime::InstancePre<()>>),
    message: &str,
) -> wasmtime::Result<()> {
    if ready.is_none() {
        let (module, mut linker) =
            (wasmtime::Module::new(engine, module)?, wasmtime::Linker::new(engine));
        linker.define_unknown_imports_as_traps(&module)?;
        *ready = Some(linker.instantiate_pre(&module)?);
    }
    let mut store = wasmtime::Store::new(engine, ());
    store.set_fuel(u64::MAX)?;
    store.set_epoch_deadline(1);
    let instance = ready.as_ref().expect("compiled").instantiate(&mut store)?;
    let memory = instance.get_memory(&mut store, "memory").expect("a memory");
    let length = message.len() as u32;
    let region =
        instance.get_typed_func::<u32, u32>(&mut store, "allocate")?.call(&mut store, length)?;
    let mut offset = [0; 4];
    memory.read(&store, region as usize, &mut offset)?;
    memory.write(&mut store, u32::from_le_bytes(offset) as usize, message.as_bytes())?;
    memory.write(&mut store, region as usize + 8, &length.to_le_bytes())?;
    instance
        .get_typed_func::<(u32, u32), u32>(&mut store, "query")?
        .call(&mut store, (region, region))
        .map(drop)
}
