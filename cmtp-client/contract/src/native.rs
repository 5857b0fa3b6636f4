//! The engine wasmtime, which runs machine code. Another process makes that, since a module can be built to take any time and
//! memory of a compiler.

use std::io;
use std::process::Command;
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::Duration;

use cmtp_spec::{Status, limits};
use wasmtime::{
    AsContextMut, Caller, Config, Enabled, Engine, Error, FuncType, Instance, InstancePre, Linker,
    Memory, Module, PoolingAllocationConfig, ResourceLimiter, Store, Trap, UpdateDeadline, Val,
    ValType,
};

use crate::compiler;
use crate::engine::{Guest, Host, Loaded, Program};
use crate::host::IMPORTS;
use crate::stop::Stop;

/// Whether this build has the engine.
pub const IS_BUILT: bool = true;

/// The machine code of a module: what the compiler's process writes to its output.
///
/// # Errors
/// The engine does not take the module.
pub fn compile(module: &[u8]) -> Result<Vec<u8>, Stop> {
    let compiled = Engine::new(&config()).and_then(|engine| engine.precompile_module(module));
    compiled.map_err(|error| Stop::new(Status::CODE_REFUSED, format!("{error:#}")))
}

/// Has a module that [`crate::check`] took compiled, and loads it.
///
/// This very program is started once more with `argument`. It has to read the module from its input, and write what
/// [`compile`] makes of it, and nothing else: that is run.
///
/// # Errors
/// `code-refused` where the compiler fails or is ended; `internal-error` where this machine lets no code be made or run.
pub fn load(module: &[u8], argument: &str) -> Result<Program, Stop> {
    let linker = LINKER.as_ref().map_err(broken)?;
    let Some(compiled) = compile_apart(module, argument).map_err(|it| broken(&it.into()))? else {
        let (time, memory) = (limits::CONTRACT_COMPILE_TIME, limits::CONTRACT_COMPILE_MEMORY >> 20);
        let detail = format!("it does not compile within {time} s and {memory} MiB");
        return Err(Stop::new(Status::CODE_REFUSED, detail));
    };
    // SAFETY: the bytes are what `compile` of this same executable wrote to a socket of ours, all of them.
    #[expect(unsafe_code, reason = "there is no other way to take code from another process")]
    let module = unsafe { Module::deserialize(linker.engine(), &compiled) };
    let ready = module.and_then(|it| linker.instantiate_pre(&it)).map_err(|it| broken(&it))?;
    Ok(Program(Arc::new(Native { ready, size: compiled.len() })))
}

fn compile_apart(module: &[u8], argument: &str) -> io::Result<Option<Vec<u8>>> {
    // The file may have been replaced by a later release since the start.
    let own =
        if cfg!(target_os = "linux") { "/proc/self/exe".into() } else { std::env::current_exe()? };
    let command = || {
        let mut command = Command::new(&own);
        // What that allocator sets aside at the start would count against the limit of memory.
        command.arg(argument).env_clear().env("MIMALLOC_ARENA_RESERVE", "32MiB");
        command
    };
    compiler::run(command, module)
}

struct Native {
    ready: InstancePre<Data>,
    size: usize,
}

struct Data {
    host: Host,
    growth: Growth,
    started: Option<(Instance, Memory)>,
}

/// Ends a call that wants more memory than there is for it.
struct Growth;

/// A store, or who calls an import from it.
struct Running<S>(S);

fn config() -> Config {
    let mut config = Config::new();
    config.consume_fuel(true).epoch_interruption(true).max_wasm_stack(512 << 10);
    config.wasm_backtrace_max_frames(None).generate_address_map(false).native_unwind_info(false);
    // [CON-21] Processors differ in the bits of a NaN, which a contract can read.
    config.cranelift_nan_canonicalization(true);
    config
}

