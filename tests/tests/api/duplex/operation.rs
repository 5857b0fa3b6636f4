//! Open calls while the operator changes something.

use std::fs;

use cmtp_tests::clock::Clock;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, reserve_port, signal, stdout_of};

use super::scene::{BODY_MAX, Duplex, Entrance, assert_unknown, handshake, pattern};

#[test]
fn both_directions_end_with_the_policy() {
    // [QUI-26] [DUP-19]
    let duplex = Duplex::new("");
    let entrances = duplex.all();
    let open = entrances.each_ref().map(|entrance| {
        let client = entrance.upload(Some(9_000_000));
        let (_, upload) = duplex.api.accept();
        (duplex.api.converse(entrance), client, upload)
    });
    let forbid = "forbid (principal, action == Action::\"write\", resource in Fqmn::\"0xS:shop\");";
    fs::write(duplex.home.file("forbid"), forbid).unwrap();
    fs::rename(duplex.home.file("forbid"), duplex.node.data().join("policies/forbid.cedar"))
        .unwrap();
    for (entrance, (conversation, mut client, upload)) in entrances.iter().zip(open) {
        let head = conversation.assert_cut();
        assert_unknown(&duplex.proof(entrance, &head), "policies");
        assert!(upload.rest().1);
        assert_eq!(client.response().status(), 403);
    }
}

#[test]
fn both_directions_end_with_the_credential() {
    // [DOR-12] [QUI-26]
    let duplex = Duplex::new("");
    let entrances = duplex.all();
    let conversations = entrances.each_ref().map(|entrance| duplex.api.converse(entrance));
    duplex.node.cmtpd(&["revoke", &duplex.home.did]).succeeded();
    stdout_of(&mut entrances[1].state.as_ref().unwrap().cmtpd(&["api-key", "remove", "ada"]));
    duplex.node.cmtpd(&["api-key", "remove", "ada", "--for", "shop"]).succeeded();
    for (conversation, cause) in
        conversations.into_iter().zip(["no valid token", "", "the API key was removed"])
    {
        let head = conversation.assert_cut();
        assert_unknown(&duplex.journalled(head.id()), cause);
    }
}

#[test]
fn a_call_outlasts_new_keys_and_a_reload_but_not_its_route() {
    let duplex = Duplex::new("");
    let entrances = duplex.all();
    let mut conversations = entrances.each_ref().map(|entrance| duplex.api.converse(entrance));
    duplex.node.cmtpd(&["keys", "rotate"]).succeeded();
    until("the node has new keys", || {
        duplex.log().contains("switched to a new key list").then_some(())
    });
    duplex.reload("public", "timeout-ms = 9000\npublic");
    conversations.iter_mut().for_each(|conversation| conversation.exchange());

    duplex.reload("public", "duplex = false\npublic");
    for (entrance, conversation) in entrances.iter().zip(conversations) {
        let head = conversation.assert_cut();
        assert_unknown(&duplex.proof(entrance, &head), "takes no duplex calls");
    }
    duplex.audit();
}

#[test]
fn a_conversation_outlasts_its_token_and_the_window_of_its_id() {
    // [AUD-7] [SES-5]
    let clock = Clock::new();
    let variables = clock.variables();
    let wrapper = Vec::from_iter(["env"].into_iter().chain(variables.iter().map(String::as_str)));
    let duplex = Duplex::with("", "", None, &wrapper);
    let mut command = duplex.home.command();
    command.args(["door", &duplex.node.url(""), "--for", "shop", "--write", "0xS:shop:**"]);
    let door = ApiDoor::spawn(command.envs(variables.iter().filter_map(|it| it.split_once('='))));
    let entrance = Entrance { door, key: None, state: None };
    let mut conversation = duplex.api.converse(&entrance);
    // A token lasts 15 minutes.
    for minutes in (13..=78).step_by(13) {
        clock.set(&format!("+{minutes}m"));
        let mut client = entrance.send(&entrance.call("GET /"));
        duplex.api.accept().1.respond(200, "ok");
        assert_eq!(client.response().status(), 200);
        conversation.exchange();
    }
    let audit =
        ["audit", "verify", "--pin", &duplex.node.did, duplex.node.data().to_str().unwrap()];
    let report = clock.cmtp(&duplex.home, &audit).succeeded().out();
    assert!(report.contains("  open 1\n") && report.contains("  findings 0\n"), "{report}");
}

