//! The Bloom filters, with which a search skips calls.

use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use cmtp_client::audit::{Next, open_journal};
use cmtp_client_audit::summary::SummaryBuilder;
use cmtp_client_audit::summary::bloom::{BloomBuilder, BloomFile, BloomHeader, BloomKey};
use cmtp_codec::journal::Record;
use cmtp_spec::Opcode;
use cmtp_tests::http::gzip;
use cmtp_tests::random::Random;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, peak_memory, size};
use serde_json::{Value, json};

use super::super::with;
use super::lists::make_calls;
use super::{Console, SMALL_SEGMENTS, column};

/// Waits until each segment has a filter that its keys decrypt, and returns those files.
pub(super) fn filters(console: &Console) -> Vec<PathBuf> {
    until("all segments have filters", || {
        let mut summaries = console.summaries();
        summaries.sort();
        let filters = Vec::from_iter(summaries.iter().map(|it| it.with_extension("filter")));
        let is_done = filters.len() == console.segments().len()
            && filters.iter().all(|it| decrypts(console, it));
        is_done.then_some(filters)
    })
}

fn range_of(filter: &Path) -> Range<u64> {
    let (first, count) = filter.file_stem().unwrap().to_str().unwrap().split_once('-').unwrap();
    let first = first.parse().unwrap();
    first..first + count.parse::<u64>().unwrap()
}

fn records(data: &Path, range: Range<u64>) -> Vec<(u64, Record)> {
    let mut journal = open_journal(data, None).unwrap();
    let mut all = Vec::new();
    while journal.next_index() < range.end {
        match journal.read().unwrap() {
            Next::Commit(commit) => all.extend((commit.first..).zip(commit.pieces)),
            Next::FileEnd => {}
            _ => break,
        }
    }
    all.retain(|(index, _)| range.contains(index));
    all
}

/// Returns the header of a filter, if the keys in `data` decrypt it.
pub(super) fn header(data: &Path, filter: &Path) -> Option<BloomHeader> {
    let range = range_of(filter);
    let mut file = File::open(filter).ok()?;
    let keys =
        Vec::from_iter(records(data, range.clone()).iter().flat_map(|it| it.1.hidden.keys.0));
    let key = BloomKey::derive(&mut file, range.start, &keys)?;
    Some(BloomFile::open(file, &key)?.header)
}

fn decrypts(console: &Console, filter: &Path) -> bool {
    header(console.scene.node.data(), filter).is_some()
}

/// Makes a filter as a node does, but for a `hidden` call, which it denies.
fn build(records: &[(u64, Record)], hidden: Option<&str>) -> Vec<u8> {
    let first = records[0].0;
    let mut rows = SummaryBuilder::new(first);
    records.iter().for_each(|(index, record)| rows.push(*index, record));
    let mut rows = rows.finish();
    let at = rows.calls.iter().position(|it| it.start.as_ref().map(|it| &*it.path) == hidden);
    let row = hidden.map(|_| rows.calls.remove(at.unwrap()));
    let mut builder = BloomBuilder::new(first..first + records.len() as u64);
    for (index, mut record) in records.iter().cloned() {
        if row.as_ref().is_some_and(|it| it.begin == record.begin) {
            record.entry.opcode = Opcode::C;
        }
        builder.push(index, &record);
    }
    rows.continued.extend(row.map(|it| (0, it.progress)));
    builder.finish(rows, false).unwrap()
}

/// Returns the output of `cmtp audit search`, which must be the same with and without filters.
#[track_caller]
fn audit_search(console: &Console, options: &[&str]) -> (String, String) {
    let run = |more: &[&str]| {
        let mut search = console.scene.home.command();
        search.args(["audit", "search"]).arg(console.scene.node.data()).args(options).args(more);
        let output = search.output().unwrap();
        let notes = output.err();
        // This note depends on the time.
        let notes = notes.lines().filter(|it| !it.contains("this search reads every call"));
        (output.out(), Vec::from_iter(notes).join("\n"), output.status.code())
    };
    let (found, notes, code) = run(&[]);
    assert_eq!((found.clone(), notes.clone(), code), run(&["--scan"]), "{options:?}");
    assert_eq!(code, Some(0), "{options:?}: {notes}");
    (found, notes)
}

