//! Help texts, manual pages and shell completions of every command.

use std::collections::BTreeSet;
use std::fs;

use cmtp_tests::help::{Help, all_help, commands, run};

/// The long options that are described under `Options:`.
fn options(help: &str) -> BTreeSet<String> {
    let described = help.split("\nOptions:\n").nth(1).unwrap_or_default();
    let first_words = described.lines().map(str::trim_start).filter(|line| line.starts_with('-'));
    first_words
        .filter_map(|line| line.split_whitespace().find_map(|word| word.strip_prefix("--")))
        .map(|name| name.split([',', '[']).next().unwrap().to_owned())
        .collect()
}

#[test]
fn each_command_has_complete_help() {
    for program in ["cmtp", "cmtpd"] {
        let all = all_help(program);
        assert!(all.len() >= 8, "only {} commands of {program} were found", all.len());
        for Help { path, text } in all {
            let example = format!("\n  {program} ");
            // A command substitution also counts as an example.
            let has_example = text.contains(&example) || text.contains(&format!("$({program} "));
            let elsewhere = text.contains(&format!("\"$({program} {}", path.join(" ")));
            assert!(has_example || elsewhere, "{program} {path:?} has no example\n{text}");
            assert!(!options(&text).is_empty(), "{program} {path:?}\n{text}");
        }
        let text = run(program, &["--help"]);
        for section in ["Environment:", "Exit codes:", "NO_COLOR"] {
            assert!(text.contains(section), "{program} says nothing of {section}");
        }
    }
}

#[test]
fn each_command_has_a_manual_page_that_names_its_options() {
    for program in ["cmtp", "cmtpd"] {
        let folder = tempfile::tempdir().unwrap();
        let pages = folder.path().join("made/when/missing");
        assert_eq!(run(program, &["man", pages.to_str().unwrap()]), "");
        let mut left: BTreeSet<_> =
            fs::read_dir(&pages).unwrap().map(|entry| entry.unwrap().path()).collect();
        for Help { path, text } in all_help(program) {
            let name = [&[program.to_owned()][..], &path].concat().join("-");
            let file = pages.join(format!("{name}.1"));
            assert!(left.remove(&file), "{name} has no page");
            // Roff escapes a literal hyphen as `\-`.
            let page = fs::read_to_string(&file).unwrap().replace("\\-", "-");
            let title = format!(".TH {name} 1 \"{program} {}\"", env!("CARGO_PKG_VERSION"));
            assert!(page.contains(&title), "{title}\n{page}");
            for option in options(&text) {
                assert!(page.contains(&format!("--{option}")), "{name}: --{option}\n{page}");
            }
        }
        assert!(left.is_empty(), "pages of no command: {left:?}");
        assert!(run(program, &["man"]).contains(&format!(".TH {program} 1")));
    }
}

#[test]
fn completions_cover_each_command_and_option() {
    for program in ["cmtp", "cmtpd"] {
        let script = run(program, &["completions", "bash"]);
        for Help { path, text } in all_help(program) {
            for word in path.into_iter().chain(options(&text).iter().map(|it| format!("--{it}"))) {
                assert!(script.contains(&word), "{program}: {word}");
            }
        }
    }
}

#[test]
fn the_headings_list_every_command() {
    for program in ["cmtp", "cmtpd"] {
        let listed: BTreeSet<_> =
            commands(&run(program, &["-h"])).into_iter().map(|(name, _)| name).collect();
        let script = run(program, &["completions", "fish"]);
        let top = script.lines().filter(|line| line.contains("_needs_command\" -f -a"));
        let all = top.filter_map(|line| line.split('"').nth(3)).filter(|name| *name != "help");
        assert_eq!(listed, all.map(str::to_owned).collect());
    }
}
