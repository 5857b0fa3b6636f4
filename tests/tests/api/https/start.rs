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
    assert!(checked.err().contains("forbids the HTTPS listener of shop"), "{}", checked.err());
}
