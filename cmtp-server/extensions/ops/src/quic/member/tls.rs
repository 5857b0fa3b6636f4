//! TLS between members: raw Ed25519 public keys on both sides (RFC 7250).
//!
//! The handshake proves only that the peer has some key. The port then compares it with the roster.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use cmtp_codec::{PublicKey, SigningKey};
use cmtp_server_node::listeners::quic::resetting;
use cmtp_server_store::node_keys::keyed_hash;
use cmtp_spec::binding;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use quinn::{ClientConfig, Connection, EndpointConfig, ServerConfig, TransportConfig};
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, SignatureScheme};

/// A member's TLS identity.
pub(crate) struct MemberTls {
    provider: Arc<CryptoProvider>,
    key: Arc<CertifiedKey>,
    secret: hmac::Key,
}

/// Accepts any key whose holder signs the handshake.
#[derive(Debug)]
struct AnyKey(Arc<CryptoProvider>);

impl MemberTls {
    pub(crate) fn new(seed: &[u8; 32]) -> io::Result<Self> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let key = SigningKey::from_seed(seed).map_err(io::Error::other)?;
        let pkcs8 = PrivatePkcs8KeyDer::from(key.to_pkcs8().map_err(io::Error::other)?);
        let private =
            provider.key_provider.load_private_key(pkcs8.into()).map_err(io::Error::other)?;
        let public = [ED25519_KEY_INFO, &key.public().0].concat();
        let key = Arc::new(CertifiedKey::new(vec![public.into()], private));
        Ok(Self { provider, key, secret: hmac::Key::new(hmac::HMAC_SHA256, seed) })
    }

    /// Derives the endpoint's keys from the member's, so that peers learn of a restart at once.
    pub(super) fn endpoint(&self) -> EndpointConfig {
        resetting(|purpose| keyed_hash(&self.secret, purpose.as_bytes()).0, None)
    }

    pub(crate) fn server(&self) -> io::Result<ServerConfig> {
        let mut tls = rustls::ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(AnyKey(Arc::clone(&self.provider))))
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(Arc::clone(
                &self.key,
            ))));
        tls.alpn_protocols = vec![binding::MEMBER_ALPN.into()];
        tls.send_tls13_tickets = 0;
        let crypto = QuicServerConfig::try_from(tls).map_err(io::Error::other)?;
        let (mut config, mut transport) =
            (ServerConfig::with_crypto(Arc::new(crypto)), transport());
        // Both are raised once the key is known to be a member's.
        transport.max_concurrent_bidi_streams(1_u32.into()).receive_window(STRANGER_WINDOW.into());
        config.transport_config(Arc::new(transport));
        Ok(config)
    }

    pub(super) fn client(&self) -> io::Result<ClientConfig> {
        let own = AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&self.key));
        let mut tls = rustls::ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyKey(Arc::clone(&self.provider))))
            .with_client_cert_resolver(Arc::new(own));
        tls.alpn_protocols = vec![binding::MEMBER_ALPN.into()];
        let crypto = QuicClientConfig::try_from(tls).map_err(io::Error::other)?;
        let (mut config, mut transport) = (ClientConfig::new(Arc::new(crypto)), transport());
        transport.max_concurrent_bidi_streams(0_u32.into()).keep_alive_interval(Some(KEEP_ALIVE));
        config.transport_config(Arc::new(transport));
        Ok(config)
    }
}

fn transport() -> TransportConfig {
    let mut transport = cmtp_base::quic_transport();
    transport.max_idle_timeout(IDLE_TIMEOUT.try_into().ok()).initial_rtt(ROUND_TRIP);
    transport.max_concurrent_uni_streams(0_u32.into()).datagram_receive_buffer_size(None);
    transport
}

/// Returns the key that the peer has proved, as a DID.
pub(super) fn peer_key(connection: &Connection) -> Option<String> {
    let keys = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    let key = keys.first()?.strip_prefix(ED25519_KEY_INFO)?.try_into().ok()?;
    Some(PublicKey(key).to_string())
}

/// Defines the methods that both verifier traits have.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _key: &CertificateDer<'_>,
            _signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(PeerIncompatible::Tls12NotOfferedOrEnabled.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.0.signature_verification_algorithms;
            let key = key.as_ref().into();
            verify_tls13_signature_with_raw_key(message, &key, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for AnyKey {
    fn verify_server_cert(
        &self,
        _key: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}

impl ClientCertVerifier for AnyKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _key: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!();
}

/// TLS requires a name, but members are known by their keys.
pub(super) const SERVER_NAME: &str = "cmtp.invalid";
/// The DER prefix of an Ed25519 `SubjectPublicKeyInfo` (RFC 8410).
const ED25519_KEY_INFO: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
/// Bytes that a peer may send before its key is checked.
pub(super) const STRANGER_WINDOW: u32 = 4_096;
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// The expected round trip time. Members are in one region.
const ROUND_TRIP: Duration = Duration::from_millis(25);