/// Returns the IDs and the counts on all pages of a list.
fn result(console: &Console, token: &str, path: &str) -> Value {
    let (mut calls, mut unsearched, mut erased, mut damaged) = (Vec::new(), Vec::new(), 0, 0);
    let mut page = console.json_as(token, path);
    loop {
        let ids =
            |name| Vec::from_iter(page[name].as_array().unwrap().iter().map(|it| it["id"].clone()));
        calls.extend(ids("calls"));
        unsearched.extend(ids("unsearched"));
        erased += page["erased"].as_u64().unwrap_or(0);
        damaged += page["damaged"].as_u64().unwrap();
        let Some(cursor) = page["cursor"].as_str() else { break };
        page = console.json_as(token, &format!("{path}&cursor={cursor}"));
    }
    json!({ "calls": calls, "unsearched": unsearched, "erased": erased, "damaged": damaged })
}

pub(super) fn encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// Makes a call that has `text` in the way with this `number`.
fn call_with_text(console: &Console, number: usize, text: &str) {
    let get = || console.call("GET /v1/items");
    let escaped = String::from_iter(text.chars().map(|it| format!("\\u{:04x}", it as u32)));
    let wide = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    match number % 8 {
        0 => console.call_as(&console.key, &format!("GET /v1/items/{text}")),
        1 => console.call_as(&console.key, &format!("GET /v1/items?q={}", encoded(text))),
        2 => console.call_with(get().header("x-note", text), 200, &[], b""),
        3 => console.call_with(get().header(&text.replace('@', "-"), "1"), 200, &[], b""),
        4 => console.call_with(get(), 200, &[("content-encoding", "gzip")], &gzip(text)),
        5 => console.call_with(console.call("POST /v1/items").body(escaped), 404, &[], b""),
        6 => console.call_with(
            get(),
            200,
            &[("content-type", "text/plain; charset=utf-16le")],
            &wide,
        ),
        _ => console.call_with(get(), 200, &[], &[&[b' '; 300_000], text.as_bytes()].concat()),
    };
}

#[test]
fn random_searches_have_the_same_results_with_and_without_filters() {
    // [LOK-20]
    let console = Console::new(SMALL_SEGMENTS);
    let mut random = Random(107);
    let mut texts =
        Vec::from_iter(["DELETE", "Müller", "round 3", "api_key/bob"].map(str::to_owned));
    for number in 0..16 {
        let text = format!("Order-{}@Shop{number}.example", 1_000_000 + random.below(9_000_000));
        call_with_text(&console, number, &text);
        texts.push(text);
    }
    console.call_as(&console.customer("zoe"), "GET /v1/erased");
    console.summarize();
    let _open = make_calls(&console, &mut random);
    console.get("/shop/calls?format=csv");
    console.summarize();
    console.scene.node.cmtpd(&["erase", "--user", "api_key/zoe", "--forget", "--yes"]).succeeded();
    console.allow("console/shop/my", "api_key/shop");
    let all = console.calls("/shop/calls?limit=1000");
    let (ids, paths, times) = (column(&all, "id"), column(&all, "path"), column(&all, "time"));

    let pick = |random: &mut Random, all: &[&str]| all[random.below(all.len())].to_owned();
    let texts = Vec::from_iter(texts.iter().map(String::as_str));
    let mut queries = Vec::new();
    for _ in 0..size(80, 600) {
        let text = pick(&mut random, &texts);
        let part = text.get(random.below(4)..text.len() - random.below(3)).unwrap_or(&text);
        let id = pick(&mut random, &ids);
        let path = pick(&mut random, &paths);
        let path = &path[..path.len().min(60)];
        let words = [
            part,
            &part.to_uppercase(),
            &format!("*{part}*"),
            "never-sent",
            &id,
            &id[24..],
            &format!("shop{path}"),
            &format!("https://shop.example{path}"),
            &format!("DELETE {path}"),
        ];
        let word = encoded(&pick(&mut random, &words));
        let segment = text.replace(' ', "%20").replace('ü', "%C3%BC");
        let selects = [
            &format!("search={word}"),
            &format!("search={word}"),
            &format!("text={}", encoded(part)),
            &format!("text={word}&ignore-case=true"),
            &format!("id={}", &id[24..]),
            "user=api_key/bob",
            &format!("path={}", encoded(&format!("/v1/items/{segment}"))),
            &format!(
                "path={}",
                pick(&mut random, &["/v1/orders/7", "/v1/*/7", "/V1/users", "/v2"])
            ),
        ];
        let selects = pick(&mut random, &selects);
        let since = format!("since={}", pick(&mut random, &times[1..]));
        let more = pick(&mut random, &["limit=3", "limit=900", "limit=900", "status=200", &since]);
        let tab = pick(&mut random, &["shop", "shop", "shop", "shop/my", "console", "_other"]);
        let tab = if selects.starts_with("path") { "shop" } else { &tab };
        if tab != "shop/my" || !selects.starts_with("user") {
            queries.push(format!("/{tab}/calls?{selects}&{more}"));
        }
    }
    console.allow("console/_other", "api_key/console");
    // Later looks would be among the results.
    console.summarize();
    let end = console.json("/shop/calls?limit=1")["calls"][0]["time"].as_str().unwrap().to_owned();
    let run = |query: &String| {
        let token = if query.contains("/my/") { &console.key } else { &console.admin };
        result(&console, token, &format!("{query}&until={end}"))
    };
    let files = filters(&console);
    let filtered = Vec::from_iter(queries.iter().map(run));
    // The node can't replace a directory.
    for file in files {
        fs::remove_file(&file).and_then(|()| fs::create_dir(&file)).unwrap();
    }
    for (query, filtered) in queries.iter().zip(&filtered) {
        assert_eq!(*filtered, run(query), "{query}");
    }
    let with_some =
        |name| filtered.iter().filter(|it| it[name] != json!([]) && it[name] != 0).count();
    assert!(["calls", "unsearched", "erased"].map(with_some).iter().all(|count| *count >= 5));
}

