//! URLs in the response headers of a target route.

use super::mock::Shop;

#[test]
fn locations_are_resolved_against_the_request() {
    // [HTP-8]
    let shop = Shop::start("");
    let own = format!("{}/v1/orders/8", shop.service.origin);
    let other_scheme = own.replace("http:", "https:");
    for (url, mapped) in [
        ("?page=2", Some("/0xs:shop:orders:7?page=2")),
        ("./8", Some("/0xs:shop:orders:8")),
        ("../users/8", Some("/0xs:shop:users:8")),
        (&own, Some("/0xs:shop:orders:8")),
        ("../../admin", None),
        ("urn:uuid:1", None),
        (&other_scheme, None),
    ] {
        shop.service.respond(201, &format!("location: {url}\ncontent-location: {url}"), "");
        let (_, answer) = shop.exchange("POST", "");
        let found = (answer.status, answer.header("location"), answer.header("content-location"));
        assert_eq!(found, (201, mapped, mapped), "{url}");
        // A redirect is useless without its location.
        shop.service.respond(302, &format!("location: {url}"), "");
        let (_, answer) = shop.exchange("GET", "");
        let status = if mapped.is_some() { 302 } else { 502 };
        assert_eq!((answer.status, answer.header("location")), (status, mapped), "{url}");
    }
}

#[test]
fn links_to_the_route_lead_through_the_door() {
    // [HTP-8]
    let shop = Shop::start(r#"headers = ["link"]"#);
    let own = format!("<{}/v1/orders?page=2>; rel=next", shop.service.origin);
    for (link, mapped) in [
        (own.as_str(), "</0xs:shop:orders?page=2>; rel=next"),
        (
            "</v1/a>; rel=first, </v1/z>; rel=last",
            "</0xs:shop:a>; rel=first, </0xs:shop:z>; rel=last",
        ),
        ("<?page=2>; rel=next", "<?page=2>; rel=next"),
        ("<https://docs.example/v1/a>; rel=help", "<https://docs.example/v1/a>; rel=help"),
    ] {
        shop.service.respond(200, &format!("link: {link}"), "ok");
        assert_eq!(shop.exchange("GET", "").1.headers("link"), [mapped]);
    }
}
