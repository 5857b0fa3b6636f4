//! The rules of HTTP that a door follows for its own hop, and requests from web pages.

use super::client::Call;
use super::scene::{SHOP, Scene};

#[test]
fn the_door_answers_options_that_are_meant_for_it() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let options = |forwards| Call::new("OPTIONS /a").header("max-forwards", forwards);
    for call in [Call::new("OPTIONS *"), options("0")] {
        assert!(call.to(&door).status() == 200 && scene.upstream.take().is_empty());
    }
    assert_eq!(scene.passes(&door, &options("5")).header("max-forwards"), "4");
}

#[test]
fn an_unknown_transfer_coding_is_rejected() {
    let scene = Scene::new(SHOP);
    let mut call = Call::new("POST /a").header("transfer-encoding", "gzip, chunked");
    call.0.body = b"2\r\nhi\r\n0\r\n\r\n".into();
    scene.rejects(&scene.door(&[]), &call, 501);
}

#[test]
fn a_page_that_hides_its_origin_may_post_to_its_own_site() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let form =
        |site| Call::new("POST /login").headers(&[("origin", "null"), ("sec-fetch-site", site)]);
    scene.passes(&door, &form("same-origin"));
    scene.rejects(&door, &form("cross-site"), 403);
    scene.rejects(&door, &Call::new("POST /login").header("origin", "null"), 403);
}

#[test]
fn other_sites_reach_the_api_only_if_route_and_door_agree() {
    let foreign = Call::new("POST /a")
        .headers(&[("origin", "https://a.example"), ("sec-fetch-site", "cross-site")]);
    let open = Scene::new(&format!("{SHOP}cors = true"));
    assert!(open.rejects(&open.door(&[]), &foreign, 403).text().contains("--cors"));
    let door = open.door(&["--cors"]);
    assert_eq!(open.passes(&door, &foreign).header("origin"), "https://a.example");
    open.rejects(&door, &foreign.clone().header("host", "a.example"), 421);
    let closed = Scene::new(SHOP);
    closed.rejects(&closed.door(&["--cors"]), &foreign, 403);
}
