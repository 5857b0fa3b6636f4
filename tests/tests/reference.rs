//! Generates `docs/reference` from the programs and the registry, and checks that it is current.
//!
//! `CMTP_UPDATE=1 tests/run reference::` rewrites the pages.

use std::collections::BTreeSet;
use std::{env, fs};

use cmtp_tests::help::{Help, all_help, run, section};
use cmtp_tests::http::get;
use cmtp_tests::witness::{Site, Witness};
use cmtp_tests::{Home, NatsServer, Node, files, reserve_port, root, until};
use toml::{Table, Value};

const PROGRAMS: [&str; 2] = ["cmtp", "cmtpd"];

#[test]
fn commands() {
    for program in PROGRAMS {
        let mut page = format!(
            "# {program}\n\nThe `--help` text of every command. `{program} man DIRECTORY` writes \
             the same as manual pages.\n"
        );
        for Help { path, text } in all_help(program) {
            let heading = match path.len() {
                0 => String::new(),
                depth => format!("\n#{} {program} {}\n", "#".repeat(depth), path.join(" ")),
            };
            let lines: Vec<_> = text.lines().map(str::trim_end).collect();
            page += &format!("{heading}\n```text\n{}\n```\n", lines.join("\n"));
        }
        check(program, &page);
    }
}

#[test]
fn configuration() {
    let page = format!(
        "# Configuration file\n\n`cmtpd init` writes this file. See \
         [Configuration](../operations/configuration.md) for how to\ncheck and reload it.\n\n\
         ```toml\n{}```\n",
        run("cmtpd", &["init", "-"])
    );
    check("configuration", &page);
}

#[test]
fn variables() {
    let page = format!("# Environment variables\n{}", help_tables("Environment", "Variable"));
    // A variable that the source names must be in the program's top-level help.
    for directory in cmtp_tests::source_folders() {
        for file in files(&directory, &["rs"]) {
            let text = fs::read_to_string(&file).unwrap();
            let is_name = |it: &&str| it.chars().all(|it| it == '_' || it.is_ascii_uppercase());
            // Only tests set these.
            let is_public = |it: &&str| {
                !["CMTP_ALL", "CMTP_SEEDS", "CMTP_FIRST_SEED"].contains(it)
                    && !it.starts_with("CMTP_TEST_")
            };
            let names = text.split('"').filter(is_name).filter(is_public);
            for name in names.filter(|it| it.starts_with("CMTP_") || it.starts_with("CMTPD_")) {
                assert!(page.contains(&format!("| `{name}` |")), "{}: {name}", file.display());
            }
        }
    }
    check("variables", &page);
}

#[test]
fn exit_codes() {
    let page = format!(
        "# Exit codes\n\nA command's `--help` says if it gives a code a more specific meaning.\n{}",
        help_tables("Exit codes", "Code")
    );
    check("exit-codes", &page);
}

#[test]
fn statuses() {
    let row = |it: &Table| {
        let retry = match cell(it, "retry").as_str() {
            "never" => "no",
            "same" => "same bytes",
            "later" => "same bytes, after `retry-after`",
            "new" => "new request, after the remedy",
            other => panic!("unknown retry rule {other}"),
        };
        let name = code(&cell(it, "name"));
        [cell(it, "number"), name, cell(it, "note"), retry.to_owned(), code(&cell(it, "remedy"))]
    };
    let remedy = |it: &Table| [code(&cell(it, "name")), cell(it, "note")];
    let page = format!(
        "# Statuses\n\nEvery response has a status. An error may also have a remedy, which tells \
         a program what to do next.\nThe [specification](../../cmtp-spec/spec/08-statuses.md) has \
         the rules.\n\n{}\n## Remedies\n\n{}",
        table(
            ["Status", "Name", "Meaning", "Retry", "Remedy"],
            registry("statuses").iter().map(row)
        ),
        table(["Remedy", "Meaning"], registry("remedies").iter().map(remedy)),
    );
    check("statuses", &page);
}

#[test]
fn limits() {
    let limits = registry("limits");
    let limits_table = |is_wire: bool| {
        let rows = limits.iter().filter(|it| (cell(it, "wire") == "true") == is_wire).map(|it| {
            let value = format!("{} {}", cell(it, "value"), cell(it, "unit"));
            [code(&cell(it, "name")), value, cell(it, "note")]
        });
        table(["Name", "Value", "Applies to"], rows)
    };
    let page = format!(
        "# Limits\n\nThese are the defaults. The `[limits]` table of the \
         [configuration file](configuration.md) changes\nsome of them.\n\n## Protocol\n\n{}\n\
         ## Node, services and tools\n\n{}",
        limits_table(true),
        limits_table(false),
    );
    check("limits", &page);
}

