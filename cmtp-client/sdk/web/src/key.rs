//! The page's key, which signs through WebCrypto.

use cmtp_client_core::{Identity, external_identity};
use cmtp_codec::{PublicKey, Signature};
use cmtp_sdk::Error;
use js_sys::{Promise, Uint8Array};
use send_wrapper::SendWrapper;
use wasm_bindgen::prelude::*;
use wasm_bindgen_futures::JsFuture;

#[wasm_bindgen]
extern "C" {
    /// The result of `loadKey` in `lib/key.js`.
    pub type Key;

    #[wasm_bindgen(method, getter, js_name = publicKey)]
    fn public_key(this: &Key) -> Vec<u8>;

    #[wasm_bindgen(method, getter)]
    fn secret(this: &Key) -> Vec<u8>;

    #[wasm_bindgen(method)]
    fn sign(this: &Key, message: Uint8Array) -> Promise;
}

impl Key {
    pub(crate) fn into_identity(self) -> Result<Identity, Error> {
        let (Ok(public), Ok(secret)) = (self.public_key().try_into(), self.secret().try_into())
        else {
            return Err(Error::usage("the page's key is damaged"));
        };
        let key = SendWrapper::new(self);
        Ok(external_identity(PublicKey(public), &secret, move |message: Vec<u8>| {
            SendWrapper::new(signature(key.sign(Uint8Array::from(&message[..]))))
        }))
    }
}

async fn signature(signing: Promise) -> Option<Signature> {
    let bytes: Uint8Array = JsFuture::from(signing).await.ok()?.dyn_into().ok()?;
    bytes.to_vec().try_into().ok().map(Signature)
}
