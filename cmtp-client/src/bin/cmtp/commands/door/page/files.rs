//! The page's static files, embedded in the binary.

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderName, header};
use axum::response::{Html, IntoResponse};
use axum::routing::get;

use crate::commands::door::page::Page;

/// Returns a route for each file.
pub(super) fn routes() -> Router<Arc<Page>> {
    let page = || async {
        let headers = [
            // Only these scripts may run, whatever a message contains. The guard's policy covers
            // services.
            (header::CONTENT_SECURITY_POLICY, POLICY),
            // Another site must not keep a handle on the tab, because its address starts reads.
            (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        ];
        (headers, Html(PAGE)).into_response()
    };
    FILES.iter().fold(Router::new().route("/", get(page)), |router, &(path, media_type, file)| {
        let file = move || async move { ([(header::CONTENT_TYPE, media_type)], file) };
        router.route(path, get(file))
    })
}

const PAGE: &str = include_str!("page.html");
const POLICY: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self'; img-src data:; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
/// Path, media type and bytes.
const FILES: [(&str, &str, &[u8]); 15] = [
    ("/article.css", STYLE, cmtp_view::ARTICLE_STYLE.as_bytes()),
    ("/style.css", STYLE, include_bytes!("style.css")),
    ("/page.js", SCRIPT, include_bytes!("page.js")),
    ("/door.js", SCRIPT, include_bytes!("door.js")),
    ("/elements.js", SCRIPT, include_bytes!("elements.js")),
    ("/calls.js", SCRIPT, include_bytes!("calls.js")),
    ("/call.js", SCRIPT, include_bytes!("call.js")),
    ("/exchange.js", SCRIPT, include_bytes!("exchange.js")),
    ("/targets.js", SCRIPT, include_bytes!("targets.js")),
    ("/state.js", SCRIPT, include_bytes!("state.js")),
    ("/cluster.js", SCRIPT, include_bytes!("cluster.js")),
    ("/node.js", SCRIPT, include_bytes!("node.js")),
    ("/names.js", SCRIPT, include_bytes!("names.js")),
    ("/channels.js", SCRIPT, include_bytes!("channels.js")),
    // Built from `cmtp-client/browser`; see CONTRIBUTING.md.
    (
        "/verifier.wasm",
        "application/wasm",
        include_bytes!("../../../../../../browser/verifier.wasm"),
    ),
];
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";