#[tokio::test]
async fn metrics() {
    // A node exports the metrics of the features that it has turned on.
    let (server, site) = (NatsServer::start_with(&["-js"]), Site::new());
    let witness = Witness::start(&site.logs());
    let route = "[[route]]\napi = \"shop\"\nto = \"http://127.0.0.1:1\"\nvalues = [\"/a\"]";
    let config = site.config(&[&witness]);
    let console = format!("console = \"127.0.0.1:{}\"", reserve_port());
    let config =
        format!("bus = \"{}\"\n{console}\n{config}\n[audit]\nstream = true\n{route}\n", server.url);
    let config = format!("{config}[timestamp]\nurl = \"http://127.0.0.1:{}\"\n", reserve_port());
    let peer = format!("cmtp://{}@127.0.0.1:{}", Home::new().did, reserve_port());
    run("cmtpd", &["peer", "add", "bank", &peer, "--data", site.data().to_str().unwrap()]);
    let config = format!("{config}[archive]\nurl = \"s3://evidence\"\n");
    let storage = format!("AWS_ENDPOINT_URL=http://127.0.0.1:{}", reserve_port());
    let variables = ["env", &storage, "AWS_ACCESS_KEY_ID=a", "AWS_SECRET_ACCESS_KEY=b"];
    let variables = [&variables[..], &["CMTPD_SKIP_ARCHIVE_CHECK=true"]].concat();
    let node = Node::start_in(&site.data(), &config, &variables);
    // A metric with labels appears with its first sample.
    assert!(!Home::new().cmtp(["call", &node.url("0xS:echo")]).status.success());
    fs::write(site.data().join("policies/new.cedar"), "permit (principal, action, resource);")
        .unwrap();
    node.signal("HUP");
    let mut text = String::new();
    until("every metric with labels has a sample", async || {
        text = String::from_utf8(get(site.http, "/metrics").unwrap().1).unwrap();
        let names = ["requests_total", "refusals_total", "policy_reloads_total", "log_cosigned"];
        names.iter().all(|name| text.contains(&format!("\ncmtpd_{name}{{")))
    })
    .await;

    let rows = text.split("# HELP ").skip(1).map(|metric| {
        let mut lines = metric.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let kind = lines.next().unwrap().rsplit(' ').next().unwrap();
        let labels: BTreeSet<_> =
            lines.flat_map(labels).filter(|it| *it != "le").map(code).collect();
        [code(name), kind.to_owned(), Vec::from_iter(labels).join(", "), help.to_owned()]
    });
    let page = format!(
        "# Metrics\n\nA node serves these at `/metrics`. Those for upstreams, values, the archive, NATS, the audit stream, \
         the console,\nwitnesses and peers appear only if the feature is configured. See \
         [Monitoring](../operations/monitoring.md), and the [metrics of a cluster](health.md#clusters).\n\n{}",
        table(["Name", "Type", "Labels", "Meaning"], BTreeSet::from_iter(rows))
    );
    check("metrics", &page);
}

/// Compares a page with its file, or rewrites the file.
fn check(name: &str, page: &str) {
    let path = root().join(format!("docs/reference/{name}.md"));
    let page = format!("<!-- Generated. To update: {UPDATE} -->\n\n{page}");
    if env::var_os("CMTP_UPDATE").is_some() {
        fs::write(&path, &page).unwrap();
    }
    let stored = fs::read_to_string(&path).unwrap();
    let difference = stored.lines().zip(page.lines()).find(|(stored, new)| stored != new);
    assert!(stored == page, "{name}.md is out of date; run {UPDATE}\n{difference:#?}");
}

/// One table per program, from a section of its top-level help.
fn help_tables(heading: &str, column: &str) -> String {
    let program_table = |program| {
        let rows = section(&run(program, &["--help"]), heading);
        let rows = rows.into_iter().map(|(name, text)| [code(&name), text]);
        format!("\n## {program}\n\n{}", table([column, "Meaning"], rows))
    };
    PROGRAMS.map(program_table).concat()
}

fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line =
        |row: [String; N]| format!("| {} |\n", row.map(|it| it.replace('|', "\\|")).join(" | "));
    let body: String = rows.into_iter().map(line).collect();
    assert!(!body.is_empty(), "the table {head:?} has no rows");
    format!("| {} |\n{}|\n{body}", head.join(" | "), "|---".repeat(N))
}

fn registry(name: &str) -> Vec<Table> {
    let text = fs::read_to_string(root().join(format!("cmtp-spec/registry/{name}.toml"))).unwrap();
    text.parse::<Table>().unwrap().remove("entry").unwrap().try_into().unwrap()
}

fn cell(entry: &Table, key: &str) -> String {
    match entry.get(key) {
        Some(Value::String(text)) => text.clone(),
        other => other.map(Value::to_string).unwrap_or_default(),
    }
}

fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

/// The label names of a sample, such as `a` and `b` of `name{a="1",b="2"} 3`.
fn labels(sample: &str) -> impl Iterator<Item = &str> {
    sample.split(['{', ',']).skip(1).filter_map(|label| Some(label.split_once("=\"")?.0))
}

const UPDATE: &str = "CMTP_UPDATE=1 tests/run reference::";
