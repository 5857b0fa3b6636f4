//! The files of the console's page, and the headers that keep other code out of it.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use cmtp_server_core::access::issuers::ConsoleProvider;
use url::Url;

/// Returns the file at `path`, if there is one. None has data of the node.
pub(super) fn file(path: &str) -> Option<Response> {
    let (_, content) = FILES.iter().find(|(own, _)| *own == path)?;
    let kind = match path.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        _ => "text/html; charset=utf-8",
    };
    Some(([(header::CONTENT_TYPE, kind)], *content).into_response())
}

/// [LOK-6] Lets a response run only the console's own scripts, and keeps it out of caches and frames.
pub(super) fn protect(headers: &mut HeaderMap, providers: &[ConsoleProvider]) {
    let origins = providers.iter().filter_map(|it| Url::parse(&it.issuer).ok());
    // A provider's token endpoint may have another origin than its issuer.
    let origins = String::from_iter(
        origins.map(|it| format!(" {} https:", it.origin().ascii_serialization())),
    );
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src 'self'{origins}; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let policy =
        HeaderValue::try_from(policy).unwrap_or(HeaderValue::from_static("default-src 'none'"));
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(policy);
    for (name, value) in [
        (header::CACHE_CONTROL, "private, no-store"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

const FILES: [(&str, &str); 20] = [
    ("/", include_str!("page/page.html")),
    ("/article.css", cmtp_view::ARTICLE_STYLE),
    ("/style.css", include_str!("page/style.css")),
    ("/api.js", include_str!("page/api.js")),
    ("/chart.js", include_str!("page/chart.js")),
    ("/detail.js", include_str!("page/detail.js")),
    ("/downloads.js", include_str!("page/downloads.js")),
    ("/elements.js", include_str!("page/elements.js")),
    ("/filters.js", include_str!("page/filters.js")),
    ("/list.js", include_str!("page/list.js")),
    ("/login.js", include_str!("page/login.js")),
    ("/looks.js", include_str!("page/looks.js")),
    ("/notes.js", include_str!("page/notes.js")),
    ("/page.js", include_str!("page/page.js")),
    ("/pages.js", include_str!("page/pages.js")),
    ("/period.js", include_str!("page/period.js")),
    ("/row.js", include_str!("page/row.js")),
    ("/session.js", include_str!("page/session.js")),
    ("/view.js", include_str!("page/view.js")),
    ("/vendor/oauth4webapi.js", include_str!("page/vendor/oauth4webapi.js")),
];
