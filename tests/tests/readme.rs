//! Every console block of the README, and of the pages that it leads to, does what it says.
//!
//! The pages use the default ports, so `.config/nextest.toml` runs one at a time.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use cmtp_tests::{CONTRACT_PRIORITY, binary, root};

#[test]
fn a_newcomer_has_an_answer_and_checks_it() {
    run_all("README.md");
}

#[test]
fn a_contributor_finds_the_suites_that_there_are() {
    run_all("CONTRIBUTING.md");
}

#[test]
fn an_app_calls_writes_and_streams() {
    run_all("docs/apps.md");
}

#[test]
fn a_program_calls_by_http() {
    run_all("docs/door.md");
}

#[test]
fn a_service_answers_as_it_is_and_with_a_layer_of_its_own() {
    run_all("docs/services.md");
}

#[test]
fn a_service_that_speaks_http_answers_with_evidence() {
    run_all("docs/http.md");
}

#[test]
fn a_message_made_by_hand_is_read_alike() {
    run_all("docs/implementers.md");
}

#[test]
fn a_fuzzer_begins_with_what_is_known() {
    run_all("docs/fuzzers.md");
}

#[test]
fn an_auditor_judges_answers_and_a_nodes_journal() {
    run_all("docs/auditors.md");
}

#[test]
fn an_operator_configures_a_node_and_erases_a_message() {
    run_all("docs/operators.md");
}

#[test]
fn an_operator_can_do_what_is_to_be_done_at_night() {
    run_all("docs/security.md");
}

#[test]
fn a_node_is_backed_up_and_restored_as_the_page_says() {
    run_all("docs/backup.md");
}

#[test]
fn an_operator_sets_how_long_messages_are_kept() {
    run_all("docs/retention.md");
}

#[test]
fn a_queue_of_requests_is_mined() {
    run_all("docs/miner.md");
}

#[test]
fn a_contract_is_written_deployed_and_run_again() {
    run_all("docs/contracts.md");
}

fn run_all(page: &str) {
    let text = fs::read_to_string(root().join(page)).unwrap();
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
        .env_remove("CMTPD_DATA")
        .env_remove("XDG_DATA_HOME")
        .stdin(Stdio::null())
        // What it leaves running is in its group, and ended with it.
        .process_group(0);
    let output = bash.output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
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

struct Step {
    command: String,
    /// What the page shows; `…` stands for anything.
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

/// Runs the commands one after the other in one shell; each one's status and output stand behind a mark.
fn script(steps: &[Step]) -> String {
    let mut script = SHELL.to_owned();
    for (number, Step { command, .. }) in steps.iter().enumerate() {
        // A file each: what a command left running still writes to its own.
        let file = format!("output{number}");
        script += &format!("{{ {command}\n}} >{file} 2>&1; status=$?\n");
        if let Some(log) = log_of(command) {
            script += &format!("ready {log} || status=$?\n");
        }
        script += &format!("echo '{MARK}'$status; cat {file}\n");
    }
    script
}

/// Where a command writes that is left running.
fn log_of(command: &str) -> Option<&str> {
    command.strip_suffix(" &")?.split_once(" >")?.1.split(' ').next()
}

/// What a person has or does, and a script has not or can't.
///
/// The repository's own commands run from its root, as the README has them. The virtual environment that a person makes is
/// the tests' own, in which everything is installed. A person sees when what was started is there, and closes the terminal at
/// the end: the next page finds its ports free.
const SHELL: &str = r#"
PATH=$BIN:$PATH
trap 'trap "" TERM; kill 0; wait' EXIT
ln -s $ROOT/* .
cargo() (
    cd $ROOT
    # It reuses what the tests have compiled, and puts its programs elsewhere: other tests are running those in $BIN.
    CARGO_BUILD_BUILD_DIR=$CARGO_TARGET_DIR CARGO_TARGET_DIR=$CARGO_TARGET_DIR/readme command cargo "$@"
)
python3() {
    if [ "$1 $2" = '-m venv' ]; then ln -s "$CMTP_VENV" "$3"; else command python3 "$@"; fi
}
ready() {
    # Cargo may have to build it first.
    timeout 600 grep -qm1 -E 'listens on|is ready' <(exec tail -n +1 -F "$1" 2>/dev/null)
    local found=$?
    kill $!
    return $found
}
"#;

/// The compiler is found through HOME, which these commands have their own of.
fn toolchain() -> Vec<(&'static str, String)> {
    let home = std::env::var("HOME").unwrap();
    let or = |name: &str, folder: &str| std::env::var(name).unwrap_or(format!("{home}/{folder}"));
    vec![("CARGO_HOME", or("CARGO_HOME", ".cargo")), ("RUSTUP_HOME", or("RUSTUP_HOME", ".rustup"))]
}

/// Whether `said` is `expected`, where `…` stands for anything, lines included. Nothing expected is not compared.
fn matches(expected: &str, said: &str) -> bool {
    if expected.trim().is_empty() {
        return true;
    }
    let mut rest = said.trim();
    for (number, part) in expected.trim().split('…').enumerate() {
        let part = part.trim_matches('\n');
        match rest.find(part) {
            Some(0) => rest = &rest[part.len()..],
            Some(at) if number > 0 => rest = &rest[at + part.len()..],
            _ => return false,
        }
    }
    expected.trim().ends_with('…') || rest.trim().is_empty()
}

const MARK: &str = "=====";