#[test]
fn each_way_to_send_a_text_is_found_and_an_absent_text_reads_no_call() {
    // [LOK-20]
    let console = Console::new(SMALL_SEGMENTS);
    for number in 0..8 {
        call_with_text(&console, number, &format!("order-4711-{number}"));
    }
    let pdf = [("content-type", "application/pdf")];
    console.call_with(console.call("GET /v1/order-4711-9"), 200, &pdf, b"%PDF-1.7\n\xff\x00");
    let (mut stream, ..) = console.stream(with(&console.key, "GET /v1/events"));
    stream.pass("order-47");
    console.summarize();
    stream.pass("11-8");
    stream.upstream.chunk("");
    stream.client.finish().unwrap();
    console.summarize();
    let files = filters(&console);
    let search = |text| result(&console, &console.admin, &format!("/shop/calls?search={text}"));
    for number in 0..10 {
        let found = search(format!("order-4711-{number}"));
        assert_eq!(found["calls"].as_array().unwrap().len(), 1, "{number}");
    }

    // The stream may have been open when its filter was made.
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
    let absent = |tab: &str, token: &str| {
        let page = console.json_as(token, &format!("/{tab}/calls?search=order-0815-1"));
        Vec::from_iter(page["unsearched"].as_array().unwrap().iter().map(|it| it["reason"].clone()))
    };
    let reasons = absent("shop", &console.admin);
    assert_eq!(reasons, ["a body has a PDF, ZIP or other compressed file"]);
    filters(&console);
    console.allow("console/shop/my", "api_key/shop");

    // Only a search that reads the calls notices this.
    for first in files.iter().map(|it| range_of(it).start) {
        let records = console.scene.node.data().join(format!("journal/{first:020}.records"));
        File::options().write(true).open(records).unwrap().set_len(100).unwrap();
    }
    assert_eq!(absent("shop", &console.admin), reasons);
    // A customer's search is never quicker for a text that no other customer has.
    assert!(absent("shop/my", &console.key).len() > 1);
    fs::remove_file(files.last().unwrap()).unwrap();
    assert!(absent("shop", &console.admin).len() > 1);
}

