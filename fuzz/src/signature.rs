//! Verification with a precomputed table, compared with AWS-LC.

use aws_lc_rs::digest::{SHA512, digest};
use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use curve25519_dalek::constants::EIGHT_TORSION;
use curve25519_dalek::edwards::EdwardsPoint;
use curve25519_dalek::scalar::Scalar;

use cmtp_codec::{PrecomputedKey, PublicKey, Signature};
use cmtp_spec::{binding, uses};

/// Checks that [`PrecomputedKey`] and AWS-LC accept the same signatures.
///
/// The input is a key, a signature and a payload. Random ones are never valid, so the same bytes also
/// serve as the secret scalar, the nonce and the position of a change. They yield signatures whose
/// key has a small-order component, with each such component in R, and changed copies of those.
pub fn signature(data: &[u8]) {
    let Some((head, payload)) = data.split_first_chunk::<96>() else { return };
    let [key, r, s] = [0, 32, 64].map(|start| std::array::from_fn(|at| head[start + at]));
    let message =
        [binding::SIGNATURE_PREFIX.as_bytes(), uses::LAYER.as_bytes(), &[0], payload].concat();
    let compare = |key: &PrecomputedKey, r: [u8; 32], s: [u8; 32]| {
        let signature = Signature(std::array::from_fn(|at| [r, s][at / 32][at % 32]));
        let theirs =
            UnparsedPublicKey::new(&ED25519, key.public().0).verify(&message, &signature.0);
        let ours = key.verify(uses::LAYER, payload, &signature);
        assert_eq!(ours.is_ok(), theirs.is_ok(), "{key:?}, R {r:02x?}, S {s:02x?}");
        ours.is_ok()
    };

    match PrecomputedKey::new(PublicKey(key)) {
        Ok(key) => _ = compare(&key, r, s),
        // [SIG-2] [SIG-3] AWS-LC accepts some keys that the protocol rejects.
        Err(error) => assert_eq!(PublicKey(key).check(), Err(error)),
    }

    let [secret, nonce] = [key, r].map(Scalar::from_bytes_mod_order);
    let key_torsion = EIGHT_TORSION[usize::from(s[0] % 8)];
    let public = PublicKey((EdwardsPoint::mul_base(&secret) + key_torsion).compress().0);
    let Ok(key) = PrecomputedKey::new(public) else { return assert_eq!(secret, Scalar::ZERO) };
    for r_torsion in EIGHT_TORSION {
        let r = (EdwardsPoint::mul_base(&nonce) + r_torsion).compress().0;
        let hash = digest(&SHA512, &[&r, &public.0, &message[..]].concat());
        let k = Scalar::from_bytes_mod_order_wide(&std::array::from_fn(|at| hash.as_ref()[at]));
        let response = (nonce + k * secret).to_bytes();
        // [SIG-4] Without the cofactor, the small-order components must cancel.
        assert_eq!(compare(&key, r, response), r_torsion == -(key_torsion * k));
        assert!(!compare(&key, flip(r, s[1]), response));
        assert!(!compare(&key, r, flip(response, s[2])));
        // [SIG-1]
        assert!(!compare(&key, r, plus_order(response)));
    }
}

fn flip(mut bytes: [u8; 32], bit: u8) -> [u8; 32] {
    bytes[usize::from(bit / 8)] ^= 1 << (bit % 8);
    bytes
}

/// Adds the group order L to a little-endian integer below L.
fn plus_order(bytes: [u8; 32]) -> [u8; 32] {
    let (order_minus_one, mut carry) = ((-Scalar::ONE).to_bytes(), 1);
    std::array::from_fn(|at| {
        let [low, high] =
            (u16::from(bytes[at]) + u16::from(order_minus_one[at]) + carry).to_le_bytes();
        carry = u16::from(high);
        low
    })
}
