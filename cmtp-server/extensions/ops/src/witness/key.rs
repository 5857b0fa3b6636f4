//! The witness's secret key, on disk.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use cmtp_base::files::Existing;
use cmtp_codec::log::NoteSigner;
use cmtp_codec::{SignatureError, SigningKey};
use data_encoding::HEXLOWER_PERMISSIVE;

use crate::witness::{KIND, WitnessError, default_name, write};

/// A witness's named signing key.
#[derive(Debug)]
pub struct WitnessKey(NoteSigner);

impl WitnessKey {
    /// Loads the key in `data`, or creates it if there is none. Without `name`, the name is derived
    /// from the key.
    ///
    /// # Errors
    /// [`WitnessError`] if the file is unusable or the name is invalid.
    pub fn load_or_create(data: &Path, name: Option<&str>) -> Result<Self, WitnessError> {
        let path = data.join(FILE);
        let io = |source| WitnessError::Io { path: path.clone(), source };
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let mut seed = [0; 32];
                aws_lc_rs::rand::fill(&mut seed).map_err(|_no_entropy| SignatureError::Mismatch)?;
                fs::create_dir_all(data).map_err(io)?;
                let text = format!("{HEADER}{}\n", HEXLOWER_PERMISSIVE.encode(&seed));
                match write(&path, &text, Existing::Keep) {
                    // If two processes race, the second one uses the key of the first.
                    Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                    written => written.map_err(io)?,
                }
                fs::read_to_string(&path).map_err(io)?
            }
            read => read.map_err(io)?,
        };
        let seed = parse(&text).ok_or_else(|| WitnessError::Key { path: path.clone() })?;
        let key = SigningKey::from_seed(&seed)?;
        let name = name.map_or_else(|| default_name(&key.public()), str::to_owned);
        Ok(Self(NoteSigner::new(name, KIND, key)?))
    }

    /// Converts the key to a signer.
    pub fn into_signer(self) -> NoteSigner {
        self.0
    }
}

fn parse(text: &str) -> Option<[u8; 32]> {
    let hex = text.trim_end().strip_prefix(HEADER)?;
    HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok()?.try_into().ok()
}

const FILE: &str = "witness.key";
const HEADER: &str = "cmtp-witness-key-v0 ";
