//! `RUST_LOG` selects the node's crates and modules by their names.

use cmtp_tests::{Node, reserve_port};

use super::super::upstream::Upstream;
use super::CONFIG;

/// A line that the HTTPS listener logs at the first start.
const HTTPS: &str = "added policies for the API keys of new APIs";
/// A line that the access decisions log at the first start.
const ACCESS: &str = "created the policy directory";

#[test]
fn a_filter_selects_modules_by_their_names() {
    let upstream = Upstream::start();
    for (filter, expected) in [
        ("cmtp_server=debug", [true, true]),
        ("cmtp_server::https=info", [true, false]),
        ("info,cmtp_server::https=off", [false, true]),
        ("info,cmtp_server_core::access=off", [true, false]),
    ] {
        let config = CONFIG.replace("UPSTREAM", &upstream.url());
        let config = config.replace("PORT", &reserve_port().to_string());
        let node = Node::start_wrapped(&config, &["env", &format!("RUST_LOG={filter}")]);
        node.signal("TERM");
        let log = node.into_log();
        assert_eq!([HTTPS, ACCESS].map(|line| log.contains(line)), expected, "{filter}: {log}");
    }
}
