//! Runs every console block of the manual, and checks its links. `tests/pages` runs the other blocks.
//!
//! The pages use the default ports, so `.config/nextest.toml` runs one at a time.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cmtp_tests::{CONTRACT_PRIORITY, OutputExt, binary, files, root, stdout_of};

/// Defines a test for each page with console blocks.
macro_rules! pages {
    ($($name:ident: $page:literal,)+) => {
        const PAGES: &[&str] = &[$($page),+];
        $(#[test]
        fn $name() {
            run_all($page);
        })+
    };
}

pages! {
    front_page: "README.md",
    contributing: "CONTRIBUTING.md",
    evidence_agents: "docs/evidence/agents.md",
    evidence_auditing: "docs/evidence/auditing.md",
    evidence_claims: "docs/evidence/claims.md",
    evidence_disputes: "docs/evidence/disputes.md",
    evidence_door: "docs/evidence/door.md",
    evidence_external: "docs/evidence/external.md",
    evidence_proofs: "docs/evidence/proofs.md",
    evidence_timestamps: "docs/evidence/timestamps.md",
    evidence_witnesses: "docs/evidence/witnesses.md",
    gateway_api: "docs/gateway/api.md",
    gateway_certificates: "docs/gateway/certificates.md",
    gateway_duplex: "docs/gateway/duplex.md",
    gateway_grpc: "docs/gateway/grpc.md",
    gateway_https: "docs/gateway/https.md",
    gateway_own_credentials: "docs/gateway/own-credentials.md",
    gateway_plans: "docs/gateway/plans.md",
    gateway_shared_door: "docs/gateway/shared-door.md",
    gateway_upstreams: "docs/gateway/upstreams.md",
    gateway_withholding: "docs/gateway/withholding.md",
    identity_access_control: "docs/identity/access-control.md",
    identity_service_accounts: "docs/identity/service-accounts.md",
    identity_team: "docs/identity/team.md",
    operations_backup: "docs/operations/backup.md",
    operations_cluster: "docs/operations/cluster.md",
    operations_configuration: "docs/operations/configuration.md",
    operations_console: "docs/operations/console.md",
    operations_deployment: "docs/operations/deployment.md",
    operations_erasure: "docs/operations/erasure.md",
    operations_incidents: "docs/operations/incidents.md",
    operations_keys: "docs/operations/keys.md",
    operations_monitoring: "docs/operations/monitoring.md",
    operations_scaling: "docs/operations/scaling.md",
    operations_search: "docs/operations/search.md",
    operations_troubleshooting: "docs/operations/troubleshooting.md",
    quic_implementing: "docs/quic/implementing.md",
    quic_mesh: "docs/quic/mesh.md",
    quic_nats_routes: "docs/quic/nats-routes.md",
    quic_nats_services: "docs/quic/nats-services.md",
    quic_nats_system: "docs/quic/nats-system.md",
    quic_rust_client: "docs/quic/rust-client.md",
    quic_tunnel: "docs/quic/tunnel.md",
    reference_did_web: "docs/reference/did-web.md",
    reference_target_routes: "docs/reference/target-routes.md",
    reference_teams: "docs/reference/teams.md",
    services_consumer_groups: "docs/services/consumer-groups.md",
    services_contracts: "docs/services/contracts.md",
    services_events: "docs/services/events.md",
    services_key_value: "docs/services/key-value.md",
    services_miner: "docs/services/miner.md",
    services_names: "docs/services/names.md",
    start_command_line: "docs/start/command-line.md",
    start_first_api: "docs/start/first-api.md",
    start_install: "docs/start/install.md",
}

#[test]
fn every_console_block_is_tested() {
    for (page, text) in manual() {
        let is_tested = PAGES.iter().any(|it| root().join(it) == page);
        assert_eq!(text.contains("```console\n"), is_tested, "{}", page.display());
    }
}

/// A call's number varies between runs, because it may precede the entry for its API key (DOR-43).
#[test]
fn no_console_block_has_a_fixed_entry_number() {
    for (page, text) in manual() {
        for Step { command, .. } in steps(&text) {
            let has_number = command.split(' ').any(|word| word.parse::<u64>().is_ok());
            let is_fixed = command.contains("cmtp audit show ") && has_number;
            assert!(!is_fixed, "{}: take the number from a search: {command}", page.display());
        }
    }
}

#[test]
fn every_other_block_is_tested() {
    stdout_of(Command::new(root().join("tests/pages/run")).arg("test_inventory"));
}

#[test]
fn book_has_every_page_and_no_broken_link() {
    stdout_of(Command::new(root().join("tests/pages/run")).arg("test_book"));
}

#[test]
fn guide_to_several_services_quotes_its_example() {
    let unindented = |text: &str| Vec::from_iter(text.lines().map(str::trim)).join("\n");
    let example = files(&root().join("cmtp-server/examples/system"), &["conf", "go", "py", "toml"]);
    let example: String = example.iter().map(|it| fs::read_to_string(it).unwrap()).collect();
    let page = fs::read_to_string(root().join("docs/quic/nats-system.md")).unwrap();
    for block in page.split("```").skip(1).step_by(2) {
        let (language, code) = block.split_once('\n').unwrap();
        let is_quoted = unindented(&example).contains(&unindented(code));
        assert!(language == "console" || is_quoted, "the example lacks:\n{code}");
    }
}

