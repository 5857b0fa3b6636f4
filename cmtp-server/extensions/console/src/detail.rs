//! One call as the console's page shows it.

use axum::response::Response;
use bytes::Bytes;
use cmtp_client_door::Problem;
use cmtp_codec::{Digest, Link, ProcessVerdict};
use cmtp_server_gateway::proofs::journal::CallProof;
use cmtp_server_gateway::proofs::{PAGE_MAX, Proof, gather, open_in_turn};
use cmtp_view::{Expectations, SavedFile, article, evaluate, matches_html, unverified_article};
use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::call_tree::Root;
use crate::links::Links;
use crate::lookup::CallLookup;
use crate::selection::Listed;
use crate::{json_response, worker};

/// Responds with the call as HTML, and with the places that have `words`.
pub(super) async fn describe(
    lookup: &CallLookup,
    proof: CallProof,
    listed: &Listed,
    words: &[String],
) -> Result<Response, Problem> {
    let is_open = !listed.row.has_ended();
    let account = lookup.entry.account();
    let shown = proof.clone().shown();
    let proof = open_in_turn(account, async move { proof.read(is_open).await }).await?;
    let (Proof { node, file_name, start, .. }, is_whole) = gather(proof, READ_MAX, account).await?;
    // The proof has only the hashes of masked parts, and so may be far smaller than their texts.
    let is_complete = |link: &Link| link.layer().is_none_or(|it| it.is_complete());
    let stored = links_of(&start)?;
    let mut texts = None;
    if !stored.iter().all(is_complete) {
        let shown = open_in_turn(account, async move { shown.read(is_open).await }).await?;
        let (shown, has_all) = gather(shown, READ_MAX, account).await?;
        texts = Some((links_of(&shown.start)?, has_all));
    }
    let is_whole = is_whole && texts.as_ref().is_none_or(|(_, has_all)| *has_all);
    // The response has a small proof, and so pays for its read.
    let is_small = start.len() <= PAGE_MAX;
    if !is_small {
        account.take_bytes(start.len())?;
    }
    let mut call = json!({ "words": words, "is_open": is_open });
    let words = words.to_vec();
    let render = move || -> Result<(Value, Option<Root>), Problem> {
        let texts = texts.map(|(links, _)| links).filter(|it| *it != stored);
        call["masked"] = json!(texts.is_some());
        let links = texts.unwrap_or(stored);
        let verify = || evaluate(start.clone(), &Expectations::of(node)).exchange;
        if let Some(exchange) = (is_whole && !is_open).then(verify).flatten() {
            let mut replay = exchange.replay.into_inner();
            let root = Root::of(&replay.message);
            replay.message.links = links;
            // A later download may have a newer checkpoint, and so another hash than the page shows.
            let file = is_small.then(|| SavedFile { name: file_name, digest: Digest::of(&start) });
            call["file"] = json!(
                file.as_ref().map(|it| json!({ "name": it.name, "base64": BASE64.encode(&start) }))
            );
            call["article"] = json!(article(&replay, file.as_ref()));
            call["matches"] = json!(matches_html(&replay.message.links, &words));
            call["fault"] =
                json!(matches!(replay.process, ProcessVerdict::Breaks(_)).then_some(BREAKS_RULES));
            return Ok((call, root));
        }
        // A write that has no response yet has no sealed layer.
        call["article"] = json!((!links.is_empty()).then(|| unverified_article(&links)));
        call["matches"] = json!(matches_html(&links, &words));
        match (is_open, is_whole) {
            (true, _) => call["note"] = json!(STILL_OPEN),
            (false, false) => call["note"] = json!(TOO_LARGE),
            (false, true) => call["fault"] = json!(NOT_VERIFIED),
        }
        Ok((call, None))
    };
    let (mut call, root) = worker::run_locally(&lookup.entry, render).await??;
    if let Some(root) = root {
        call["inner_calls"] = root.describe(lookup, listed).await?;
    }
    Ok(json_response(&call))
}

fn links_of(start: &Bytes) -> Result<Vec<Link>, Problem> {
    let mut reader = Links::new(start);
    std::iter::from_fn(|| reader.next().transpose()).collect()
}

/// The page shows only the start of a larger proof.
const READ_MAX: usize = 16 << 20;
const BREAKS_RULES: &str = "Not proved: the steps break the protocol's rules.";
const NOT_VERIFIED: &str =
    "Not proved: the node can't verify this proof. Download it, and run cmtp verify for the cause.";
const STILL_OPEN: &str =
    "This call has not ended. The page shows only its sealed start, and has not verified that.";
const TOO_LARGE: &str = "This call exceeds 16 MiB, so the page shows only its start, and has not verified it. The sizes are those of that start. Save a body to read all of it.";
