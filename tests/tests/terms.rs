//! Checks that an operator of the gateway needs only the glossary's first 15 terms, and the README's.

use std::fs;

use cmtp_tests::root;

const PAGES: &str = "start/install start/first-api guides/https guides/own-credentials guides/api \
    guides/deployment guides/plans guides/access-control guides/console guides/search guides/withholding \
    guides/external guides/agents guides/grpc guides/duplex guides/certificates guides/upstreams \
    guides/load-balancers operations/configuration operations/monitoring operations/backup \
    operations/erasure operations/keys";

/// Words of the protocol that these pages use only in their everyday meaning.
const EVERYDAY: &str = "address caller channel claim contract export field group identity leader log look \
    message name pattern provider scope session state timestamp token upstream user";

/// Terms of the protocol that the README's first paragraph defines.
const INTRODUCED: [&str; 3] = ["fqmn", "layer", "target"];

#[test]
fn the_operators_pages_use_no_other_term_of_the_protocol() {
    let glossary = fs::read_to_string(root().join("docs/concepts/glossary.md")).unwrap();
    let (gateway, protocol) = glossary.split_once("## The protocol's terms").unwrap();
    assert_eq!(bold(gateway).count(), 15);
    let is_known =
        |term: &String| EVERYDAY.split_whitespace().chain(INTRODUCED).any(|it| it == term);
    let terms = Vec::from_iter(bold(protocol).filter(|term| !is_known(term)));
    assert!(terms.contains(&"opcode".to_owned()));
    let mut found = Vec::new();
    for page in PAGES.split_whitespace() {
        let words = words(&fs::read_to_string(root().join(format!("docs/{page}.md"))).unwrap());
        let is_used = |term: &&String| {
            ["", "s", "es"].iter().any(|plural| words.contains(&format!(" {term}{plural} ")))
        };
        found.extend(terms.iter().filter(is_used).map(|term| format!("{page}: {term}")));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

fn bold(text: &str) -> impl Iterator<Item = String> {
    text.split("**").skip(1).step_by(2).map(str::to_lowercase)
}

/// Returns the words of a page between spaces, without code and the targets of links.
fn words(page: &str) -> String {
    let prose: String =
        page.split("```").step_by(2).flat_map(|it| it.split('`').step_by(2)).collect();
    let text: String =
        format!("){prose}").split("](").filter_map(|part| Some(part.split_once(')')?.1)).collect();
    let words = text.split(|it: char| !it.is_alphanumeric()).filter(|it| !it.is_empty());
    format!(" {} ", Vec::from_iter(words).join(" ").to_lowercase())
}