/// Defines a test for each page whose other blocks need only what this suite installs.
macro_rules! other_blocks {
    ($($name:ident: $page:literal,)+) => {
        $(#[test]
        fn $name() {
            run_other_blocks($page);
        })+
    };
}

other_blocks! {
    blocks_console: "console.md",
    blocks_deployment: "deployment.md",
    blocks_duplex: "duplex.md",
    blocks_implementing: "implementing.md",
    blocks_jetstream: "jetstream.md",
    blocks_monitoring: "monitoring.md",
    blocks_nats_services: "nats-services.md",
    blocks_oidc: "oidc.md",
    blocks_personas: "personas.md",
    blocks_service_accounts: "service-accounts.md",
}

/// Runs the test in `tests/pages` that has the name of a page.
pub(crate) fn run_other_blocks(page: &str) {
    let name = page.trim_end_matches(".md").replace('-', "_");
    let mut run = Command::new(root().join("tests/pages/run"));
    let report = run.args(["-k", &format!("*.test_{name}")]).output().unwrap().succeeded().err();
    assert!(report.contains("Ran 1 test"), "{report}");
}

#[test]
fn links_resolve() {
    let mut broken = Vec::new();
    for (page, text) in manual() {
        // Every other part is a code block.
        let prose: String = text.split("```").step_by(2).collect();
        let links = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { page.clone() } else { page.with_file_name(path) };
            if !target.exists() || !(anchor.is_empty() || has_anchor(&target, anchor)) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// The path and text of every page.
fn manual() -> impl Iterator<Item = (PathBuf, String)> {
    let top = ["README", "ARCHITECTURE", "BENCHMARKS", "CHANGELOG", "CONTRIBUTING", "SECURITY"];
    let top = top.into_iter().chain(["fuzz/README", "tests/README", "tests/packaging/README"]);
    let top = top.map(|name| root().join(format!("{name}.md")));
    files(&root().join("docs"), &["md"]).into_iter().chain(top).map(|page| {
        let text = fs::read_to_string(&page).unwrap();
        (page, text)
    })
}

/// Whether a page has a heading with this anchor, as GitHub derives it.
fn has_anchor(page: &Path, anchor: &str) -> bool {
    let text = fs::read_to_string(page).unwrap().to_lowercase();
    text.lines().filter(|line| line.starts_with('#')).any(|heading| {
        let words = heading.trim_start_matches(['#', ' ']).replace(' ', "-");
        words.chars().filter(|it| it.is_alphanumeric() || "-_".contains(*it)).eq(anchor.chars())
    })
}

fn run_all(page: &str) {
    let text = with_samples(&fs::read_to_string(root().join(page)).unwrap());
    let steps = steps(&text);
    let shown = text.lines().filter(|line| line.starts_with("$ ")).count();
    assert!(shown > 0 && steps.len() == shown, "{} of {shown} commands were found", steps.len());
    let directory = tempfile::tempdir().unwrap();
    // If the test times out, the shell is told to clean up.
    let mut bash = Command::new("setpriv");
    bash.args(["--pdeathsig", "TERM"]);
    if text.contains("$ cmtp contract ") {
        bash.args(CONTRACT_PRIORITY);
    }
    bash.args(["bash", "-c", &script(&steps)])
        .current_dir(directory.path())
        .env("HOME", directory.path())
        .env("CMTP_HOME", directory.path().join("cmtp"))
        .env("ROOT", root().canonicalize().unwrap())
        .env("BIN", binary("cmtp").parent().unwrap())
        .envs(toolchain())
        .env_remove("CMTP_TOKEN")
        .env_remove("CMTP_IDENTITY")
        .env_remove("CMTPD_DATA")
        .env_remove("XDG_DATA_HOME")
        .stdin(Stdio::null())
        // Background processes join the shell's group and are killed with it.
        .process_group(0);
    let output = bash.output().unwrap();
    let said = output.out();
    let mut outputs = said.split(MARK).skip(1);
    for step in &steps {
        let (status, said) = outputs.next().and_then(|said| said.split_once('\n')).unwrap();
        println!("$ {}", step.command);
        assert_eq!(status.trim(), "0", "$ {}\n{said}", step.command);
        assert!(
            matches(&step.expected, said),
            "$ {}\n{said}\nexpected:\n{}",
            step.command,
            step.expected
        );
    }
}

/// Puts the section that starts a sample before a page that links to it.
fn with_samples(page: &str) -> String {
    let mut text = String::new();
    for (folder, file, heading) in [
        ("docs/start", "first-api.md", "Start the sample API"),
        ("docs/quic", "nats-services.md", "Start the sample shop"),
    ] {
        let anchor = heading.to_lowercase().replace(' ', "-");
        if page.contains(&format!("{file}#{anchor})")) {
            let tutorial = fs::read_to_string(root().join(folder).join(file)).unwrap();
            text += tutorial.split("\n## ").find(|it| it.starts_with(heading)).unwrap();
        }
    }
    text + page
}

struct Step {
    command: String,
    /// Output shown on the page. `…` matches anything.
    expected: String,
}

fn steps(readme: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in readme.split("```console\n").skip(1) {
        let block = block.split("```").next().unwrap_or_default();
        for line in block.lines() {
            match (line.strip_prefix("$ "), steps.last_mut()) {
                (Some(command), _) => {
                    steps.push(Step { command: command.to_owned(), expected: String::new() });
                }
                (None, Some(step)) => step.expected += &format!("{line}\n"),
                (None, None) => panic!("a block begins with output: {line}"),
            }
        }
    }
    steps
}

/// Builds a script that runs the commands in order in one shell. Each command's status and output
/// follow a marker.
fn script(steps: &[Step]) -> String {
    let mut script = SHELL.to_owned();
    for (number, Step { command, .. }) in steps.iter().enumerate() {
        // One file per command, because background processes keep writing to theirs.
        let file = format!("output{number}");
        script += &format!("{{ {command}\n}} >{file} 2>&1; status=$?\n");
        if let Some(log) = log_of(command) {
            script += &format!("ready {log} || status=$?\n");
        }
        script += &format!("echo '{MARK}'$status; cat {file}\n");
    }
    script
}

/// Returns the log file of a background command.
fn log_of(command: &str) -> Option<&str> {
    command.strip_suffix(" &")?.split_once(" >")?.1.split(' ').next()
}

/// Shell prelude that emulates an interactive user.
///
/// The repository's own commands run from its root, as in the README. The tests' virtual
/// environment and npm packages, which have everything installed, replace those that a user creates.
/// The prelude waits for background processes to be ready and stops them at the end, which frees the
/// ports for the next page.
const SHELL: &str = r#"
PATH=$BIN:$PATH
trap 'trap "" TERM; kill 0; wait' EXIT
ln -s $ROOT/* .
cargo() (
    cd $ROOT
    # The alias has a profile of its own, which would compile every dependency again.
    [ "$1" != demo ] || set -- run -- "$@"
    # It reuses what the tests have compiled, and puts its programs elsewhere: other tests are running those in $BIN.
    CARGO_BUILD_BUILD_DIR=$CARGO_TARGET_DIR CARGO_TARGET_DIR=$CARGO_TARGET_DIR/default command cargo "$1" --profile test "${@:2}"
)
python3() {
    if [ "$1 $2" = '-m venv' ]; then ln -s "$CMTP_VENV" "$3"; else command python3 "$@"; fi
}
npm() { ln -s "$NODE_PATH" "${@: -2:1}"; }
# With these flags, it reuses what tests/install has compiled.
go() { CGO_ENABLED=0 GOFLAGS=$CMTP_GOFLAGS command go "$@"; }
ready() {
    # Cargo may have to build it first.
    timeout 600 grep -qm1 -E 'listens on|is ready$' <(exec tail -n +1 -F "$1" 2>/dev/null)
    local found=$?
    kill $!
    return $found
}
"#;

/// Returns variables that locate the compilers, because these commands have their own HOME.
fn toolchain() -> Vec<(&'static str, String)> {
    let home = std::env::var("HOME").unwrap();
    let or = |name: &str, folder: &str| std::env::var(name).unwrap_or(format!("{home}/{folder}"));
    let folders = [("CARGO_HOME", ".cargo"), ("RUSTUP_HOME", ".rustup"), ("GOPATH", "go")];
    folders.map(|(name, folder)| (name, or(name, folder))).into()
}

/// Returns whether `said` matches `expected`. `…` matches anything, including line breaks. An empty
/// `expected` always matches.
fn matches(expected: &str, said: &str) -> bool {
    if expected.trim().is_empty() {
        return true;
    }
    let mut parts = expected.trim().split('…').map(|part| part.trim_matches('\n'));
    let Some(rest) = parts.next().and_then(|first| said.trim().strip_prefix(first)) else {
        return false;
    };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    // The last part is tied to the end. Its text may also occur earlier, such as in a random DID.
    let middle = rest.strip_suffix(last);
    middle.and_then(|it| parts.try_fold(it, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

#[test]
fn an_ellipsis_matches_any_text() {
    for (expected, said, is_match) in [
        ("…hi", "did:key:z6Mkhi\nhi", true),
        ("…hi", "hi there", false),
        ("a…b…c", "a c b c b c", true),
        ("a…b…c", "a c b", false),
        ("ab…bc", "abc", false),
        ("a\n…\nb\n", "a\n1\n2\nb\n", true),
        ("a…", "a b", true),
        ("a", "a b", false),
        ("a", "b a", false),
    ] {
        assert_eq!(matches(expected, said), is_match, "{expected:?} for {said:?}");
    }
}

const MARK: &str = "=====";