#[test]
fn random_audit_searches_print_the_same_with_and_without_filters() {
    // [LOK-20]
    let mut console = Console::new(SMALL_SEGMENTS);
    let mut random = Random(1070);
    let mut texts = Vec::from_iter(["never-sent", "Müller", "api_key/bob"].map(str::to_owned));
    for number in 0..9 {
        let text = format!("Order-{}@Shop{number}.example", 1_000_000 + random.below(9_000_000));
        call_with_text(&console, number, &text);
        texts.push(text);
    }
    console.call_as(&console.customer("zoe"), "GET /v1/erased");
    console.call_as(&console.customer("Yan"), "GET /v1/Rare/path");
    console.scene.node.cmtpd(&["member", "add", "ida", &console.scene.home.did]).succeeded();
    console.summarize();
    let backup = console.scene.home.file("backup").display().to_string();
    console.scene.node.cmtpd(&["backup", &backup]).succeeded();
    console.scene.node.kill();
    let restored = console.scene.node.cmtpd(&["restore", &backup, "--json"]).succeeded().json();
    std::fs::remove_dir_all(restored["replaced"].as_str().unwrap()).unwrap();
    console.scene.node.restart();
    let _open = make_calls(&console, &mut random);
    console.summarize();
    console.scene.node.cmtpd(&["erase", "--user", "api_key/zoe", "--redact", "--yes"]).succeeded();
    let all = console.calls("/shop/calls?limit=1000");
    filters(&console);
    console.scene.node.kill();

    let (ids, times) = (column(&all, "id"), column(&all, "time"));
    let texts = Vec::from_iter(texts.iter().map(String::as_str));
    let users = ["api_key/Yan", "api_key/yan", "corp/Yan", "api_key/bob", "api_key/nobody"];
    let targets = ["shop/v1/rare/PATH", "shop/v1/Rare", "Rare:path", "shop:v1:*:7", "shop/v2"];
    let mut printed = String::new();
    for _ in 0..size(50, 500) {
        let since = random.below(times.len());
        let choices: [(&str, &[&str], usize); 9] = [
            ("--text", &texts, 2),
            ("--user", &users, 3),
            ("--target", &targets, 3),
            ("--target", &targets, 9),
            ("--id", &ids, 9),
            ("--member", &["ida", "Ida"], 9),
            ("--status", &["200", "5xx"], 9),
            ("--since", &times[since..], 5),
            ("--until", &times[..since], 5),
        ];
        let mut options = Vec::new();
        for (name, values, rarity) in choices {
            if !values.is_empty() && random.below(rarity) == 0 {
                options.extend([name, values[random.below(values.len())]]);
            }
        }
        if options.contains(&"--text") {
            options.push(["--ignore-case", "--unsearched", "--json"][random.below(3)]);
        }
        let (found, notes) = audit_search(&console, &options);
        printed += &(found + &notes);
    }
    for options in
        [["--user", "api_key/yan"], ["--target", "Rare:path"], ["--target", "shop/v1/Rare"]]
    {
        printed += &audit_search(&console, &[&options[..], &["--text", "never-sent"]].concat()).1;
    }
    for part in ["shop:v1:items", "a PDF", "erased", "restored", "api_key/Yan", "shop:v1:Rare:path"]
    {
        assert!(printed.contains(part), "{part}: {printed}");
    }
}

#[test]
fn an_audit_names_a_forged_filter_and_no_search_of_a_copy_uses_it() {
    // [LOK-21]
    let mut console = Console::new(SMALL_SEGMENTS);
    console.call_as(&console.key, "GET /v1/order-4711");
    let _open = make_calls(&console, &mut Random(1));
    console.summarize();
    let first = filters(&console).remove(0);
    console.scene.node.stop();
    let data = console.scene.node.data().to_owned();
    let audit = |words: &[&str], data: &Path| {
        console.scene.home.command().arg("audit").args(words).arg(data).output().unwrap()
    };
    let verify = ["verify", "--pin", &console.scene.node.did];
    let report = audit(&verify, &data).succeeded().err();
    assert!(!report.contains("differs"), "{report}");

    fs::write(&first, build(&records(&data, range_of(&first)), Some("/v1/order-4711"))).unwrap();
    let warning = format!("{} differs from the journal", first.display());
    assert!(audit(&verify, &data).err().contains(&warning));
    // No verdict depends on the file of offsets.
    let places = data.join(format!("journal/{:020}.places", 0));
    let mut offsets = fs::read(&places).unwrap();
    offsets[40..48].copy_from_slice(&(1_u64 << 40).to_be_bytes());
    fs::write(places, offsets).unwrap();
    let report = audit(&verify, &data).err();
    assert!(report.contains(&warning) && report.matches("differs").count() == 1, "{report}");
    let copy = console.scene.home.file("copy");
    Command::new("cp").arg("-a").args([&data, &copy]).output().unwrap().succeeded();
    let search = ["search", "--text", "order-4711", "--scan"];
    for (words, data, is_found) in
        [(&search[..3], &data, false), (&search, &data, true), (&search[..3], &copy, true)]
    {
        assert_eq!(audit(words, data).out().contains("order-4711"), is_found, "{words:?} {data:?}");
    }
}

