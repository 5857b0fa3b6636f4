//! The permits that bound the memory of wide HTTP/2 windows.

use std::net::IpAddr;

use parking_lot::Mutex;

/// The address of each [`Permit`].
pub(super) struct Permits(Mutex<Vec<IpAddr>>);

/// The right of one connection to have wide streams. It returns on drop.
pub(super) struct Permit {
    all: &'static Permits,
    address: IpAddr,
}

impl Permits {
    const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    pub(super) fn take(&'static self, address: IpAddr) -> Option<Permit> {
        let mut taken = self.0.lock();
        let own = taken.iter().filter(|it| **it == address).count();
        if taken.len() >= PERMITS_MAX || own >= ADDRESS_PERMITS_MAX {
            return None;
        }
        taken.push(address);
        Some(Permit { all: self, address })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.all.0.lock();
        if let Some(index) = taken.iter().position(|it| *it == self.address) {
            taken.swap_remove(index);
        }
    }
}

pub(super) static PERMITS: Permits = Permits::new();

/// 32 MiB for the process.
const PERMITS_MAX: usize = 16;
/// 8 MiB for one address.
pub(super) const ADDRESS_PERMITS_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_are_bounded_for_each_address_and_for_all() {
        static ALL: Permits = Permits::new();
        let take_all = |host: u8| {
            Vec::from_iter(std::iter::from_fn(|| ALL.take(IpAddr::from([192, 0, 2, host]))))
        };
        for _round in 0..2 {
            let permits = [1, 2, 3, 4, 5].map(take_all);
            assert_eq!(permits.each_ref().map(Vec::len), [4, 4, 4, 4, 0]);
        }
    }
}
