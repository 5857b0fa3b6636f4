//! The bodies of one call, as files and on the page.

use cmtp_tests::http::gzip;

use super::{Console, proof_of};

#[test]
fn a_saved_body_is_exact_and_no_browser_or_spreadsheet_runs_it() {
    // [LOK-19]
    let console = Console::new("");
    let cut = &gzip(b"%PDF-1.7 ".repeat(999))[..40];
    for (kind, coding, sent, saved, extension) in [
        ("application/pdf", "identity", &b"%PDF-1.7\0\xff"[..], &b"%PDF-1.7\0\xff"[..], "pdf"),
        ("Application/JSON; charset=utf-8", "gzip", &gzip(b"{}"), b"{}", "json"),
        ("application/pdf", "gzip", cut, cut, "pdf.gz"),
        ("text/plain; charset=latin1", "identity", b"M\xfcller", b"M\xfcller", "txt"),
        ("text/html", "identity", b"<script>1</script>", b"<script>1</script>", "txt"),
        ("image/svg+xml", "identity", b"<svg onload=1>", b"<svg onload=1>", "txt"),
        ("text/csv", "identity", b"=1+1", b"=1+1", "txt"),
        ("application/x-msdownload", "identity", b"MZ\0", b"MZ\0", "bin"),
    ] {
        let headers = [("content-type", kind), ("content-encoding", coding)];
        let id = console.call_with(
            console.call("POST /a").headers(&headers).body(sent),
            200,
            &headers,
            sent,
        );
        let path = proof_of(&console.calls(&format!("/shop/calls?id={id}"))[0]);
        for side in ["request", "response"] {
            let file = console.get(&format!("{path}&body={side}"));
            assert_eq!(file.body, saved, "{kind} {side}");
            assert_eq!(
                ["content-type", "content-disposition", "x-content-type-options"]
                    .map(|it| file.header(it)),
                [
                    "application/octet-stream",
                    &format!("attachment; filename=\"{id}-{side}.{extension}\""),
                    "nosniff"
                ]
            );
        }
        assert_eq!(
            console.get(&format!("{path}&body=request&part=0")).status(),
            if sent == cut { 422 } else { 404 }
        );
    }

    let path = proof_of(&console.calls("/shop/calls?")[0])
        .replace("/shop/", "/shop/my/")
        .replace("?user=api_key/ada", "");
    console.allow("console/shop/my", "api_key/shop");
    let bob = console.customer("bob");
    for form in ["body=response", "format=page"] {
        assert_eq!(
            [&console.key, &bob].map(|key| console.get_as(key, &format!("{path}?{form}")).status()),
            [200, 404]
        );
    }
}

#[test]
fn a_withheld_body_is_no_empty_file() {
    let console = Console::new("");
    console.reload(|config| config.replace("[https]", "withhold-request = ['/login']\n[https]"));
    console.call_with(console.call("POST /login").body("hunter2"), 200, &[], b"welcome");
    let path = proof_of(&console.calls("/shop/calls?")[0]);
    assert_eq!(console.get(&format!("{path}&body=request")).status(), 409);
    assert_eq!(console.get(&format!("{path}&body=response")).text(), "welcome");
}

#[test]
fn a_call_that_is_open_or_very_large_shows_its_start() {
    let console = Console::new("");
    let (mut stream, _) = console.stream(console.call("GET /export").header("x-job", "nightly"));
    stream.pass("first line\n");
    let path = proof_of(&console.calls("/shop/calls?")[0]);
    let check = |note: &str| {
        let page = console.json(&format!("{path}&format=page"));
        assert!(page["note"].as_str().unwrap().contains(note), "{}", page["note"]);
        let article = page["article"].as_str().unwrap();
        assert!(
            article.contains("nightly")
                && article.contains("first line")
                && !article.contains("Authentic")
        );
    };
    check("has not ended");
    assert_eq!(console.get(&format!("{path}&body=response")).status(), 409);
    let mut expected = "first line\n".to_owned();
    for number in 0..290 {
        let chunk = format!("{number:9}\n").repeat(6_000);
        stream.pass(&chunk);
        expected += &chunk;
    }
    stream.upstream.chunk("");
    stream.client.finish().unwrap();
    check("exceeds 16 MiB");
    assert!(console.get(&format!("{path}&body=response")).body == expected.as_bytes());
}

#[test]
fn an_erasure_finds_text_that_json_lines_split() {
    let console = Console::new("");
    let lines = ["Write to zo", "e@exam", "ple.com today"]
        .map(|it| format!("{{\"message\": {{\"content\": \"{it}\"}}}}\n"));
    for kind in ["application/x-ndjson", "application/json"] {
        console.call_with(
            console.call("POST /chat"),
            200,
            &[("content-type", kind)],
            lines.concat().as_bytes(),
        );
    }
    assert_eq!(console.search(&["--text", "zoe@example.com"]).len(), 2);
}

#[test]
fn the_file_of_a_cut_body_says_so() {
    // [LOK-19]
    let console = Console::new("");
    let (mut stream, _) = console.stream(console.call("GET /export"));
    stream.pass("first line\n");
    drop(stream.upstream);
    stream.client.assert_broken();
    console.call_with(console.call("GET /range"), 206, &[], b"a part");
    for call in console.calls("/shop/calls?") {
        let file = console.get(&format!("{}&body=response", proof_of(&call)));
        assert!(file.header("content-disposition").ends_with("-response-partial.txt\""), "{file}");
    }
}