#[test]
fn the_write_ahead_log_has_filters_which_cover_a_stream_once_it_has_ended() {
    // [LOK-20]
    let console = Console::new("[journal]\nmode = \"async\"\n");
    let data = console.scene.node.data();
    console.call_as(&console.key, "GET /v1/order-4711-1");
    let (mut stream, ..) = console.stream(with(&console.key, "GET /v1/events"));
    let node = &console.scene.node;
    let home = &console.scene.home;
    let token = node.grant(&home.did, &["--read", "0xS:echo"]);
    while records(data, 0..2048).len() < 2048 {
        let bench = ["bench", &node.url("0xS:echo"), "--token", &token, "--seconds", "1"];
        home.cmtp([&bench[..], &["--in-flight", "8", "--pin", &node.did]].concat()).succeeded();
    }
    let filter = data.join(format!("summaries/{:020}-2048.filter", 0));
    let open = until("the log has a filter", || header(data, &filter));
    assert!(open.is_provisional && !open.rows.calls.is_empty() && console.segments().is_empty());
    stream.pass("order-4711-2");
    let counts =
        || [1, 2, 3].map(|it| console.calls(&format!("/shop/calls?text=order-4711-{it}")).len());
    until("the text is durable", || (counts() == [1, 1, 0]).then_some(()));
    stream.upstream.chunk("");
    stream.client.finish().unwrap();
    until("the filter covers the stream", || {
        header(data, &filter).filter(|it| !it.is_provisional && it.rows.calls.is_empty())
    });
    assert_eq!(counts(), [1, 1, 0]);
    until("the status has no lag", || {
        let status = node.cmtpd(&["status"]).succeeded().out();
        status.contains("the Bloom filters are up to date").then_some(())
    });

    // An erasure moves the log to a segment, whose ranges are the same.
    console.call_as(&console.customer("zoe"), "GET /v1/erased");
    let before = fs::read(&filter).unwrap();
    console.scene.node.cmtpd(&["erase", "--user", "api_key/zoe", "--forget", "--yes"]).succeeded();
    until("the segment has two filters", || {
        let all = console.summaries();
        (all.len() >= 2 && all.iter().all(|it| decrypts(&console, &it.with_extension("filter"))))
            .then_some(())
    });
    assert_eq!((counts(), fs::read(&filter).unwrap()), ([1, 1, 0], before));
    for (text, count) in [("order-4711-2", 1), ("order-4711-3", 0)] {
        let (found, _) =
            audit_search(&console, &["--text", text, "--target", "shop:v1:**", "--json"]);
        assert_eq!(found.lines().count(), count, "{found}");
    }
}

#[test]
fn a_filter_is_not_used_after_a_restore_has_lost_the_end_of_its_call() {
    // [LOK-20]
    let mut console = Console::new(SMALL_SEGMENTS);
    let (mut stream, ..) = console.stream(with(&console.key, "GET /v1/events"));
    console.summarize();
    let first = filters(&console).remove(0);
    let backup = console.scene.home.file("backup").display().to_string();
    console.scene.node.cmtpd(&["backup", &backup]).succeeded();
    stream.pass("order-4711");
    stream.upstream.chunk("");
    stream.client.finish().unwrap();
    let found = |console: &Console| console.calls("/shop/calls?text=order-4711").len();
    fs::remove_file(&first).unwrap();
    assert_eq!(found(&console), 1);
    let data = console.scene.node.data().to_owned();
    until("it covers the stream", || header(&data, &first).filter(|it| it.rows.calls.is_empty()));
    let old = fs::read(&first).unwrap();

    console.scene.node.kill();
    console.scene.node.cmtpd(&["restore", &backup]).succeeded();
    fs::create_dir_all(first.parent().unwrap()).unwrap();
    fs::write(&first, &old).unwrap();
    console.scene.node.restart();
    assert_eq!(found(&console), 0);
    until("the filter is replaced", || (fs::read(&first).unwrap() != old).then_some(()));
}

