//! Buffered random bytes for salts, ids and keys.

use std::cell::RefCell;

#[cfg(not(target_arch = "wasm32"))]
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use cmtp_codec::Salt;
#[cfg(target_arch = "wasm32")]
use ring::rand::{SecureRandom, SystemRandom};

/// Fills `bytes` with cryptographically secure random bytes.
///
/// Each thread buffers the output of the crypto library's generator, because one call costs as much
/// as generating a few hundred bytes. Bytes are wiped from the buffer once they are used.
///
/// # Errors
/// [`NoEntropy`].
pub fn fill(bytes: &mut [u8]) -> Result<(), NoEntropy> {
    if bytes.len() > POOL_SIZE {
        return draw(bytes);
    }
    POOL.with_borrow_mut(|pool| {
        if pool.left < bytes.len() {
            draw(&mut pool.bytes)?;
            pool.left = POOL_SIZE;
        }
        let (rest, taken) = pool.bytes[..pool.left].split_at_mut(pool.left - bytes.len());
        bytes.copy_from_slice(taken);
        taken.fill(0);
        pool.left = rest.len();
        Ok(())
    })
}

/// Generates a random salt.
///
/// # Errors
/// [`NoEntropy`].
pub fn salt() -> Result<Salt, NoEntropy> {
    let mut salt = [0; 16];
    // [HSH-6] A sender MUST draw a fresh random salt for each public leaf, private field and body.
    fill(&mut salt)?;
    Ok(Salt(salt))
}

/// The system's random number generator failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the system has no randomness")]
pub struct NoEntropy;

struct Pool {
    bytes: [u8; POOL_SIZE],
    /// Number of unused bytes at the front.
    left: usize,
}

thread_local! {
    static POOL: RefCell<Pool> = const { RefCell::new(Pool { bytes: [0; POOL_SIZE], left: 0 }) };
}

fn draw(bytes: &mut [u8]) -> Result<(), NoEntropy> {
    SystemRandom::new().fill(bytes).map_err(|_unspecified| NoEntropy)
}

/// Size of the buffer: enough for the salts and keys of a few requests.
const POOL_SIZE: usize = 1024;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn salts_never_repeat() {
        // [HSH-6]
        let mut seen = HashSet::new();
        for _ in 0..1_000 {
            assert!(seen.insert(salt().unwrap().0));
        }
        let other_thread = std::thread::spawn(|| salt().unwrap().0).join().unwrap();
        assert!(seen.insert(other_thread));
    }

    #[test]
    fn any_length_is_filled() {
        for length in [0, 1, 16, 1_000, POOL_SIZE, POOL_SIZE + 1, 5 * POOL_SIZE] {
            let (mut one, mut other) = (vec![0; length], vec![0; length]);
            fill(&mut one).unwrap();
            fill(&mut other).unwrap();
            assert!(length < 16 || one != other && one.iter().any(|&byte| byte != 0));
        }
    }
}
