//! The HTTP client below object_store. It applies `NO_PROXY`, and prepares two kinds of response for that library.
//!
//! The library rejects a whole listing if one name is no valid path, and it retries a 429 too soon.

use std::collections::HashSet;
use std::time::Duration;

use async_trait::async_trait;
use cmtp_base::bypasses_proxy;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions};

use crate::archive::bucket::is_plain;

#[derive(Debug)]
pub(super) struct Connector;

#[derive(Debug)]
struct Transport {
    client: HttpClient,
    /// Set if `client` takes its proxy from the variables.
    direct: Option<HttpClient>,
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
        let has_own_proxy = options.get_config_value(&ClientConfigKey::ProxyUrl).is_some();
        // The library has no setting for no proxy, but one for a proxy that no host uses.
        let unused =
            || options.clone().with_proxy_url("http://localhost").with_proxy_excludes(ALL_HOSTS);
        let direct =
            (!has_own_proxy && ureq::Proxy::try_from_env().is_some()).then(|| connect(&unused()));
        Ok(HttpClient::new(Transport { client: connect(options)?, direct: direct.transpose()? }))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        let is_listing = query.split('&').any(|it| it == "list-type=2");
        let direct = self.direct.as_ref().filter(|_| bypasses_proxy(&request.uri().to_string()));
        let response = direct.unwrap_or(&self.client).execute(request).await?;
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

/// [ARC-12] Removes the objects and directories with names that no archive has.
///
/// This uses no XML parser, because S3 lists control characters that XML forbids. Every `<` in a name is escaped.
fn without_strays(page: &str) -> (String, PageFacts) {
    let is_truncated = text_of(page, "IsTruncated") == Some("true");
    let mut cold = HashSet::new();
    let page = retain(page, "Contents", |object| {
        let Some(name) = text_of(object, "Key").filter(|it| is_path(it)) else { return false };
        if text_of(object, "StorageClass").is_some_and(|it| COLD_CLASSES.contains(&it)) {
            cold.insert(name.to_owned());
        }
        true
    });
    let page = retain(&page, "CommonPrefixes", |directory| {
        text_of(directory, "Prefix").and_then(|it| it.strip_suffix('/')).is_some_and(is_path)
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

fn is_path(name: &str) -> bool {
    is_plain(name) && name.split('/').all(|it| !["", ".", ".."].contains(&it))
}

const ALL_HOSTS: &str = "*, 0.0.0.0/0, ::/0";
/// Cloudflare R2 allows one write a second for each name.
const RATE_PAUSE: Duration = Duration::from_secs(1);
const COLD_CLASSES: [&str; 3] = ["GLACIER", "DEEP_ARCHIVE", "ARCHIVE"];