#[test]
fn a_filter_leaves_costly_calls_to_the_search() {
    // [LOK-20]
    let console = Console::new(SMALL_SEGMENTS);
    let before = peak_memory(console.scene.node.id());
    let mut random = Random(3);
    let bomb = gzip(&("%5C%41 ".repeat(500_000) + "order-4711"));
    console.call_with(console.call("GET /bomb"), 200, &[("content-encoding", "gzip")], &bomb);
    console.call_as(&console.key, "GET /plain/order-4711");
    let noise = Vec::from_iter((0..500_000).map(|_| b'a' + random.below(26) as u8));
    console.call_with(console.call("GET /noise"), 200, &[], &[&noise[..], b" order-4711"].concat());
    console.summarize();
    let headers = filters(&console).into_iter().map(|it| header(console.scene.node.data(), &it));
    let rows = headers.flat_map(|it| it.unwrap().rows.calls);
    let mut left = Vec::from_iter(rows.map(|it| it.start.unwrap().path));
    // A filler may have been open.
    left.retain(|path| path != "/filler");
    assert_eq!(left, ["/bomb", "/noise"]);
    assert!(peak_memory(console.scene.node.id()) < before + 100);
    assert_eq!(console.calls("/shop/calls?text=order-4711").len(), 3);
}

#[test]
fn a_search_scans_past_a_bad_filter_and_the_node_replaces_it() {
    let console = Console::new(SMALL_SEGMENTS);
    console.call_as(&console.key, "GET /v1/order-4711");
    console.summarize();
    console.summarize();
    let [first, second, ..] = &filters(&console)[..] else { panic!("two segments") };
    let intact = fs::read(first).unwrap();
    let mut other_version = intact.clone();
    other_version[12] = b'0';
    let mut damaged_pages = intact.clone();
    damaged_pages.iter_mut().rev().step_by(4096).take(intact.len() / 4096).for_each(|it| *it ^= 1);
    let swapped = fs::read(second).unwrap();
    for bad in
        [&intact[..40], &intact[..intact.len() % 4096], &swapped, &other_version, &damaged_pages]
    {
        fs::write(first, bad).unwrap();
        assert_eq!(console.calls("/shop/calls?text=order-4711").len(), 1);
        until("the filter is replaced", || {
            (fs::read(first).is_ok_and(|it| it != bad) && decrypts(&console, first)).then_some(())
        });
    }
    // No search has to miss them first.
    fs::remove_dir_all(first.parent().unwrap()).unwrap();
    until("the filters return", || (first.exists() && second.exists()).then_some(()));
}

/// Erases one call through the node, and another with `cmtpd` after a crash.
#[test]
fn no_copy_of_a_filter_decrypts_after_an_erasure() {
    // [LOK-10] [ERA-9]
    let mut console = Console::new(SMALL_SEGMENTS);
    for name in ["zoe", "yan"] {
        console.call_as(&console.customer(name), &format!("GET /patients/{name}-miller"));
    }
    console.summarize();
    let data = console.scene.node.data().to_owned();
    let first = filters(&console).remove(0);
    let copy = console.scene.home.file(first.file_name().unwrap().to_str().unwrap());
    for (erased, name) in (1..).zip(["zoe", "yan"]) {
        fs::copy(&first, &copy).unwrap();
        assert!(decrypts(&console, &copy));
        let read_before = records(&data, range_of(&first));
        let erase = ["erase", "--user", &format!("api_key/{name}"), "--redact", "--yes"];
        let is_running = name == "zoe";
        if !is_running {
            console.scene.node.kill();
        }
        console.scene.node.cmtpd(&erase).succeeded();
        assert!(!decrypts(&console, &copy));
        // A build that the erasure has overtaken.
        fs::write(&copy, build(&read_before, None)).unwrap();
        assert!(!decrypts(&console, &copy));
        if !is_running {
            console.scene.node.restart();
        }
        // Neither does the node keep the old key, with which it would count no erased call.
        let path = "/shop/calls?text=never-sent";
        assert_eq!(result(&console, &console.admin, path)["erased"], erased);
        filters(&console);
        assert_eq!(result(&console, &console.admin, path)["erased"], erased);
    }
}
