//! The image, the release's files and their trial, without a registry, GitHub or a Debian mirror.

use std::collections::HashSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use cmtp_tests::{OutputExt, python, root, stdout_of};

/// Podman has no default registry, so it rejects a short name unless it has an alias for it.
#[test]
fn each_base_image_names_its_registry() {
    let text = fs::read_to_string(root().join("Containerfile")).unwrap();
    let mut stages = HashSet::new();
    let mut images = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let options = line.split([' ', ',']).map(|word| word.trim_start_matches("--"));
        images.extend(options.filter_map(|option| option.strip_prefix("from=")));
        let words: Vec<_> = line.split_whitespace().filter(|it| !it.starts_with("--")).collect();
        if let ["FROM", image, rest @ ..] = &words[..] {
            images.push(image);
            stages.extend(rest.last().copied());
        }
    }
    images.retain(|image| !stages.contains(image));
    assert!(!images.is_empty());
    for image in images {
        let has_registry = image.split_once('/').is_some_and(|(host, _)| host.contains('.'));
        assert!(has_registry, "start {image} with its registry, such as docker.io/library/");
    }
}

#[test]
fn the_checksums_match_the_files_that_github_publishes() {
    for (version, for_dpkg) in [("1.2.3", "1.2.3"), ("1.2.3-rc.1", "1.2.3~rc.1")] {
        let directory = tempfile::tempdir().unwrap();
        let job = directory.path();
        let built = job.join("built/linux");
        fs::create_dir_all(&built).unwrap();
        stdout_of(bash(PACKAGE).env("version", version).env("work", job).env("out", &built));
        draft(job).succeeded();
        let published = job.join("published");
        let checked = stdout_of(bash("sha256sum --check SHA256SUMS").current_dir(&published));
        assert_eq!(checked.lines().count(), 4, "two archives and two packages");
        // Only the tilde makes dpkg sort a pre-release before its release.
        let field = stdout_of(bash("dpkg-deb --field cmtpd_*.deb Version").current_dir(&published));
        assert_eq!(field.trim(), for_dpkg);
    }
}

#[test]
fn a_file_that_github_would_rename_stops_the_release() {
    for (name, is_kept) in [
        ("cmtp-1.2.3rc1-cp310-abi3-manylinux_2_28_x86_64.whl", true),
        ("cmtp-1.2.3+build.4-x86_64-linux.tgz", true),
        ("cmtp_1.2.3~rc.1_amd64.deb", false),
        ("cmtp_1:1.2.3_amd64.deb", false),
        ("cmtp 1.2.3.tgz", false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let job = directory.path();
        let built = job.join("built/linux");
        fs::create_dir_all(&built).unwrap();
        fs::write(built.join(name), "content").unwrap();
        stdout_of(bash(r#"sha256sum "$0" >SHA256SUMS"#).arg(name).current_dir(&built));
        let output = draft(job);
        assert_eq!(job.join("published").exists(), is_kept, "{name}: {}", output.both());
        if is_kept {
            output.succeeded();
        } else {
            assert!(output.exited(1).out().contains(&format!("would rename files/{name}")));
        }
    }
}

/// Debian's mirrors drop a version when its support ends.
#[test]
fn the_trial_of_a_release_takes_its_debian_from_the_archive() {
    let own = stdout_of(&mut bash(r#"source /etc/os-release; printf %s "${VERSION_CODENAME:-}""#));
    let archived = "bullseye http://archive.debian.org/debian";
    let copy = "file:///srv/debian";
    for (release, mirror, expected) in [
        ("yes", None, archived.to_owned()),
        // The workflow passes an empty value if the repository has no such variable.
        ("yes", Some(""), archived.to_owned()),
        ("yes", Some(copy), format!("bullseye {copy}")),
        ("", None, own.clone()),
        ("", Some(copy), format!("{own} {copy}")),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let mut prepare = bash(PREPARE_SYSTEM);
        prepare.env("release", release).env("work", directory.path()).env_remove("DEBIAN_MIRROR");
        if let Some(mirror) = mirror {
            prepare.env("DEBIAN_MIRROR", mirror);
        }
        assert_eq!(stdout_of(&mut prepare).trim(), expected.trim(), "{release:?}, {mirror:?}");
    }
}

/// Runs the scripts of the workflow's job `draft` on the artifacts in `directory/built`.
fn draft(directory: &Path) -> Output {
    let workflow = root().join(".github/workflows/release.yml");
    let steps = stdout_of(python().args(["-c", DRAFT_STEPS]).arg(workflow));
    // GitHub's default shell has no `pipefail`.
    let mut job = Command::new("bash");
    job.args(["-ec", &format!("{GITHUB}{steps}")]).env("GITHUB_REF_NAME", "v1.2.3");
    job.current_dir(directory).output().unwrap()
}

/// Returns a command that runs a script in the root of the checkout, with the options of `cmtp-server/packaging/build`.
fn bash(script: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-euo", "pipefail", "-c", script]).current_dir(root());
    command
}

/// Prints the script of each step in a subshell, because each starts in the job's directory.
const DRAFT_STEPS: &str = r#"
import sys, yaml
for step in yaml.safe_load(open(sys.argv[1]))["jobs"]["draft"]["steps"]:
    if "run" in step:
        print("(", step["run"], ")", sep="\n")
"#;

/// `gh release create`, which copies the files to `published`. Like GitHub, it turns special characters into dots.
const GITHUB: &str = r#"
gh() {
    mkdir published
    for file in "$@"; do
        name=${file##*/}
        [ ! -f "$file" ] || cp "$file" "published/${name//[^-+._[:alnum:]]/.}"
    done
}
"#;

/// Makes the archives and the Debian packages, with a line of text for each program.
const PACKAGE: &str = r#"
umask 022
source cmtp-server/packaging/archives.sh
source cmtp-server/packaging/debian.sh
add_program() { echo "$1" | add "$2/bin/$1"; }
add_node() { echo | add "$1/etc/cmtpd/cmtpd.toml"; }
check_packages() { true; }
release=yes glibc=2.28 machine=x86_64 system=linux programs=(cmtp cmtpd) made=()
touch "$work/licences"
make_archives
make_debian
cd "$out"
sha256 "${made[@]}" >SHA256SUMS
"#;

/// Prints the suite and the mirror that `debootstrap` gets.
const PREPARE_SYSTEM: &str = r#"
eval "$(grep '^glibc=' cmtp-server/packaging/build)"
source tests/packaging/try.sh
debootstrap() {
    while [[ $1 = --* ]]; do shift; done
    mkdir "$2"
    echo "$1" "${@:3}"
}
cache=$work/cache
prepare_system
cat "$work/log"
"#;
