//! The URL of a request for calls, and the form in which the journal records it.

use axum::http::{StatusCode, Uri};
use cmtp_client_audit::parameters::{BadQuery, Parameters};
use cmtp_client_audit::search::Filter;
use cmtp_client_door::Problem;
use cmtp_codec::PublicKey;
use cmtp_codec::http::ApiName;
use cmtp_spec::binding;
use cmtp_view::Side;
use data_encoding::HEXLOWER_PERMISSIVE;

use crate::cursor::{CallName, Cursor};
use crate::selection::Unsearched;
use crate::words::{self, Word};

/// A valid request.
pub(super) struct Query {
    /// The name of a tab, which need not exist.
    pub(super) tab: String,
    /// Whether it is for the viewer's own calls.
    pub(super) is_own: bool,
    pub(super) view: View,
    pub(super) filter: Filter,
    pub(super) caller: Option<PublicKey>,
    pub(super) trace: Option<[u8; 16]>,
    /// The words of `search`, if it selects calls.
    pub(super) words: Vec<Word>,
    pub(super) unsearched: Unsearched,
    /// Whether a download may lack the calls of some of a fleet's nodes.
    pub(super) allows_partial: bool,
    /// The path of the look, which the policies evaluate.
    pub(super) look_path: String,
    /// The query of the look, with one spelling for each value, and no secret of a link.
    pub(super) look_query: String,
}

/// The form of the result.
pub(super) enum View {
    Page { limit: usize, cursor: Option<Cursor> },
    Live { cursor: Option<Cursor> },
    Csv,
    Usage,
    Bundle,
    Proof { name: CallName, form: ProofForm },
}

/// The form of one call.
pub(super) enum ProofForm {
    /// The form that a link to the proof has with this query.
    Link(String),
    /// The call for the console's page, which marks these words.
    Page(Vec<String>),
    /// One body, or the part of it with this number.
    Body { side: Side, part: Option<usize> },
}

impl Query {
    pub(super) fn parse(uri: &Uri) -> Result<Self, Problem> {
        let segments = Vec::from_iter(uri.path().split('/').skip(1));
        let (tab, is_own, resource) = match &segments[..] {
            [tab, "my", resource @ ..] => (*tab, true, resource),
            [tab, resource @ ..] => (*tab, false, resource),
            [] => return Err(no_resource()),
        };
        let api = tab.parse::<ApiName>().ok();
        if api.is_none() && tab != binding::CONSOLE_OTHER {
            return Err(no_resource());
        }
        let mut parameters =
            Parameters::parse(uri.query().unwrap_or_default()).map_err(bad_query)?;
        let mut filter = Filter::default();
        parameters.read_user(&mut filter).map_err(bad_query)?;
        let caller = parameters.normalized("caller", str::parse::<PublicKey>).map_err(bad_query)?;
        let (view, mut resource) = match resource {
            ["calls"] => (list_view(&mut parameters).map_err(bad_query)?, "calls".to_owned()),
            ["usage"] => (View::Usage, "usage".to_owned()),
            ["proofs"] => (View::Bundle, "proofs".to_owned()),
            ["proofs", name] => {
                let name = CallName::parse(name).ok_or_else(no_resource)?;
                let form = proof_form(&mut parameters).map_err(bad_query)?;
                (View::Proof { name, form }, format!("proofs/{name}"))
            }
            _ => return Err(no_resource()),
        };
        let mut trace = None;
        let mut words = Vec::new();
        match view {
            View::Proof { .. } => {}
            View::Usage => parameters.read_period(&mut filter).map_err(bad_query)?,
            _ => {
                parameters.read_filters(api.as_ref(), &mut filter).map_err(bad_query)?;
                trace = parameters.take("trace", trace_id).map_err(bad_query)?;
                words = search(&mut parameters).map_err(bad_query)?;
            }
        }
        let unsearched = unsearched(&view, &mut parameters).map_err(bad_query)?;
        let allows_partial = matches!(view, View::Csv | View::Bundle)
            && parameters.flag("partial").map_err(bad_query)?;
        // [LOK-4] A search for text reveals bodies, and one for a trace reveals a header.
        if (filter.text.is_some() || !words.is_empty() || trace.is_some()) && resource == "calls" {
            "proofs/calls".clone_into(&mut resource);
        }
        let look_path = format!("/{tab}{}/{resource}", if is_own { "/my" } else { "" });
        let look_query = parameters.finish().map_err(bad_query)?;
        Ok(Self {
            tab: tab.to_owned(),
            is_own,
            view,
            filter,
            caller,
            trace,
            words,
            unsearched,
            allows_partial,
            look_path,
            look_query,
        })
    }
}

