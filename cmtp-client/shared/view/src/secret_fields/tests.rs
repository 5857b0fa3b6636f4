//! Tests of the search for secret fields.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use super::names::NAMES;
use super::*;

mod events;
mod notations;

const LONG: &str = "SplxlOBeZQQYbYS6WxSbIA";

fn with_mask(pieces: &[&[u8]]) -> String {
    masked_by(BodyScanner::default(), pieces)
}

fn masked_by(mut scanner: BodyScanner, pieces: &[&[u8]]) -> String {
    let mut text = Vec::new();
    for piece in pieces {
        let mut masked = piece.to_vec();
        for place in scanner.push(piece, &[], pieces.len() > 1) {
            masked[place].fill(b'*');
        }
        text.extend(masked);
    }
    String::from_utf8_lossy(&text).into()
}

/// Returns a text whose secrets are between `«` and `»` without those marks, and the same with stars.
fn unmarked(marked: &str) -> [String; 2] {
    let parts = || marked.split(['«', '»']).zip([false, true].into_iter().cycle());
    let stars = parts().map(|(part, is_secret)| match is_secret {
        true => "*".repeat(part.len()),
        false => part.to_owned(),
    });
    [parts().map(|it| it.0).collect(), stars.collect()]
}

/// Checks a text with marked secrets, whole and at every cut.
fn assert_masked(marked: &str) {
    let [text, expected] = unmarked(marked);
    assert_eq!(with_mask(&[text.as_bytes()]), expected);
    // A search masks the journal's text again.
    assert_eq!(with_mask(&[expected.as_bytes()]), expected);
    for cut in 0..text.len() {
        let (start, end) = text.as_bytes().split_at(cut);
        let shown = with_mask(&[start, end]);
        for (at, (byte, expected)) in shown.bytes().zip(expected.bytes()).enumerate() {
            // Only the next piece shows whether the punctuation at a cut is a part of the value.
            let is_undecided = (at..=at + r"\u0022\u0022\u0022".len()).contains(&cut);
            assert!(byte == expected || byte == b'*' && is_undecided, "{text}\n{shown}\n{cut}");
        }
    }
}

/// Only a long text gets the vectorized search.
fn paddings() -> [String; 2] {
    [String::new(), "\n".repeat(64)]
}

