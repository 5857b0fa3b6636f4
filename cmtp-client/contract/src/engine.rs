//! What the host needs of an engine, and an engine of the host.

use std::rc::Rc;
use std::sync::Arc;

use crate::call::Call;
use crate::host::{Frame, Import};
use crate::stop::Stop;

/// A module that is ready to run: from [`crate::interpreted::load`] or [`crate::native::load`].
#[derive(Clone)]
pub struct Program(pub(crate) Arc<dyn Loaded>);

/// A module in an engine.
pub(crate) trait Loaded: Send + Sync {
    /// A fresh instance whose start function has run, on the fuel that the call has left.
    fn start(&self, host: Host) -> Result<Box<dyn Guest>, Stop>;

    /// The number of parameters of a function that it exports.
    fn parameters(&self, function: &str) -> Option<usize>;

    /// Bytes that it takes in memory, about.
    fn size(&self) -> usize;
}

/// An instance.
pub(crate) trait Guest {
    /// Empty while the start function runs.
    fn memory(&mut self) -> &mut [u8];

    /// Calls a function that takes and gives addresses.
    fn call(&mut self, function: &str, arguments: &[u32]) -> Result<u32, Stop>;

    fn fuel(&self) -> u64;

    fn set_fuel(&mut self, fuel: u64);
}

/// What an instance's imports lead to.
#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) call: Rc<Call>,
    /// `None` where the module is only tried.
    frame: Option<Rc<Frame>>,
}

impl Program {
    /// Bytes that it takes in memory, about.
    pub fn size(&self) -> usize {
        self.0.size()
    }

    pub(crate) fn exports(&self, function: &str) -> bool {
        self.0.parameters(function).is_some()
    }

    pub(crate) fn start(&self, host: Host) -> Result<Box<dyn Guest>, Stop> {
        let call = Rc::clone(&host.call);
        call.charge(cmtp_spec::prices::INSTANCE)?;
        call.time_left()?;
        let guest = self.0.start(host)?;
        call.fuel.set(guest.fuel());
        Ok(guest)
    }
}

impl Host {
    pub(crate) fn new(call: &Rc<Call>, frame: Option<&Rc<Frame>>) -> Self {
        Self { call: Rc::clone(call), frame: frame.cloned() }
    }

    /// Answers a call of an import.
    pub(crate) fn import(
        &self,
        guest: &mut dyn Guest,
        import: &Import,
        arguments: impl Iterator<Item = i32>,
    ) -> Result<u64, Stop> {
        // [CON-5] A start function reaches neither storage nor host: each start goes as the one at deployment.
        let frame = self.frame.as_ref();
        let frame = frame.ok_or_else(|| Stop::failed("a start function may not call the host"))?;
        let mut first = [0; 3];
        first.iter_mut().zip(arguments).for_each(|(to, from)| *to = from.cast_unsigned());
        self.call.fuel.set(guest.fuel());
        let result = frame.import(guest, import, first);
        guest.set_fuel(self.call.fuel.get());
        result
    }
}
