//! The console's page.

use std::process::Command;

use cmtp_tests::http::Service;
use cmtp_tests::{binary, reserve_port, root, stdout_of};

use super::script;

fn browse(scenario: &str, console: u16, provider: Option<&Service>) {
    let mut node = Command::new("node");
    node.arg(script("console.mjs")).arg(scenario).arg(binary("cmtpd").parent().unwrap());
    node.args([reserve_port(), console].map(|port| port.to_string()));
    stdout_of(node.args(provider.map(|it| &it.place)));
}

#[test]
fn support_finds_a_call_and_hands_over_its_proof() {
    browse("support", reserve_port(), None);
}

#[test]
fn a_customer_downloads_a_month_of_proofs() {
    browse("customer", reserve_port(), None);
}

#[test]
fn one_list_has_an_agents_model_calls_and_tool_calls_in_order() {
    browse("agent", reserve_port(), None);
}

#[test]
fn a_native_call_leads_with_its_layers_and_links_to_its_trace() {
    browse("trace", reserve_port(), None);
}

#[test]
fn staff_log_in_with_an_identity_provider() {
    let port = reserve_port();
    let mut provider = Command::new("node");
    provider.arg(root().join("tests/tests/oidc/provider.mjs"));
    let provider = Service::start(provider.env("CONSOLE_URL", format!("http://127.0.0.1:{port}/")));
    browse("provider", port, Some(&provider));
}
