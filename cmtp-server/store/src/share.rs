//! Fair shares of memory, connections and request rates for each address.

pub mod bucket;
pub mod connection;
pub mod holders;
pub mod networks;
pub mod offload;
pub mod pool;
pub mod response;
pub mod routes;
pub mod seals;
pub mod streams;
pub mod window;

/// Whether a holder of `held` units may acquire `wanted` more of the `free` ones.
///
/// A holder may have at most as much as remains free for others, so greedy holders always leave
/// something for the next. A holder of nothing may have whatever fits.
pub const fn is_fair(held: u64, wanted: u64, free: u64) -> bool {
    wanted <= free && (held == 0 || held + wanted <= free - wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_holder_gets_half_of_the_remainder() {
        // [LIM-9]
        let mut free = 4096;
        for share in [2048, 1024, 512, 256, 128, 64, 32, 16, 8, 4, 2, 1, 1] {
            let mut held = 0;
            while is_fair(held, 1, free) {
                (held, free) = (held + 1, free - 1);
            }
            assert_eq!(held, share, "with {free} left");
        }
    }

    #[test]
    fn a_new_holder_gets_whatever_fits() {
        let table = [
            ((0, 1, 1), true),
            ((0, 100, 100), true),
            ((0, 101, 100), false),
            ((0, 1, 0), false),
            ((1, 1, 2), false),
            ((1, 1, 3), true),
            ((50, 1, 51), false),
            ((50, 1, 52), true),
        ];
        for ((held, wanted, free), fair) in table {
            assert_eq!(is_fair(held, wanted, free), fair, "{held}, {wanted}, {free}");
        }
    }
}
