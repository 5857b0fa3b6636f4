//! Keeps the content of calls to listed paths out of the journal: `cmtp-spec/spec/42-withheld.md`.

use bytes::{Bytes, BytesMut};
use cmtp_codec::http::{ApiName, ApiPath, DoorUser, header_name, is_secret};
use cmtp_codec::journal::{Masked, read_links};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Body, Digest, Field, Fqmn, Layer, Link, Private};
use cmtp_server_store::withheld_secrets;
use cmtp_spec::{FieldIndex, Opcode, Status, Step, binding};
use hyper::Uri;
use memchr::{memchr, memmem};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::config::{Withheld, WithheldPaths};
use crate::pipeline::fault::Fault;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::resolve::final_target;
use crate::service::plan::Role;

/// [WHD-2] Returns what the journal must lack of a request, whether or not it is admitted. `is_served` is
/// whether a peer has forwarded it.
pub(super) fn of_request(live: &LiveConfig, origin: &Layer, is_served: bool) -> Withheld {
    if !live.routes.withholds() {
        return Withheld::default();
    }
    let Some(target) = resolved_target(live, origin, is_served) else {
        let paths = ApiName::in_origin(origin).and_then(|api| live.routes.withheld_by(api));
        return paths.map(WithheldPaths::at_any_path).unwrap_or_default();
    };
    of_target(live, origin, &target)
}

/// [WHD-14] Like [`of_request`], for a request that has failed. Without a route, it may have been meant for a
/// listed path.
pub(super) fn of_failed(live: &LiveConfig, origin: &Layer, is_served: bool) -> Withheld {
    if !live.routes.withholds() || origin.data().is_none() && origin.private.is_empty() {
        return Withheld::default();
    }
    let has_route = resolved_target(live, origin, is_served).is_some_and(|target| {
        match live.routes.find_for(&target, origin) {
            // State gets every target that no other route has.
            Some(route) => !route.has_role(Role::State) || live.routes.may_create(&target, origin),
            None => ForwardedTarget::is_opcode(target.opcode()),
        }
    });
    Withheld::sides(!has_route, false)
}

/// Returns the target after names are resolved, if it is valid.
pub(super) fn resolved_target(live: &LiveConfig, origin: &Layer, is_served: bool) -> Option<Fqmn> {
    let target = match is_served {
        true => ForwardedTarget::of(origin)?.inner,
        false => Fqmn::parse_target(origin.text(FieldIndex::TARGET)?).ok()?,
    };
    Some(final_target(live, &target).unwrap_or(target))
}

/// Like [`of_request`], for the target that the request resolves to.
pub(super) fn of_target(live: &LiveConfig, origin: &Layer, target: &Fqmn) -> Withheld {
    // An earlier route may serve a part of the API. A service in the node needs its bodies from the journal,
    // but rejects every request of a door.
    let is_passed_on = || live.routes.find(target).is_none_or(|it| it.gateway.is_some());
    let is_service = matches!(target.opcode(), Opcode::S | Opcode::SW);
    let api = if is_service { ApiName::in_target(target.target()) } else { None };
    let paths = match api.and_then(|api| live.routes.withheld_by(api)) {
        Some(paths) if names_user(origin) || is_passed_on() => paths,
        _ => return Withheld::default(),
    };
    let mut sent = origin.fields().filter(|it| it.name.as_str() == binding::HTTP_PATH);
    let listed = match (sent.next(), sent.next()) {
        (None, _) => paths.at(&path_of(target)),
        (Some(field), None) if let Some(path) = own_path(field, target) => paths.at(path),
        _ => paths.at_any_path(),
    };
    let referer = origin.fields().any(|it| is_referer(it) && has_listed_query(&it.value, paths));
    Withheld { referer, ..listed }
}

/// [WHD-3] Returns whether `url` may have the query of a request that is withheld.
fn has_listed_query(url: &[u8], paths: &WithheldPaths) -> bool {
    let Some(end) = memchr(b'?', url) else { return false };
    match Uri::try_from(&url[..end]) {
        Ok(page) => paths.at(page.path()).request,
        Err(_invalid) => paths.at_any_path().request,
    }
}

fn is_referer(field: &Field) -> bool {
    header_name(field) == Some("referer")
}

/// Returns whether the request claims to be that of a door.
pub(super) fn names_user(origin: &Layer) -> bool {
    !matches!(DoorUser::field_in(origin), Ok(None))
}

