//! The filters of the console and of `cmtp audit search`.

use cmtp_client::audit::search::{Filter, TargetPattern, micros};
use cmtp_client::text;
use cmtp_client_audit::parameters::{BadQuery, Parameters};
use cmtp_client_audit::summary::CallRow;
use cmtp_codec::http::{ApiName, ApiPath, DoorUser, TRUNCATED, link_secrets};
use cmtp_spec::limits;
use cmtp_view::value;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::json;

/// Reads the input as the query of a request to the console, and as each kind of value.
///
/// - `[LOK-4]` The query that the journal records has every parameter, fits in a field, and selects the same
///   calls.
/// - `[DOR-26]` It has no secret of a link.
/// - A time, method, status, user, ID or pattern keeps its meaning when it is printed and parsed again.
/// - The filter for a path selects a call to that path.
pub fn filter(data: &[u8]) {
    let typed = String::from_utf8_lossy(data);
    let api: ApiName = "shop".parse().expect("a valid name");
    check_query(&api, &typed);
    check_values(&typed);
    check_path(&api, &typed);
}

/// Returns the filter and the recorded query, as the console reads them for a list of calls.
fn read(api: &ApiName, query: &str) -> Result<(Filter, String), BadQuery> {
    let mut parameters = Parameters::parse(query)?;
    let mut filter = Filter::default();
    parameters.read_user(&mut filter)?;
    parameters.read_filters(Some(api), &mut filter)?;
    Ok((filter, parameters.finish()?))
}

fn check_query(api: &ApiName, query: &str) {
    let Ok((filter, recorded)) = read(api, query) else { return };
    assert!(filter.check().is_ok(), "{filter:?}");
    let count = |query: &str| query.split('&').filter(|pair| !pair.is_empty()).count();
    assert_eq!(count(&recorded), count(query));
    assert!(recorded.len() as u64 <= limits::FIELD_VALUE_MAX);
    assert!(recorded.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#'), "{recorded}");
    let decoded = Vec::from_iter(percent_decode_str(&recorded));
    assert_eq!(link_secrets(&decoded).next(), None, "{recorded}");

    // A time such as `2h` depends on the clock.
    let without_period = |mut filter: Filter| {
        filter.since = filter.since.map(|_| 0);
        filter.until = filter.until.map(|_| 0);
        filter
    };
    match read(api, &recorded) {
        Ok((same, again)) => {
            assert_eq!(without_period(same), without_period(filter));
            assert_eq!(again, recorded);
        }
        Err(BadQuery::EmptyPeriod) => assert!(filter.since.and(filter.until).is_some()),
        Err(BadQuery::TooLong) => assert!(recorded.len() > query.len()),
        Err(error) => panic!("{recorded}: {error}"),
    }
}

fn check_values(typed: &str) {
    if let Ok(time) = micros(typed) {
        // The calendar ends with the year 9999.
        let shown = value::time(time);
        assert!(!shown.ends_with('Z') || micros(&shown) == Ok(time), "{shown}");
    }
    if let Ok(method) = text::method(typed) {
        assert_eq!(text::method(&method).as_ref(), Ok(&method));
    }
    if let Ok((low, high)) = text::status_range(typed) {
        assert_eq!(text::status_range(&format!("{low}-{high}")), Ok((low, high)));
    }
    if let Ok(class) = text::status_class(typed) {
        assert!(*class.start() >= 100 && *class.end() < 600, "{class:?}");
        assert_eq!(text::status_range(typed), Ok(class.into_inner()));
    }
    if let Ok(user) = text::user(typed) {
        assert!(DoorUser::is_id(&user), "{user}");
        assert_eq!(text::user(&user).ok(), Some(user));
    }
    if let Ok(digits) = text::id_digits(typed) {
        assert_eq!(link_secrets(digits.as_bytes()).next(), None);
        assert_eq!(text::id_digits(&digits).as_ref(), Ok(&digits));
    }
    if let Ok(pattern) = TargetPattern::parse(typed) {
        // A decoded element may end with an invisible character, which is removed from typed text.
        let shown = pattern.to_string();
        if text::value(&shown) == shown {
            assert_eq!(TargetPattern::parse(&shown).ok(), Some(pattern));
        }
    }
}

fn check_path(api: &ApiName, typed: &str) {
    let Ok(path) = ApiPath::parse(typed) else { return };
    let query = format!("path={}", utf8_percent_encode(typed, NON_ALPHANUMERIC));
    let Ok((filter, _)) = read(api, &query) else { return };
    let is_truncated = path.target(api, false).target().ends_with(TRUNCATED);
    assert!(
        is_truncated || call_to(api, typed).remaining_filter(&filter, Some(api)).is_some(),
        "{filter:?}"
    );
}

/// Returns the row of a call. Only a journal or a file can make one.
fn call_to(api: &ApiName, path: &str) -> CallRow {
    let start = json!({
        "api": api.as_str(), "sender": { "OfListener": "api_key/ada" }, "method": "GET", "path": path,
        "is_plain": true, "is_http": true, "has_credential": false, "sent": 0,
    });
    let size = json!({ "bytes": 0, "has_more": false });
    let last = json!({ "index": 0, "time": 0, "status": 200, "flags": 0, "ends_message": true });
    let progress = json!({ "entries": [0], "request": size, "response": size, "stored_bytes": 0, "last": last });
    let id = [0_u8; 16];
    let row = json!({
        "begin": 0, "time": 0, "id": id, "is_write": false, "start": start, "is_damaged": false,
        "may_reach_api": true, "progress": progress,
    });
    serde_json::from_value(row).expect("the members of a row")
}
