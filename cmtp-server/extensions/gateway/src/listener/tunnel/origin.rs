//! The web pages that may open a tunnel.

use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, header};
use cmtp_client_core::in_process::ErrorWord;
use cmtp_client_door::{Problem, is_same_origin};
use cmtp_server_core::config::{ANY_HOST, ANY_ORIGIN, Config, ConsoleSettings, origin_text};

/// [TUN-11] Rejects a request from a page, unless its origin is the listener's own or in `cors`.
pub(super) fn check(headers: &HeaderMap, is_https: bool, config: &Config) -> Result<(), Problem> {
    let host = headers.get(header::HOST).and_then(|it| Authority::try_from(it.as_bytes()).ok());
    let port = host.and_then(|host| host.port_u16());
    for origin in headers.get_all(header::ORIGIN) {
        let origin = origin.to_str().unwrap_or_default();
        if !is_listed(origin, config) && !is_own(origin, port, is_https, config) {
            let detail = format!(
                "pages of the origin {:?} may not open a tunnel; the operator can allow them with https.cors",
                &origin[..origin.len().min(SHOWN_MAX)]
            );
            return Err(Problem::new(StatusCode::FORBIDDEN, detail).with_word(ErrorWord::Origin));
        }
    }
    Ok(())
}

fn is_listed(origin: &str, config: &Config) -> bool {
    let mut listed = config.https.iter().flat_map(|https| &https.cors).map(origin_text);
    // Only an origin is the same as itself, and `null` is none.
    listed.any(|it| is_same_origin(if it == ANY_ORIGIN { origin } else { it }, origin))
}

/// The name never comes from `Host`: any site can point a name of its own at the node (DNS rebinding).
fn is_own(origin: &str, port: Option<u16>, is_https: bool, config: &Config) -> bool {
    let console = config.console.as_ref().and_then(ConsoleSettings::host);
    let port = port.map(|port| format!(":{port}")).unwrap_or_default();
    let mut hosts = config.public_hosts().filter(|it| *it != ANY_HOST && Some(*it) != console);
    hosts.any(|host| {
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        // A proxy may have ended TLS without saying so, and may have replaced `Host`.
        is_same_origin(origin, &format!("https://{host}"))
            || is_same_origin(origin, &format!("https://{host}{port}"))
            || !is_https && is_same_origin(origin, &format!("http://{host}{port}"))
    })
}

/// Maximum bytes of an origin in an error.
const SHOWN_MAX: usize = 200;
