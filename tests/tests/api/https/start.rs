//! The policies of the first start.

use std::fs;

use cmtp_tests::OutputExt;
use cmtp_tests::witness::until;

use super::Public;

#[test]
fn policies_that_would_not_do_what_they_say_are_reported() {
    let public = Public::new("");
    let policies = public.scene.node.data().join("policies");
    let forbid = "forbid (principal, action, resource in Fqmn::\"0xS:shop:admin\") \
                  unless { principal in Group::\"api_key/shop\" };";
    fs::write(policies.join("cmtpd-https.cedar"), forbid).unwrap();
    until("the name is rejected", || public.log().contains("reserves this name").then_some(()));
    let checked = public.scene.node.cmtpd(&["policy", "check"]);
    assert!(checked.err().contains("forbids the gateway of shop"), "{}", checked.err());
}

#[test]
fn all_apis_share_one_policy_file_and_a_removed_permit_stays_removed() {
    let route = |api: &str| {
        format!("[[route]]\napi = '{api}'\nto = 'http://127.0.0.1:1'\npublic = ['{api}.test']\n")
    };
    let public = Public::new(&(route("a") + &route("b")));
    let policies = public.scene.node.data().join("policies");
    let file = policies.join("api-keys.cedar");
    let text = fs::read_to_string(&file).unwrap();
    let kept = text.lines().filter(|line| !line.contains("api_key/a"));
    fs::write(&file, Vec::from_iter(kept).join("\n")).unwrap();
    public.reload(|config| config + &route("c"));
    let ids = public.scene.node.cmtpd(&["policy", "check"]).succeeded().out();
    let ids = ids.lines().filter_map(|line| line.strip_prefix("  api-keys-"));
    assert_eq!(Vec::from_iter(ids), ["b", "c", "shop"]);
    assert!(!policies.join("api-keys-shop.cedar").exists());
}
