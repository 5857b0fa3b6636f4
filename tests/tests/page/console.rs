//! The console's page.

use std::process::Command;

use cmtp_tests::clock::Clock;
use cmtp_tests::http::Service;
use cmtp_tests::{binary, reserve_port, root, size, stdout_of};

use super::script;

fn browse(scenario: &str, console: u16, provider: Option<&Service>) {
    let mut node = Command::new("node");
    node.arg(script("console.mjs")).arg(scenario).arg(binary("cmtpd").parent().unwrap());
    node.args([reserve_port(), console].map(|port| port.to_string()));
    node.env("CALLS", size(700, 50_000).to_string());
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
fn the_form_the_list_and_both_downloads_agree_after_any_input() {
    let clock = Clock::new();
    let mut node = Command::new("node");
    node.arg(script("console_random.mjs")).arg(binary("cmtpd").parent().unwrap());
    node.args([reserve_port(), reserve_port()].map(|port| port.to_string()));
    stdout_of(node.arg(size(30, 300).to_string()).args(clock.variables()));
}

#[test]
fn one_enter_finds_the_oldest_order_among_calls_that_cannot_be_searched() {
    browse("mixed", reserve_port(), None);
}

#[test]
fn support_reads_and_saves_each_kind_of_body() {
    browse("bodies", reserve_port(), None);
}

#[test]
fn the_filters_take_what_the_page_shows() {
    browse("pasted", reserve_port(), None);
}

#[test]
fn who_looked_has_requests_and_not_their_results() {
    browse("looks", reserve_port(), None);
}

#[test]
fn the_list_holds_still_under_the_pointer_and_opens_in_many_tabs() {
    browse("live", reserve_port(), None);
}

#[test]
fn an_open_tab_drops_what_was_erased_or_forbidden() {
    browse("outdated", reserve_port(), None);
}

#[test]
fn a_permit_for_usage_shows_only_the_chart() {
    browse("chart", reserve_port(), None);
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