/// Returns the journal's copy of `frames`, whose first layer has the number `first`. `status` is the
/// message's so far.
pub(super) fn stored_frames(
    frames: Bytes,
    first: u32,
    masked: &[Masked],
    withheld: Withheld,
    status: Status,
) -> Result<BytesMut, Fault> {
    let links = read_links(frames, first).map_err(|error| {
        tracing::error!(%error, "cannot withhold the content of a call");
        Fault::Internal
    })?;
    let mut stored = BytesMut::new();
    // [WHD-8] MASKED frames come first.
    masked.iter().filter(|it| !it.boxed.is_empty()).for_each(|frame| frame.encode(&mut stored));
    for (number, mut link) in (first..).zip(links) {
        if let Link::Layer(layer) = &mut link {
            withhold_listed(layer, withheld, status);
            masked.iter().filter(|it| it.layer == number).for_each(|it| it.withhold(layer));
        }
        link.encode(&mut stored);
    }
    Ok(stored)
}

/// Withholds the parts of `layer` that the route lists.
pub(super) fn withhold_listed(layer: &mut Layer, withheld: Withheld, status: Status) {
    if layer.step == Step::ORIGIN && withheld.referer {
        withhold_fields(layer, |it| !is_referer(it));
    }
    match layer.step {
        Step::ORIGIN | Step::INPUT if withheld.request => withhold(layer, stays_in_request),
        Step::ORIGIN if withheld.response => withhold_fields(layer, has_no_entity_tag),
        Step::SERVE | Step::SEGMENT if withheld.has_response(status.0) => {
            withhold(layer, stays_in_response);
        }
        // [HTP-52]
        Step::SERVE if withheld.secrets => {
            let is_secret = |it: &&Private| !it.field().is_some_and(is_no_secret_header);
            layer.private.iter().filter(is_secret).for_each(withheld_secrets::remember);
            withhold_fields(layer, is_no_secret_header);
        }
        _ => {}
    }
}

/// [WHD-3] Replaces the body and the private fields by their hashes, and so drops their salts.
fn withhold(layer: &mut Layer, stays: fn(&Field) -> bool) {
    withhold_fields(layer, stays);
    if layer.data().is_some() {
        layer.body = Body::Withheld(layer.core(0, Digest::ZERO).body);
    }
}

fn withhold_fields(layer: &mut Layer, stays: fn(&Field) -> bool) {
    for private in layer.private.iter_mut().filter(|it| !it.field().is_some_and(stays)) {
        *private = Private::Withheld(private.leaf());
    }
}

/// These headers repeat the `ETag` of an earlier response, which is often a hash of its body.
fn has_no_entity_tag(field: &Field) -> bool {
    !matches!(header_name(field), Some("if" | "if-match" | "if-none-match" | "if-range"))
}

pub(super) fn is_no_secret_header(field: &Field) -> bool {
    header_name(field).is_none_or(|name| !is_secret(name, &[]))
}

/// Returns whether audits or erasures need the field.
fn stays_in_request(field: &Field) -> bool {
    match field.name.as_str() {
        binding::DOOR_USER
        | binding::HTTP_PATH
        | binding::HTTP_SCHEME
        | binding::HTTP_CLIENT
        | binding::HTTP_SECRETS => true,
        // [HTP-32] Only a path is authorized. Some APIs have an account's number in this header.
        "destination" => {
            let has_path =
                field.value.starts_with(b"/") || memmem::find(&field.value, b"://").is_some();
            has_path && !field.value.contains(&b'?')
        }
        _ => false,
    }
}

/// Returns whether the field is the node's own statement, or a value that the operator has listed.
fn stays_in_response(field: &Field) -> bool {
    [
        binding::USER_HEADER,
        binding::UPSTREAM_FIELD,
        binding::REPLACED_FIELD,
        binding::HTTP_SECRETS,
        binding::VALUE_FIELD,
        binding::COMMITMENT_FIELD,
        binding::OPENING_FIELD,
    ]
    .contains(&field.name.as_str())
}

/// [HTP-16] Returns the path in `field`, if it is that of `target`.
fn own_path<'a>(field: &'a Field, target: &Fqmn) -> Option<&'a str> {
    let api = ApiName::in_target(target.target())?.parse().ok()?;
    let path = ApiPath::parse(str::from_utf8(&field.value).ok()?).ok()?;
    (path.target(&api, target.is_write()).target() == target.target()).then(|| path.as_str())
}

/// [HTP-3] Returns the path of a request to an API that has no `http-path`.
fn path_of(target: &Fqmn) -> String {
    let encoded = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let segments = target.elements().skip(2).map(|it| encoded(&it.decoded()));
    format!("/{}", Vec::from_iter(segments).join("/"))
}
