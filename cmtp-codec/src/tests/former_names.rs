//! Checks that code using the deprecated type names still compiles.

#![expect(deprecated, reason = "these tests cover the deprecated names")]

use crate::journal::{EncryptionKeys, Piece, PieceError, PieceKeys, Record, RecordError};
use crate::{LogInclusion, Standing};

#[test]
fn deprecated_aliases_construct_and_match_the_same_values() {
    let logged = LogInclusion::Logged { index: 1, size: 2 };
    assert!(matches!(logged, Standing::Logged { index: 1, size: 2 }));
    assert_eq!(Standing::Promised, LogInclusion::Promised);
    assert_eq!(PieceError::Erased, RecordError::Erased);
    assert_eq!(PieceKeys([7; PieceKeys::LENGTH]), EncryptionKeys([7; EncryptionKeys::LENGTH]));
    let begin = |Piece { begin, .. }: Record| begin;
    let _: fn(Piece) -> u64 = begin;
}
