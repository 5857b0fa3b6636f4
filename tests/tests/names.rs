//! Spellings of registered names, and names that look alike. `cmtp-spec/spec/28-names.md`.

use std::fs;

use cmtp_tests::{Home, Node, until};

struct Scene {
    node: Node,
    home: Home,
}

impl Scene {
    fn new(config: &str) -> Self {
        Self { node: Node::start(config), home: Home::new() }
    }

    /// Runs `cmtp COMMAND URL MORE…` with a token for `scope`. Returns the exit code and all output.
    fn run_with(&self, scope: &str, command: &str, target: &str, more: &str) -> String {
        let token = self.node.grant(&self.home.did, &Vec::from_iter(scope.split(' ')));
        let url = self.node.url(target);
        let arguments = command.split(' ').chain([url.as_str(), "--token", &token]);
        let output = self.home.cmtp(arguments.chain(more.split_whitespace()));
        let text = [output.stdout, output.stderr].concat();
        format!("{}: {}", output.status.code().unwrap(), String::from_utf8_lossy(&text).trim())
    }

    fn run(&self, command: &str, target: &str, more: &str) -> String {
        self.run_with(ALL, command, target, more)
    }

    fn register(&self, name: &str) -> String {
        self.run("name register", name, "0xS:echo")
    }
}

#[track_caller]
fn has(output: &str, part: &str) {
    assert!(output.contains(part), "no {part:?} in {output:?}");
}

#[test]
fn a_name_is_called_looked_up_and_followed_in_any_spelling() {
    // [NAM-8]
    let scene = Scene::new("");
    for (registered, spellings) in [
        ("xn--bcher-kva.mcom", ["bücher.mcom", "BU\u{308}CHER.mcom"]),
        ("hello.mcom", ["Hello.MCOM", "ｈello.mcom"]),
    ] {
        has(&scene.register(spellings[0]), &format!("0: {registered} stands for"));
        for name in spellings {
            assert_eq!(scene.run("call", name, "--data hi"), "0: hi");
            has(&scene.run("call", &format!("0xR:whois:{name}"), ""), registered);
            has(&scene.run("sub", &format!("0xR:{name}"), "--from 0 --count 1"), registered);
        }
    }
    // Without access to the registered form, the feed would stay silent.
    let narrow = "--read 0xE:** --read 0xR:bücher.mcom";
    let denied = scene.run_with(narrow, "sub", "0xR:bücher.mcom", "--from 0 --count 1");
    has(&denied, "also needs access to 0xR:xn--bcher-kva.mcom");
    has(&scene.register("xn--a.mcom"), r#"2: cmtp: "xn--a.mcom" is not a valid domain name"#);
}

#[tokio::test]
async fn forbid_on_the_registered_form_applies_to_every_spelling() {
    // [NAM-8]
    let scene = Scene::new("");
    has(&scene.register("bücher.mcom"), "0: ");
    let forbid = r#"forbid (principal, action, resource) when {
        resource in [Fqmn::"0xR:xn--bcher-kva.mcom", Fqmn::"0xR:whois:xn--bcher-kva.mcom"] };"#;
    fs::write(scene.node.data().join("policies/names.cedar"), forbid).unwrap();
    let is_denied = async || scene.run("call", "xn--bcher-kva.mcom", "").starts_with("1: 403");
    until("the policy is in force", is_denied).await;
    for target in ["bücher.mcom", "Bücher.mcom:below", "0xR:whois:bücher.mcom"] {
        has(&scene.run("call", target, ""), "1: 403");
    }
    has(&scene.run("sub", "0xR:bücher.mcom", "--from 0 --count 1"), "1: 403");
    // This target is at the limit, and its registered form is over it.
    let longest = format!("0xR:bücher.mcom:{}", "x".repeat(1024 - "0xR:bücher.mcom:".len()));
    has(&scene.run("call", &longest, ""), "1: 414");
}

#[test]
fn a_name_that_looks_like_one_in_use_is_rejected() {
    // [NAM-7]
    let mut scene =
        Scene::new("[names]\n\"café.mcom\" = \"0xS:echo\"\n\"Shop.mcom\" = \"0xS:echo\"");
    // These resemble ASCII text, but no name in use.
    for word in ["сахар.рф", "сайт.рус", "æble.mcom", "œuvre.mcom", "kırmızı.mcom"]
    {
        has(&scene.register(word), "0: ");
    }
    let pairs = [
        ("coöp.mcom", "соӧр.mcom"),
        ("カメラ.mcom", "力メラ.mcom"),
        ("wikipedia.mcom", "wıkipedia.mcom"),
        ("paypal.mcom", "paypa1.mcom"),
        ("g00gle.mcom", "google.mcom"),
    ];
    for (first, _) in pairs {
        has(&scene.register(first), "0: ");
    }
    for is_rebuilt in [false, true] {
        if is_rebuilt {
            scene.node.kill();
            fs::remove_file(scene.node.data().join("index")).unwrap();
            scene.node.restart();
        }
        for (_, second) in pairs {
            let rejected = scene.register(second);
            has(&rejected, "1: 400");
            has(&rejected, "it looks like the registered name");
        }
    }
    has(&scene.register("café.mcom"), "it looks like café.mcom, a name of this node's operator");
    has(&scene.register("shop.mcom"), "it looks like Shop.mcom");
    assert_eq!(scene.run("call", "café.mcom", "--data hi"), "0: hi");
    // The owner can still change a name, and releasing it frees its look-alikes.
    has(&scene.register("paypal.mcom"), "0: ");
    has(&scene.run("name release", "paypal.mcom", ""), "0: ");
    has(&scene.register("paypa1.mcom"), "0: ");
    has(&scene.register("paypal.mcom"), "it looks like the registered name paypa1.mcom");
}

const ALL: &str = "--read 0xS:** --read 0xE:** --read 0xR:** --write 0xR:**";