fn list_view(parameters: &mut Parameters) -> Result<View, BadQuery> {
    let format = |text: &str| match text {
        "csv" | "json" => Ok(text == "csv"),
        _ => Err("expected json or csv"),
    };
    if parameters.take("format", format)? == Some(true) {
        return Ok(View::Csv);
    }
    let is_live = parameters.flag("live")?;
    let cursor = parameters.normalized("cursor", str::parse::<Cursor>)?;
    if is_live {
        return Ok(View::Live { cursor });
    }
    let limit = |text: &str| {
        let limit = text.parse().ok().filter(|it| (1..=LIMIT_MAX).contains(it));
        limit.ok_or(format!("expected 1 to {LIMIT_MAX}"))
    };
    Ok(View::Page { limit: parameters.take("limit", limit)?.unwrap_or(LIMIT), cursor })
}

fn trace_id(text: &str) -> Result<[u8; 16], &'static str> {
    let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).unwrap_or_default();
    bytes.try_into().or(Err("expected the 32 hexadecimal digits of a trace ID"))
}

fn search(parameters: &mut Parameters) -> Result<Vec<Word>, BadQuery> {
    Ok(parameters.take("search", words::split)?.unwrap_or_default())
}

fn unsearched(view: &View, parameters: &mut Parameters) -> Result<Unsearched, BadQuery> {
    let default = match view {
        View::Page { .. } | View::Live { .. } => Unsearched::Listed,
        // A file may go to someone who must not get other people's calls.
        View::Csv => Unsearched::Counted,
        View::Usage | View::Bundle | View::Proof { .. } => return Ok(Unsearched::Counted),
    };
    let parse = |text: &str| match text {
        "count" => Ok(Unsearched::Counted),
        "only" => Ok(Unsearched::Only),
        _ => Err("expected count or only"),
    };
    Ok(parameters.take("unsearched", parse)?.unwrap_or(default))
}

fn proof_form(parameters: &mut Parameters) -> Result<ProofForm, BadQuery> {
    let side = |text: &str| match text {
        "request" => Ok(Side::Caller),
        "response" => Ok(Side::Service),
        _ => Err("expected request or response"),
    };
    if let Some(side) = parameters.take("body", side)? {
        return Ok(ProofForm::Body { side, part: parameters.take("part", str::parse)? });
    }
    let format = |text: &str| match text {
        "asice" | "sigstore" | "stamp" | "tlog-proof" | PAGE_FORMAT => Ok(text.to_owned()),
        _ => Err("expected asice, sigstore, stamp or tlog-proof"),
    };
    Ok(match parameters.take("format", format)?.as_deref() {
        Some(PAGE_FORMAT) => {
            ProofForm::Page(search(parameters)?.into_iter().map(|it| it.text).collect())
        }
        Some(format) => ProofForm::Link(format!("format={format}")),
        None if parameters.flag("partial")? => ProofForm::Link("partial=keys".to_owned()),
        None => ProofForm::Link(String::new()),
    })
}

fn bad_query(error: BadQuery) -> Problem {
    let status = match error {
        BadQuery::TooLong => StatusCode::URI_TOO_LONG,
        _ => StatusCode::BAD_REQUEST,
    };
    Problem::new(status, error.to_string())
}

fn no_resource() -> Problem {
    let detail = "the console has /API/calls, /API/usage, /API/proofs and /API/proofs/NAME, and the same below /API/my";
    Problem::new(StatusCode::NOT_FOUND, detail)
}

/// Only the console's own page uses it, so its result may change.
const PAGE_FORMAT: &str = "page";
const LIMIT: usize = 50;
const LIMIT_MAX: usize = 1000;
