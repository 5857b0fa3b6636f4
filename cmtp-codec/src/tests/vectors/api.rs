//! Paths and headers of API routes.

use cmtp_spec::{CloseCode, Status, Step, binding};
use serde_json::{Value, json};

use super::messages::verdict;
use super::{Case, Outcome, Stop, to_array};
use crate::fqmn::Fqmn;
use crate::http::grpc::Code;
use crate::http::{ApiPath, DoorUser, Headers, PathError, header_name, is_reserved, is_secret};
use crate::{Field, Layer, PublicKey, Salt, Unverified};

pub(super) fn path(case: &Case) -> Outcome {
    let api = case.text("api").parse().unwrap();
    let path = ApiPath::parse(case.text("path"))?;
    let form = |is_write| {
        json!({
            "target": path.target(&api, is_write).target(),
            "readings": sorted(&path.readings(&api, is_write)),
            "folded": sorted(&path.folded_readings(&api, is_write)),
        })
    };
    Ok(json!({ "read": form(false), "write": form(true) }))
}

pub(super) fn reads(case: &Case) -> Outcome {
    let reads = texts(case.list("reads"));
    Ok(json!({ "isRead": ApiPath::parse(case.text("path"))?.is_listed_read(&reads) }))
}

pub(super) fn field(case: &Case) -> Outcome {
    let header = case.text("header");
    let mut headers = Headers::default();
    headers.push(header, b"1").unwrap();
    let field = &headers.fields[0];
    let Some(carried) = header_name(field) else {
        assert!(is_reserved(header));
        return Ok(json!({ "field": null }));
    };
    assert_eq!(carried, header);
    Ok(json!({ "field": field.name.as_str() }))
}

pub(super) fn secret(case: &Case) -> Outcome {
    Ok(json!({ "isSecret": is_secret(case.text("header"), &texts(case.list("secrets"))) }))
}

pub(super) fn grpc_status(case: &Case) -> Outcome {
    // [HTP-27]
    Ok(json!({ "status": Code::parse(case.text("value").as_bytes()).status().0 }))
}

pub(super) fn door_user(case: &Case) -> Outcome {
    // [DOR-1]
    let field = Field::new(binding::DOOR_USER, case.text("value").to_owned()).unwrap();
    let origin = Layer::new(Step::ORIGIN, PublicKey([7; 32]), 0, Salt([0; 16]));
    let user = DoorUser::read(&origin.with_private(Salt([0; 16]), field));
    Ok(json!({ "id": user.ok().flatten().map(|user| user.id) }))
}

pub(super) fn door(case: &Case) -> Outcome {
    // [DOR-9] [DOR-22] [DOR-30]
    let pin = case.value("pin");
    let pin = (!pin.is_null()).then(|| PublicKey(to_array(pin)));
    let verified = Unverified::from_stored(case.bytes("input")).unwrap().verify(pin.as_ref());
    let replay = verified.as_ref().unwrap();
    let user = replay.door().and_then(|door| door.user).map(|user| user.id);
    Ok(json!({ "verdict": verdict(&verified), "grade": replay.grade_label(0), "user": user }))
}

impl From<PathError> for Stop {
    fn from(error: PathError) -> Self {
        let close =
            (error.status() == Status::TARGET_TOO_LONG).then_some(CloseCode::LIMIT_EXCEEDED);
        let found = json!({ "status": error.status().0 });
        Self::Invalid { why: error.to_string(), close, found }
    }
}

fn sorted(targets: &[Fqmn]) -> Vec<&str> {
    let mut targets: Vec<_> = targets.iter().map(Fqmn::target).collect();
    targets.sort_unstable();
    targets
}

fn texts(list: &[Value]) -> Vec<String> {
    list.iter().map(|text| text.as_str().unwrap().to_owned()).collect()
}
