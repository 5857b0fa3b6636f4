//! The HTTP client below object_store. It chooses the proxy, and prepares two kinds of response for that library.
//!
//! The library rejects a whole listing if one name is no valid path, and it retries a 429 too soon.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

use async_trait::async_trait;
use cmtp_base::{BucketUrl, ProxyUse};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions};
use parking_lot::Mutex;

#[derive(Debug)]
pub(super) struct Connector;

#[derive(Debug)]
struct Transport {
    options: ClientOptions,
    direct: HttpClient,
    /// The clients with a proxy, by the scheme of their requests.
    proxied: Mutex<HashMap<String, HttpClient>>,
}

/// The facts about a page of a listing that the library drops. It is an extension of the response.
#[derive(Clone, Debug, Default)]
pub(super) struct PageFacts {
    /// The objects in a cold storage class.
    pub(super) cold: HashSet<String>,
    /// Whether another page follows.
    pub(super) is_truncated: bool,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let connect = |options: &ClientOptions| ReqwestConnector::default().connect(options);
        let direct = match has_own_proxy(options) {
            true => connect(options)?,
            // The library has no setting for no proxy, but one for a proxy that no host uses.
            false => connect(
                &options.clone().with_proxy_url("http://localhost").with_proxy_excludes(ALL_HOSTS),
            )?,
        };
        Ok(HttpClient::new(Transport {
            options: options.clone(),
            direct,
            proxied: Mutex::default(),
        }))
    }
}

impl Transport {
    fn client_for(&self, request: &HttpRequest) -> Result<HttpClient, HttpError> {
        // HTTPS_PROXY must not get the requests to a cloud's metadata service, or to a storage without TLS.
        let uses = if has_own_proxy(&self.options) { ProxyUse::Never } else { ProxyUse::OwnScheme };
        let proxy = uses.proxy_for(&request.uri().to_string());
        let proxy = proxy.map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
        let Some(proxy) = proxy else { return Ok(self.direct.clone()) };
        match self.proxied.lock().entry(request.uri().scheme_str().unwrap_or_default().to_owned()) {
            Entry::Occupied(client) => Ok(client.get().clone()),
            Entry::Vacant(slot) => {
                let options = self.options.clone().with_proxy_url(proxy.secret_url());
                let client = ReqwestConnector::default().connect(&options);
                let client =
                    client.map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
                Ok(slot.insert(client).clone())
            }
        }
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        let is_listing = query.split('&').any(|it| it == "list-type=2");
        let response = self.client_for(&request)?.execute(request).await?;
        if response.status() == 429 {
            tokio::time::sleep(RATE_PAUSE).await;
        }
        if !is_listing || !response.status().is_success() {
            return Ok(response);
        }
        let (mut head, body) = response.into_parts();
        let (page, facts) = without_strays(&String::from_utf8_lossy(&body.bytes().await?));
        head.extensions.insert(facts);
        Ok(HttpResponse::from_parts(head, page.into()))
    }
}

/// Whether the library's own `AWS_PROXY_URL` is set, which replaces the usual variables.
fn has_own_proxy(options: &ClientOptions) -> bool {
    options.get_config_value(&ClientConfigKey::ProxyUrl).is_some()
}

/// [ARC-12] Removes the objects and directories with names that no archive has.
///
/// This uses no XML parser, because S3 lists control characters that XML forbids. Every `<` in a name is escaped.
fn without_strays(page: &str) -> (String, PageFacts) {
    let is_truncated = text_of(page, "IsTruncated") == Some("true");
    let mut cold = HashSet::new();
    let page = retain(page, "Contents", |object| {
        let Some(name) = text_of(object, "Key").filter(|it| BucketUrl::is_plain(it)) else {
            return false;
        };
        if text_of(object, "StorageClass").is_some_and(|it| COLD_CLASSES.contains(&it)) {
            cold.insert(name.to_owned());
        }
        true
    });
    let page = retain(&page, "CommonPrefixes", |directory| {
        text_of(directory, "Prefix")
            .and_then(|it| it.strip_suffix('/'))
            .is_some_and(BucketUrl::is_plain)
    });
    (page, PageFacts { cold, is_truncated })
}

/// Removes each element `tag` of `xml` whose content `keep` rejects.
fn retain(mut xml: &str, tag: &str, mut keep: impl FnMut(&str) -> bool) -> String {
    let start = format!("<{tag}>");
    let end = format!("</{tag}>");
    let mut kept = String::with_capacity(xml.len());
    while let Some((before, rest)) = xml.split_once(&start)
        && let Some((content, after)) = rest.split_once(&end)
    {
        kept.push_str(before);
        if keep(content) {
            kept.extend([&*start, content, &*end]);
        }
        xml = after;
    }
    kept + xml
}

fn text_of<'a>(xml: &'a str, tag: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{tag}>"))?;
    Some(rest.split_once('<')?.0)
}

const ALL_HOSTS: &str = "*, 0.0.0.0/0, ::/0";
/// Cloudflare R2 allows one write a second for each name.
const RATE_PAUSE: Duration = Duration::from_secs(1);
const COLD_CLASSES: [&str; 3] = ["GLACIER", "DEEP_ARCHIVE", "ARCHIVE"];