#[test]
fn a_stop_cuts_conversations_and_waits_for_uploads() {
    for stops_door in [false, true] {
        let port = reserve_port();
        let mut duplex =
            Duplex::with("", &format!("[http]\nlisten = \"127.0.0.1:{port}\""), None, &[]);
        let entrances =
            if stops_door { vec![duplex.shared_door(&[])] } else { duplex.all().into() };
        let open = entrances.iter().map(|entrance| {
            let mut client = entrance.upload(Some(BODY_MAX + 1));
            client.write(pattern(BODY_MAX));
            let (_, mut upload) = duplex.api.accept();
            upload.read(BODY_MAX);
            (duplex.api.converse(entrance), (client, upload))
        });
        let (conversations, uploads): (Vec<_>, Vec<_>) = open.unzip();
        let metrics =
            String::from_utf8(cmtp_tests::http::get(port, "/metrics").unwrap().1).unwrap();
        assert!(
            metrics.contains(&format!("cmtpd_duplex_calls {}\n", 2 * entrances.len())),
            "{metrics}"
        );

        signal(if stops_door { entrances[0].door.id() } else { duplex.node.id() }, "TERM");
        let heads: Vec<_> =
            conversations.into_iter().map(|conversation| conversation.assert_cut()).collect();
        // The node still serves reads, so the cut has not waited for the uploads.
        if let Some(listener) = entrances.get(2) {
            let mut client = listener.send(&listener.call("GET /"));
            duplex.api.accept().1.respond(200, "ok");
            assert_eq!(client.response().status(), 200);
        }
        for (mut client, mut upload) in uploads {
            client.write("!");
            upload.read(1);
            upload.respond(200, "ok");
            assert_eq!(client.response().status(), 200);
        }
        if !stops_door {
            assert!(duplex.node.wait().success());
            heads.iter().for_each(|head| assert_unknown(&duplex.journalled(head.id()), "stopping"));
        }
    }
}

#[test]
fn the_keys_of_the_first_formats_do_not_prevent_duplex_calls() {
    let mut duplex = Duplex::new("");
    duplex.node.kill();
    let file = duplex.node.data().join("online.keys");
    let keys = fs::read_to_string(&file).unwrap();
    let (_, rest) = keys.split_once('\n').unwrap();
    fs::write(&file, format!("cmtp-online-keys-v0\n{rest}")).unwrap();
    duplex.node.restart();
    duplex.api.converse(&duplex.listener()).exchange();
}

#[test]
fn a_restored_call_has_an_unknown_outcome() {
    let mut duplex = Duplex::new("");
    let (entrance, backup) = (duplex.listener(), duplex.home.file("backup"));
    let mut conversation = duplex.api.converse(&entrance);
    conversation.exchange();
    duplex.node.cmtpd(&["backup", backup.to_str().unwrap()]).succeeded();
    conversation.exchange();
    duplex.node.kill();
    duplex.node.cmtpd(&["restore", backup.to_str().unwrap()]).succeeded();
    duplex.node.restart();
    assert_unknown(&duplex.proof(&entrance, &conversation.head), "interrupted");
    duplex.api.converse(&entrance).exchange();
}

#[test]
fn websockets_take_no_place_from_requests() {
    // [DOR-46]
    let duplex = Duplex::with("", "concurrency = 1", None, &[]);
    for entrance in [duplex.listener(), duplex.shared_door(&["--concurrency", "1"])] {
        let _open = duplex.api.converse(&entrance);
        let second = entrance.send(&handshake(entrance.call("GET /chat"))).response();
        assert_eq!(second.status(), 429, "{second}");
        duplex.api.assert_unused();
        let mut client = entrance.send(&entrance.call("GET /page"));
        duplex.api.accept().1.respond(200, "ok");
        assert_eq!(client.response().status(), 200);
    }
}