/// Made when the first module is loaded: a node without contracts has neither pool nor clock.
static LINKER: LazyLock<Result<Linker<Data>, Error>> = LazyLock::new(|| {
    let slots = (limits::CONTRACT_WORKERS * limits::CONTRACT_DEPTH_MAX) as u32;
    let mut pool = PoolingAllocationConfig::default();
    pool.total_core_instances(slots).total_memories(slots).total_tables(slots);
    pool.max_memory_size(limits::CONTRACT_MEMORY_MAX as usize);
    pool.table_elements(limits::CONTRACT_FUNCTIONS_MAX as usize).max_core_instance_size(4 << 20);
    // The few pages that a call wrote are reset in place, where the system can name them: the next call has no page faults.
    if PoolingAllocationConfig::is_pagemap_scan_available() {
        pool.pagemap_scan(Enabled::Yes).linear_memory_keep_resident(256 << 10);
    }
    pool.table_keep_resident(16 << 10);
    let engine = Engine::new(config().allocation_strategy(pool))?;
    let mut linker = Linker::new(&engine);
    for import in IMPORTS {
        let gives = import.gives.of(ValType::I32, ValType::I64);
        let function = FuncType::new(&engine, vec![ValType::I32; import.parameters], gives);
        let answer = move |caller: Caller<'_, Data>, taken: &[Val], given: &mut [Val]| {
            let (host, taken) = (caller.data().host.clone(), taken.iter().filter_map(Val::i32));
            let result = host.import(&mut Running(caller), import, taken)?;
            let result = import.gives.of(Val::I32(result as i32), Val::I64(result as i64));
            given.copy_from_slice(result.as_slice());
            Ok(())
        };
        linker.func_new("env", import.name, function, answer)?;
    }
    thread::Builder::new().name("contract-clock".into()).spawn(move || {
        loop {
            thread::sleep(TICK);
            engine.increment_epoch();
        }
    })?;
    Ok(linker)
});

impl Loaded for Native {
    fn start(&self, host: Host) -> Result<Box<dyn Guest>, Stop> {
        let fuel = host.call.fuel.get();
        let data = Data { host, growth: Growth, started: None };
        let mut store = Store::new(self.ready.module().engine(), data);
        store.limiter(|data| &mut data.growth);
        store.set_fuel(fuel).map_err(stop)?;
        store.set_epoch_deadline(1);
        store.epoch_deadline_callback(|store| {
            store.data().host.call.time_left()?;
            Ok(UpdateDeadline::Continue(1))
        });
        let instance = self.ready.instantiate(&mut store).map_err(stop)?;
        let memory = instance.get_memory(&mut store, "memory").ok_or_else(Stop::trapped)?;
        store.data_mut().started = Some((instance, memory));
        Ok(Box::new(Running(store)))
    }

    fn parameters(&self, function: &str) -> Option<usize> {
        Some(self.ready.module().get_export(function)?.func()?.params().len())
    }

    fn size(&self) -> usize {
        self.size
    }
}

impl<S: AsContextMut<Data = Data>> Guest for Running<S> {
    fn memory(&mut self) -> &mut [u8] {
        let started = self.0.as_context().data().started;
        started.map(|(_, memory)| memory.data_mut(self.0.as_context_mut())).unwrap_or_default()
    }

    fn call(&mut self, function: &str, arguments: &[u32]) -> Result<u32, Stop> {
        let started = self.0.as_context().data().started;
        let function = started.and_then(|(it, _)| it.get_func(&mut self.0, function));
        let (function, store) = (function.ok_or_else(Stop::trapped)?, &mut self.0);
        let result = match *arguments {
            [a] => function.typed(&store).and_then(|it| it.call(store, a)),
            [a, b] => function.typed(&store).and_then(|it| it.call(store, (a, b))),
            [a, b, c] => function.typed(&store).and_then(|it| it.call(store, (a, b, c))),
            _ => return Err(Stop::trapped()),
        };
        result.map_err(stop)
    }

    fn fuel(&self) -> u64 {
        self.0.as_context().get_fuel().unwrap_or_default()
    }

    fn set_fuel(&mut self, fuel: u64) {
        let _engine_has_fuel = self.0.as_context_mut().set_fuel(fuel);
    }
}

impl ResourceLimiter for Growth {
    fn memory_growing(&mut self, _: usize, to: usize, own: Option<usize>) -> Result<bool, Error> {
        // [CON-6] Beyond 4 GiB it fails as WebAssembly says.
        if to as u64 > 1 << 32 {
            return Ok(false);
        }
        if to as u64 > limits::CONTRACT_MEMORY_MAX || own.is_some_and(|own| to > own) {
            return Err(Stop::out_of_memory().into());
        }
        Ok(true)
    }

    fn table_growing(&mut self, _: usize, _: usize, _: Option<usize>) -> Result<bool, Error> {
        Ok(true)
    }
}

fn stop(error: Error) -> Stop {
    match error.downcast_ref() {
        Some(Trap::OutOfFuel) => Stop::out_of_fuel(),
        Some(Trap::StackOverflow) => Stop::too_deep(),
        Some(_) => Stop::trapped(),
        None => error.downcast().unwrap_or_else(|error| broken(&error)),
    }
}

fn broken(error: &Error) -> Stop {
    Stop::new(Status::INTERNAL_ERROR, format!("machine code can't be run: {error:#}"))
}

/// Between two looks at the deadline of code that runs.
const TICK: Duration = Duration::from_millis(250);