#[test]
fn a_value_is_masked_in_every_usual_notation_and_at_every_cut() {
    // [WHD-6]
    let long = format!(r#"{{"pwd":"{}","n":1}}"#, "a".repeat(300));
    for (text, expected) in [
        (r#"{"data":{"accessToken":"abc"}}"#, r#"{"data":{"accessToken":"***"}}"#),
        (r#"{"pwd": 4711,"n":1}"#, r#"{"pwd": ****,"n":1}"#),
        ("password=a%26b&user=c&client-secret=d", "password=*****&user=c&client-secret=*"),
        ("user=a b&password=c d#é,\"&n=1", "user=a b&password=********&n=1"),
        ("pwd=a b\nuser=c", "pwd=***\nuser=c"),
        (r#"{"url":"/a?pwd=b","n":1}"#, r#"{"url":"/a?pwd=*","n":1}"#),
        ("/a?access_token=x=y", "/a?access_token=***"),
        ("user[password]=a&user%5Bpassword%5D=b", "user[password]=*&user%5Bpassword%5D=*"),
        ("password1=a&new_password2=b&pass=c", "password1=*&new_password2=*&pass=*"),
        (r#"{"adminPassword":"admin","n":1}"#, r#"{"adminPassword":"*****","n":1}"#),
        ("ctl00%24txtPassword=a&b$pwd=c", "ctl00%24txtPassword=*&b$pwd=*"),
        (r#"<a href="/a?b=1&amp;pwd=c">"#, r#"<a href="/a?b=1&amp;pwd=*">"#),
        (r#"{"url":"/a?b=1\u0026pwd=c"}"#, r#"{"url":"/a?b=1\u0026pwd=*"}"#),
        ("j_password=a&user.oldpwd=b", "j_password=*&user.oldpwd=*"),
        (r#"{"token":"9944b09199c62bcf9418"}"#, r#"{"token":"********************"}"#),
        (&long, &long.replace('a', "*")),
    ] {
        for padding in paddings() {
            let text = format!("{text}{padding}");
            let expected = format!("{expected}{padding}");
            assert_eq!(with_mask(&[text.as_bytes()]), expected);
            for cut in 0..text.len() {
                let (start, end) = text.as_bytes().split_at(cut);
                assert_eq!(with_mask(&[start, end]), expected, "{cut}");
            }
        }
    }
}

#[test]
fn a_value_is_masked_in_other_notations_and_at_every_cut() {
    // [WHD-6]
    for marked in [
        "next=%2Fin%3Fuser%3Da%26password%3D«b%2521»%26n%3D1&m=2",
        "https://app.example/?back=https%3a%2f%2fa%3faccess_token%3d«b»&n=1",
        "data=%7B%22user%22%3A+%22a%22%2C+%22password%22%3A+%22«b%5C%22c%5C%5C»%22%7D",
        "data={%22adminPwd%22:%22«b»%22,%22n%22:1}",
        r#"{"Password":"«cu»"#,
        "query=mutation%7Bin(password%3A%20%22«b»%22)%7D",
        r#"{"password": ["«a»", "«b»"], "user": ["c"]}"#,
        r#"{"a":"{\"api_key\":[\"«a»\",\"«b»\"],\"n\":1}"}"#,
        "{'user': 'a', 'password': '«b\"\\'c»', 'n': 1}",
        "<login><user>a</user><password>«b &amp; c»</password></login>",
        "<SecretAccessKey>«a/b»</SecretAccessKey>\n<ns1:SessionToken>\n «c»</ns1:SessionToken>",
        "<pwd><![CDATA[«a<b]»]]></pwd>",
        r#"<wsse:Password Type="http://docs.oasis-open.org/wss/2004/01/oasis-200401-wss-username-token-profile-1.0#PasswordText">«a»</wsse:Password>"#,
        r#"<login user="a" password="«b c»" dbPassword='«d»'/>"#,
        r#"mutation { login(user: "a", password: "«b c»") { token } }"#,
        r#"{"query":"mutation {\n login(input: {user: \"a\"\npassword:\"«b»\"}) { id } }"}"#,
        r#"{ login(user: $user password: "«b»" role: ADMIN pwd:"«c»"api_key:"""«d»""") }"#,
        r#"{"note":"the password = '«ask at the desk»","name":"O'Neil"}"#,
        r#"{"a":"{\"pwd\": [\n  \"«a»\"\n]}"}"#,
        "<a:Password\n Type=\"b\" a:pwd=\"«c»\">«d»</a:Password>",
        "a; name=\"pwd\"\r\n\r\n«a b»\r\n--B",
        "a; name=\"u[pwd]\"\r\nContent-Length: 1\r\n\r\n«a»\r\n--B",
        "a; name=private_key\r\n\r\n«-----BEGIN\r\nb\n-----END»\r\n--B",
        "password[]=«a»&pwd%5B%5D=«b»&X-Amz-Security-Token=«c»",
        r#"{"to":"Server=a;Password=«b»;User=c"}"#,
        "next=%2Fback%3Fstate%3D1%26code%3D«SplxlOBeZQQYbYS6WxSbIA»",
        r#"{"text":"{\"pwd\":\"«b, c»\",\"n\":1}"}"#,
        r#"{"body":"password=«a,b#é»&n=1"}"#,
        "export DB_PASSWORD=«a»; login --password=«b» c",
        r#"{"log":"{'password': '«a\\'\"b»', 'n': 1}"}"#,
        r#"{"dsn":"host=db user=app password=«a» dbname=shop"}"#,
        r#"{"to":"Server=a;Password=«p\u00e4ss»;User=c"}"#,
        r#"<add to='Server=a;Password="«b;c»";User=c'/>"#,
        r#"{"env":"HOST=a b\nDB_PASSWORD=«c»\nPORT=1"}"#,
        r#"{"to":"\/back?n=1\u0026state=1\u0026code=«SplxlOBeZQQYbYS6WxSbIA»"}"#,
        "<data>&lt;password>«a&amp;lt;b»&lt;/password></data>",
        "<login user=\"a\" password=\"«,b»\"/>",
        r#"{"password":["«correct horse battery»"]}"#,
        r#"{"url":"redis:\/\/:«b»@\/0"}"#,
        r#"{"user":"a","password" : "«b&\"é\\»","n":1}"#,
        "db:\n  - user: a\n    admin_password: «b c»\r\nX-Api-Key: «d»",
        r#"{"values":"db:\n  password: «a»\n  user: b\n  pwd: «c»","n":1}"#,
        "[database]\nuser = \"a\"\npassword = \"«b»\"\n",
    ] {
        assert_masked(marked);
    }
}

#[test]
fn a_value_is_masked_within_any_layers_of_escaping() {
    // [WHD-6]
    let escapers: [fn(char) -> Option<String>; 5] = [
        |it| "\"\\\r\n".contains(it).then(|| it.escape_default().to_string()),
        |it| "\"\\\r\n<>&'".contains(it).then(|| format!("\\u{:04x}", u32::from(it))),
        |it| {
            (!it.is_ascii_alphanumeric() && !"-_.".contains(it))
                .then(|| format!("%{:02X}", it as u8))
        },
        |it| "\"<>&".contains(it).then(|| htmlize::escape_attribute(it.to_string()).into()),
        |it| "\"<>&'".contains(it).then(|| format!("&#{};", u32::from(it))),
    ];
    let mut texts = Vec::from(
        [
            r#"{"user":"a","adminPassword": "«a\"b %22 &lt;\\»","n":1}"#,
            r#"{"pwd": ["«a b»", "«c»"], "n": ["d"]}"#,
            r#"{"grant_type":"authorization_code","code":"«a»","n":1}"#,
            "/in?user=a&password=«b%26c,d»&n=1",
            "<a><b:Password Type=\"c\">«d&lt;e \"f»</b:Password><n>1</n></a>",
            r#"<login user="a" password="«b&quot;c»" n="1"/>"#,
            r#"{ login(user: "a", password: """«b c»""") { id } }"#,
            "a; name=\"pwd\"\r\n\r\n«a b»\r\n--B",
        ]
        .map(str::to_owned),
    );
    for depth in 1..=ESCAPES_MAX {
        let escaped = |text: &String| {
            escapers.map(|escape| {
                let escape = |it: char| it.is_ascii().then(|| escape(it)).flatten();
                String::from_iter(text.chars().map(|it| escape(it).unwrap_or(it.into())))
            })
        };
        texts = texts.iter().flat_map(escaped).collect();
        for marked in &texts {
            if depth == 1 {
                assert_masked(marked);
            }
            let [text, expected] = unmarked(marked);
            assert_eq!(with_mask(&[text.as_bytes()]), expected, "{text}");
        }
    }
}

/// Checks that the secrets of a marked text are masked, and that masking again changes nothing.
fn assert_hidden(marked: &str) -> String {
    let [text, expected] = unmarked(marked);
    let shown = with_mask(&[text.as_bytes()]);
    let is_hidden = shown.bytes().zip(expected.bytes()).all(|it| it.0 == b'*' || it.1 != b'*');
    assert!(is_hidden, "{marked}\n{shown}");
    assert_eq!(with_mask(&[shown.as_bytes()]), shown, "{marked}");
    shown
}

#[test]
fn a_yaml_value_is_masked_on_all_of_its_lines() {
    // [WHD-6]
    for marked in [
        "private_key: |\n  «-----BEGIN\n  Proc-Type: 4\n\n  +b/c=\n  -----END»\nuser: a",
        "db:\n  password: >-\n    «a\n    b»\n\n  user: c",
        "db:\r\n  admin_password: |+\r\n\r\n    «a\r\n    # b»\r\n  user: c",
        "pwd: |2-\n    «a\n  b»\nuser: c",
        "pwd: >+1  # the old one\n «a»\n# a comment",
        "users:\n- password: |\n    «a»\n  name: b\n- - api_key: >\n      «c»\n- name: d",
        "pwd: !!binary |\n  «YQ==»\napi_key: &shared >\n  «b»\nuser: c",
        "\"password\": |\n  «{\"a\":\"b\",\"c\":\"</d>&e=f\"}»\nuser: g",
        "token: |\n  «SplxlOBeZQQYbYS6WxSbIA»\nuser: a",
        "a: 1\npwd: |\n  «b\n  c»",
        "password:\n  «a:b\n  c»\nuser: d",
        "db:\r\n  password: # the old one\r\n    # and more\r\n    «a»\r\n  user: b",
        "password:\n  «pwd=a: b»\nuser: c",
        "password: &gt;-\n  «a: b»\npwd: «&amp;c»\nuser: e",
        "n: 1\npassword: «>a»\npwd: «&gt;b»\nuser: c",
        "password:\n  \"«a b»\"\nuser: c",
        "db:\n  password: «a b»\n    «c»\n  user: d",
        "a: 1\nprivate_key: '«-----BEGIN»\n«\n  Proc-Type: 4\n\n  »'\nuser: b",
    ] {
        for padding in ["", "\nn: 1"] {
            let marked = format!("{marked}{padding}");
            assert_eq!(assert_hidden(&marked), unmarked(&marked)[1]);
            let json = format!(r#"{{"a":"{0}","b":"{0}","to":"zoe"}}"#, json(&marked));
            let shown = assert_hidden(&json);
            assert!(shown.ends_with(r#"","to":"zoe"}"#), "{shown}");
            assert_hidden_at_every_cut(&marked);
            assert_hidden_at_every_cut(&json);
        }
    }
}

#[test]
fn a_value_is_masked_in_every_style_of_yaml() {
    // [WHD-6]
    for marked in [
        "password: '«it''s-a»'\npwd: '«''b»'\napi_key: ''\nuser: c",
        "UPDATE users SET password = '«it''s''»', name = 'b'",
        "password: '«a\\''b\",c\"}d»'\nuser: e",
        "db: {password: «a b», user: c, pwd: «d»}",
        "{user: a, password: «b\n    c», pwd: '«d,»\n«\n    e»', n: 1}",
        "api_key: [«a», '«b]»', «c»]\nuser: d",
        "n: 1\n\"password\": «a»\npasswd : «b»\n'pwd': «$c»\napi_key: «\\d»\nuser: e",
        "n: 1\npassword: «a\",b\"}c</d&e=f»\nuser: g",
        "n: 1\npassword: «a»\n  «[b <c»\nuser: d",
        "n: 1\npassword: «+#a»\npwd: «+''b»\npasswd: «+#a»\n  «b»\napi_key: [«+&c», «d»]\nuser: e",
        "[{name: DB_PASSWORD, value: \"«a\\tb»\"}]",
        "n: 1\npassword: «a</b>c»\napi_key:\n- «d:+e»\nuser: f",
        "password:\n# a\n  «b»\nuser: c",
        "api_key:\n  - «a»\nuser: b",
        "a:\n  api_key:\n  - «'b: c'\n  - d»\n  user: e",
        "n: 1\nJWT_SECRET: «a»\nRABBITMQ_DEFAULT_PASS: «b»\nexport GITHUB_TOKEN=«c» d",
        "env:\n- name: DB_PASSWORD\n  value: «a b»\n- name: DB_USER\n  value: c",
        r#"[{"name":"DB_PASSWORD","value":"«a»"},{"name":"DB_USER","value":"b"}]"#,
        "[{name: JWT_SECRET, value: «a»}, {name: DB_USER, value: b}]",
        "data:\n  tls.crt: a\n  tls.key: «b»\n  .dockerconfigjson: «c»\ntype: d",
        "env:\n  - SMTP_PASSWORD=«a b»\n  - X_PASSWORD=«a&b»\n  - \"Y_PASS=«a b»\"\n  - USER=c",
    ] {
        assert_eq!(assert_hidden(marked), unmarked(marked)[1]);
        let json = format!(r#"{{"a":"{}","to":"zoe"}}"#, json(marked));
        assert!(assert_hidden(&json).ends_with(r#"","to":"zoe"}"#), "{json}");
        assert_hidden_at_every_cut(marked);
    }
    for marked in [
        "\u{feff}password: «a»\nuser: b",
        "m: \"db:\\n\\\n  \\  password: «a»\\n  user: b\"",
        "m: \"n: 1\\n\\\n  password: «a»\\\n  \\ «b»\\nuser: c\"",
        "m: \"db:\\n  password:\\\n  \\ «a»\\n  user: b\"",
        "{password: '«a\\»', pwd: '«b»'}",
        "{n: 1,\n  password: «a», api_key: [«b»,\n  «c»]}",
    ] {
        assert_hidden(marked);
        assert_hidden_at_every_cut(marked);
    }
    assert_hidden(r"{pwd: «\&b», user: c}");
}

fn assert_hidden_at_every_cut(marked: &str) {
    let [text, expected] = unmarked(marked);
    for cut in 0..text.len() {
        let shown = with_mask(&<[_; 2]>::from(text.as_bytes().split_at(cut)));
        let mut pairs = shown.bytes().zip(expected.bytes());
        assert!(pairs.all(|it| it.0 == b'*' || it.1 != b'*'), "{cut}\n{shown}");
    }
}

#[test]
fn a_value_is_masked_on_any_line_of_a_server_sent_event() {
    // [WHD-6]
    for message in [
        "{\n\"password\":\n\"«a»\"\n}",
        "{\n  \"password\"\n  : \n\n  \"«a»\",\n  \"user\": \"b\"\n}",
        "{\n  \"api_key\": [\n    \"«a»\",\n    \"«b»\"\n  ]\n}",
        "{\n  \"name\": \"DB_PASSWORD\",\n  \"value\": \"«a»\"\n}",
    ] {
        assert_hidden_at_every_cut(&format!("data: {}\n\n", message.replace('\n', "\ndata: ")));
    }
}

#[test]
fn a_long_yaml_block_is_masked_across_pieces() {
    // [WHD-6]
    let marked = format!("a:\n  pwd: |\n    «{}c»", "b\"b\n\n    ".repeat(100));
    let encoded = ENCODERS.map(|it| it(&format!("{marked}\n  to: zoe")));
    for marked in encoded.into_iter().chain([format!("[\"{}\",\"zoe", json(&marked))]) {
        let [text, expected] = unmarked(&marked);
        for length in [7, 100, 1000] {
            let shown = with_mask(&text.as_bytes().chunks(length).collect::<Vec<_>>());
            assert!(shown.bytes().zip(expected.bytes()).all(|it| it.0 == b'*' || it.1 != b'*'));
            assert!(shown.ends_with("zoe"), "{length}\n{shown}");
        }
    }
}

/// Replaces the ASCII characters for which `escape` has a result.
fn encoded(text: &str, escape: impl Fn(u8) -> Option<String>) -> String {
    let escape = |it: char| it.is_ascii().then(|| escape(it as u8)).flatten();
    text.chars().map(|it| escape(it).unwrap_or_else(|| it.into())).collect()
}

/// Escapes all but letters, digits and the `safe` characters.
fn all_but(text: &str, safe: &str, escape: fn(u8) -> String) -> String {
    encoded(text, |it| {
        (!it.is_ascii_alphanumeric() && !safe.contains(char::from(it))).then(|| escape(it))
    })
}

fn only(text: &str, escaped: &str, escape: fn(u8) -> String) -> String {
    encoded(text, |it| escaped.contains(char::from(it)).then(|| escape(it)))
}

fn json(text: &str) -> String {
    only(text, "\"\\\r\n", |it| it.escape_ascii().to_string())
}

const ENCODERS: [fn(&str) -> String; 15] = [
    json,
    // PHP, Go and serialize-javascript.
    |it| json(it).replace('/', r"\/"),
    |it| only(&json(it), "<>&", |it| format!("\\u{it:04x}")),
    |it| only(&json(it), "<>/", |it| format!("\\u{it:04X}")),
    // Python's `quote` without and with its safe `/`, `quote_plus`, and `encodeURIComponent`.
    |it| all_but(it, "-_.~", |it| format!("%{it:02X}")),
    |it| all_but(it, "-_.~/", |it| format!("%{it:02X}")),
    |it| all_but(it, "-_.~/", |it| format!("%{it:02x}")),
    |it| all_but(it, "-_.~ ", |it| format!("%{it:02X}")).replace(' ', "+"),
    |it| all_but(it, "-_.!*() ", |it| format!("%{it:02x}")).replace(' ', "+"),
    |it| all_but(it, "-_.~!*'()", |it| format!("%{it:02X}")),
    |it| htmlize::escape_attribute(it).into(),
    |it| only(it, "\"<>&'", |it| format!("&#{it};")),
    // Mustache, and OWASP's encoders.
    |it| only(&htmlize::escape_attribute(it), "'/`=", |it| format!("&#x{it:X};")),
    |it| all_but(it, ",.-_ ", |it| format!("&#x{it:x};")),
    |it| all_but(it, ",.-_ ", |it| format!("&#{it};")),
];

#[test]
fn a_secret_is_masked_within_any_three_common_encoders() {
    // [WHD-6]
    let texts = [
        "postgres://app:«S»@db:5432/shop",
        "redis://:«%2F%40S»@cache",
        r#"{"dsn": "amqp://ann%40example.com:«S!$&'+=»@broker/a", "n": 1}"#,
        r#"{"user": "a", "password": "«S /\"a&+S»", "n": 1}"#,
        r#"{"api_key": ["«S»", "«S»"], "n": 1}"#,
        r#"{"grant_type":"authorization_code","code":"«S»"}"#,
        "{'token': '«SplxlOBeZQQYbYS6S»', 'n': 1}",
        "/in?user=a&password=«S%26/S»&n=1",
        "/back?state=1&code=«SplxlOBeZQQYbYS6S»",
        "host=db password=«S» dbname=shop",
        "Server=a;Password=«S»;User=b",
        "<a><b:Password Type=\"c\">«S /S»</b:Password></a>",
        "<login user=\"a\" password=\"«S S»\"/>",
        r#"{ login(user: "a", password: "«S»") { id } }"#,
        "a; name=\"pwd\"\r\n\r\n«S S»\r\n--B",
        "db:\n  password: «S S»\n  user: a",
        "db:\n  password:\n    «S»\n  user: a",
        "db:\n- private_key: |\n    «S/\"&<\n    S»\n  user: a",
        "password: >2- # a comment\r\n  «S\r\n  S»\r\nuser: a",
    ];
    let layers = prop::collection::vec(0..ENCODERS.len(), 0..=ESCAPES_MAX);
    let cases = (select(texts.to_vec()), "[a-zA-Z][a-zA-Z0-9]{5,12}", layers);
    let mut runner = TestRunner::deterministic();
    for _ in 0..20_000 {
        let (text, secret, layers) = cases.new_tree(&mut runner).unwrap().current();
        let parts = text.split_inclusive(['«', '»']);
        let filled =
            parts.map(|it| if it.ends_with('»') { it.replace('S', &secret) } else { it.into() });
        assert_hidden(
            &layers.iter().fold(filled.collect(), |text: String, it| ENCODERS[*it](&text)),
        );
    }
}

#[test]
fn the_password_of_a_url_is_masked() {
    // [WHD-6]
    for marked in [
        r#"{"database":"postgres://app:«s3cr%3Ft»@db:5432/shop","n":1}"#,
        "amqp://ann@example.com:«1p@ss»@broker",
        "smb://corp;ann:«a»@files smtp://ann.b+shop@example.com:«b»@mail",
        "to=redis%3A%2F%2F%3A«b»%40cache%2F0&n=1",
        "pg%25253A%25252F%25252Fapp%25253A«b»%252540db pg%253A//app%253A«c»%2540db",
        "pg&colon;&sol;&sol;app&colon;«b»&commat;db",
        r"pg:\\\&#x2F;\\\&#x2F;app:«b»@db",
        "to=postgres%3A//app%3A«b»%40db/shop&n=1",
        "http://shop:8080/a:b@c http://shop:80,ann@example.com https://[::1]:80 ssh://git@host:22",
        r#"{"a":"http://shop:80","b":"ann@example.com","c":"https://shop?to=mailto:ann@example.com"}"#,
    ] {
        let [text, expected] = unmarked(marked);
        assert_eq!(with_mask(&[text.as_bytes()]), expected);
        for cut in 0..text.len() {
            let (start, end) = text.as_bytes().split_at(cut);
            let shown = with_mask(&[start, end]);
            assert!(shown.bytes().zip(expected.bytes()).all(|it| it.0 == b'*' || it.1 != b'*'));
        }
    }
}

#[test]
fn an_address_in_a_later_field_stays_readable() {
    // [WHD-6]
    for marked in [
        "<input name=\"user[password]\">\r\n\r\n<p>zoe@example.com</p>",
        "<input placeholder=\"Password:\"/><p>zoe@example.com</p>",
        "Where do I put <api_key>? Write to zoe@example.com",
        "site=https%3A%2F%2Fexample.com&at=10%3A00&email=zoe%40example.com",
        "text=see+https%3A%2F%2Fexample.com+Contact%3A+zoe%40example.com",
        "https://example.com;10:00;zoe@example.com\nhttps://example.com|10:00|zoe@example.com",
        "1,https://example.com/j/1?pwd=«SplxlOBeZQQYbYS6WxSbIA»,zoe@example.com",
        "redis://:«a»@cache,zoe@example.com",
        "db=postgres%3A%2F%2Fapp%3A«a»%40db&email=zoe%40example.com",
        "text=see+http%3A%2F%2Flocalhost%3A8080+or+zoe%40example.com",
        "[reset](https://example.com/r?token=«SplxlOBeZQQYbYS6WxSbIA»),zoe@example.com",
        "<note>\npassword: «a&b»</note><to>zoe@example.com</to>",
        "note=a%0Apassword%3A%20«b»&email=zoe%40example.com",
        "VALUES ('/a?pwd=«b»','zoe@example.com'),('/a?pwd=«c»'),('zoe@example.com')",
        "time=1 url=\"/a?api_key=«b»\" user=zoe@example.com",
        "# keys\nAPI_KEY=«SplxlOBeZQQYbYS6WxSbIA,SplxlOBeZQQYbYS6WxSbIB»\nTO=zoe@example.com",
    ] {
        let [text, expected] = unmarked(marked);
        assert_eq!(with_mask(&[text.as_bytes()]), expected);
        assert_eq!(with_mask(&[expected.as_bytes()]), expected);
    }
}

#[test]
fn every_name_is_found_in_any_case() {
    // [WHD-6]
    let names = NAMES.iter().filter(|it| it.1 != Rule::Key).map(|it| it.0).chain(["code"]);
    for (name, padding) in names.flat_map(|name| paddings().map(|it| (name, it))) {
        // Each window of five letters, and so each stem's start, gets every mix of cases.
        for capitals in 0..32 {
            let letters = name.chars().zip((0..5).cycle());
            let name = String::from_iter(letters.map(|(letter, bit)| match capitals >> bit & 1 {
                1 => letter.to_ascii_uppercase(),
                _ => letter,
            }));
            let text = format!("grant_type=authorization_code&monkey=1&{name}={LONG}{padding}");
            assert_eq!(with_mask(&[text.as_bytes()]), text.replace(LONG, &"*".repeat(LONG.len())));
        }
    }
}

#[test]
fn a_name_is_found_at_any_place_of_a_long_text() {
    // [WHD-6]
    for length in 0..2100 {
        let marked =
            " ".repeat(length) + r#"{"client_secret":"«a»","u":"b%253A%252F%252F%253A«c»%2540"}"#;
        let [text, expected] = unmarked(&marked);
        assert_eq!(with_mask(&[text.as_bytes()]), expected);
    }
}

#[test]
fn the_places_are_within_the_piece_for_any_text() {
    let words = r#"pwd code token key device_code %de .eyJ \ \" \u0022 \u00 \n % %22 %25 %5C %3A%2F &quot; &amp; &#
        ; & = : :// :\/ @ " ' [ ] , < > </ <![CDATA[ name= state= é 1234567890123456 pwd: | # + 3a 58; &#47; %2F
        '' ? !!str - { } {" ", "text":" "index":1 eyJwd2QiOiJh %5F -----BEGIN PRIVATE KEY-----"#;
    let words = Vec::from_iter(words.split_whitespace().chain([
        " ",
        "\0",
        "\n\ndata: ",
        "\r\n\r\n",
        "\n ",
        "\npwd: |\n ",
    ]));
    let texts = (prop::collection::vec(select(words), 24), 1..64_usize);
    let mut runner = TestRunner::deterministic();
    for _ in 0..2_000 {
        let (words, length) = texts.new_tree(&mut runner).unwrap().current();
        let text = words.concat();
        let pieces = Vec::from_iter(text.as_bytes().chunks(length));
        for kind in ["", "text/event-stream", "application/x-ndjson"] {
            let shown = masked_by(BodyScanner::for_response(false, kind.as_bytes()), &pieces);
            assert!(text.contains('é') || shown.len() == text.len(), "{text}");
        }
    }
}

#[test]
fn the_signature_of_a_jwt_is_masked_under_any_name_and_at_every_cut() {
    // [WHD-6]
    for text in
        [r#"{"access":"JWT","n":1}"#, "id_token=JWT", "<a href=\"/in/JWT\">", "Bearer JWT\n", "JWT"]
    {
        let text = text.replace("JWT", &format!("eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhZGEifQ.{LONG}"));
        let stars = "*".repeat(LONG.len());
        let expected = text.replace(LONG, &stars);
        assert_eq!(with_mask(&[text.as_bytes()]), expected);
        assert_eq!(with_mask(&[expected.as_bytes()]), expected);
        for cut in 0..text.len() {
            let (start, end) = text.as_bytes().split_at(cut);
            assert!(with_mask(&[start, end]).contains(&stars), "{text} {cut}");
        }
    }
}

#[test]
fn a_placeholder_is_no_element() {
    // [WHD-6]
    let text = r#"{"hint":"use <password> here","password":"a<b"}"#;
    assert_eq!(with_mask(&[text.as_bytes()]), text.replace("a<b", "***"));
}

#[test]
fn a_quoted_value_ends_at_its_own_quote() {
    // [WHD-6]
    let text = r#"{"a":"{\"pwd\":\"b\\\"c\\\\\",\"n\":1}"}"#;
    assert_eq!(with_mask(&[text.as_bytes()]), r#"{"a":"{\"pwd\":\"**********\",\"n\":1}"}"#);
}

#[test]
fn a_code_is_masked_only_in_oauth() {
    // [WHD-6]
    for (text, is_masked) in [
        ("code=VALUE&grant_type=authorization_code", true),
        (r#"{"grant_type":"authorization_code","code":"VALUE"}"#, true),
        ("https://app.example/back?code=VALUE&state=1", true),
        ("state=1&code=VALUE", true),
        (r#"{"code":"get('/a?pwd=VALUE&b')"}"#, true),
        ("code=VALUE&estate=1", false),
        ("state=CA&code=94103&street=VALUE", false),
        ("state=1&zip_code=VALUE", false),
        (r#"{"code":"VALUE","state":"open","authorization_code":"1"}"#, false),
    ] {
        for padding in paddings() {
            let text = text.replace("VALUE", LONG) + &padding;
            let shown = if is_masked { "*".repeat(LONG.len()) } else { LONG.to_owned() };
            assert_eq!(with_mask(&[text.as_bytes()]), text.replace(LONG, &shown));
        }
    }
}

#[test]
fn a_long_key_is_masked_only_in_a_query() {
    // [WHD-6]
    for (text, is_masked) in [
        ("key=AIzaSyD-9tSrke72PouQ", true),
        ("https://app.example/map?q=1&Key=AIzaSyD-9tSrke72PouQ&z=2", true),
        ("key=color&value=a-rather-long-value", false),
        ("sort_key=AIzaSyD-9tSrke72PouQ", false),
        (r#"{"key":"AIzaSyD-9tSrke72PouQ"}"#, false),
    ] {
        let places = Scanner::new(Source::Field).whole(text.as_bytes(), &[]);
        let values = Vec::from_iter(places.into_iter().map(|it| &text[it]));
        assert_eq!(values, Vec::from_iter(is_masked.then_some("AIzaSyD-9tSrke72PouQ")));
        assert_eq!(with_mask(&[text.as_bytes()]), text);
    }
}

#[test]
fn a_value_or_an_echo_continues_after_the_first_body() {
    // [WHD-6]
    let echoes = [b"repeated".to_vec()];
    for (first, piece) in [("pwd=a", "bcd&e"), ("x&pw", "d=b"), ("a repea", "ted b")] {
        let mut scanner = Scanner::default();
        scanner.begin(&Bytes::from_static(first.as_bytes()), &echoes);
        let found = scanner.push(piece.as_bytes(), &echoes, true);
        assert!(matches!(&found[..], [place] if place.end == 3), "{first}: {found:?}");
    }
}

#[test]
fn other_values_are_untouched() {
    for text in [
        r#"{"password":"","has_password":"yes","pwd":null,"type":"password"}"#,
        r#"{"password":{"type":"string"},"secret_santa":"ada","token":"eyJwYWdlIjoyfQ"}"#,
        "grant_type=password&password=&reset_password=1&token=eyJwYWdlIjoyLCJzaXplIjoyMH0",
        "page_token=SplxlOBeZQQYbYS6WxSbIA&csrf_token=SplxlOBeZQQYbYS6WxSbIA&compass=north",
        r#"{"token":" the","secret":"a party for Ada on Friday","pass":"3","n":"a.eyJb"}"#,
        "Your password: see the letter. <input name=\"password\">",
        r#"{"label":"Your password: ","hint":"Password:","n":"a"}"#,
        r#"{"subject":"Where do I put <api_key> in the URL?","email":"zoe@example.com"}"#,
        r#"{"a":"Bearer <access_token>","b":"<b>c</b>","d":"login <password>"}"#,
        r#"{"pwd":[],"a":"<code>Bearer &lt;access_token&gt;</code> or &lt;api_key&gt; <b>c</b>"}"#,
        r#"url = "/in?password=" + password; body = 'pwd=', rest"#,
        "<password/>a<password>\n</password>b<has_password>no</has_password><key>a</key>",
        "<p>Send the grant_type <code>authorization_code</code> and your password > 8</p>",
        "login(\n  password: $password\n)\npassword:\n  type: string\nhas_password: true\n",
        r#"{"error":"password: too short"}"#,
        "f({password: password}, { user, password: req.body.password }); pwd = [a, b]",
        "fn login(user: String, password: String) {\n  \"pwd\": null,\n  pwd: ${DB_PASS}\n}",
        "NEXT_PAGE_TOKEN=a\nnext_page_token: SplxlOBeZQQYbYS6WxSbIA\nSORT_KEY=b\nUSE_TOKEN=true",
        "- name: DB_PASSWORD\n  valueFrom:\n    secretKeyRef: {name: a, key: password}",
        "password: |\nuser: a\npwd:\nname: b\nsecret:\n  secretName: SplxlOBeZQQYbYS6WxSbIA\n",
        "password:\n  valueFrom:\n    name: a\napi_key:\n  - name: b\nhas_password: >\n  yes\nn: 1",
        "if not password:\n    return\nPassword:\n  <input>\n| password: | a |\n  b",
        r#"mutation In($password: String!) { login(password: $password, n: "a") }"#,
    ] {
        assert_eq!(with_mask(&[text.as_bytes()]), text);
    }
}
