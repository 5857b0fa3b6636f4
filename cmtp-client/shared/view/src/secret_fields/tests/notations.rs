//! [WHD-6] Texts within other texts, as real libraries write them.

use data_encoding::{BASE64, BASE64_MIME, BASE64URL_NOPAD};

use super::*;

/// Checks that exactly the marked secrets are masked, and that no cut uncovers one.
fn assert_exact(marked: &str) {
    assert_eq!(assert_hidden(marked), unmarked(marked)[1]);
    assert_hidden_at_every_cut(marked);
}

#[test]
fn yaml_is_masked_in_single_quotes_and_in_folded_lines() {
    // PyYAML, js-yaml and SQL.
    let long = "a".repeat(75);
    for marked in [
        "m: 'password: «a b»\n\n  user: c\n\n  '\n",
        "m: 'user: a\n\n  password: ''«#b''''c»''\n\n  to: d\n\n  '\n",
        "a:\n- m: 'pwd: ''«''''b»''\n\n    to: c\n\n    '\n",
        "m: '{''password'': ''«a»'', ''api_key'': [''«b»'', ''«c»''], ''to'': ''d''}'\n",
        "INSERT INTO t VALUES ('n: 1\napi_key:\n- «''a: b''»\nto: c', 1)",
        "INSERT INTO t VALUES ('host=db password=''«a b»'' user=c', 1)",
        &format!("m: 'user: a\n\n  password: «{long}»\n  «b c»\n\n  to: d\n\n  '\n"),
        &format!("m: '{{host: {long}, password:\n  «b», to: c}}\n\n  '\n"),
        &format!("m: >\n  api_key:\n  «{long}»\n\n  to: b\n"),
        &format!("m: >\n  api_key:\n\n  - «{}»{}\n  «b»\n\n  to: c\n", &long[10..], " ".repeat(9)),
        &format!("m: >\n  api_key:\n\n  -\n  «{long}»\n\n  to: b\n"),
    ] {
        assert_exact(marked);
        assert_hidden(&format!(r#"{{"a":"{}"}}"#, json(marked)));
    }
    let [text, expected] = unmarked("m: '- ''DB_PASSWORD=«a b»''\n\n  - TO=c\n\n  '\n");
    assert_eq!(with_mask(&[text.as_bytes()]), expected);
    for marked in
        ["m: 'pwd: ''«,a=»''\n\n  to: b\n\n  '\n", "m: 'pwd: \"«,a»\"\n\n  to: b\n\n  '\n"]
    {
        assert_eq!(assert_hidden(marked), unmarked(marked)[1]);
    }
}

#[test]
fn json_is_masked_in_csv() {
    assert_exact(r#"1,"{""password"": ""«a\""b»"", ""api_key"":[""«,c»""]}",zoe"#);
}

#[test]
fn the_first_line_of_embedded_yaml_is_masked() {
    for marked in [
        r#"{"values":"password: «a b»\nuser: c\n","n":1}"#,
        r#"{"values":"password: «a»","n":1}"#,
        r#"{"values":"password: '«,a»'\nuser: b","n":1}"#,
        r#"{"values":"password:\n- «a\n- b»\nuser: c","n":1}"#,
        r#"{"values":"- DB_PASSWORD=«a b»\n- TO=c","n":1}"#,
        "values=password%3A%20«a%20b»%0Auser%3A%20c&n=1",
        "values=password%3A+%27«a»%27%0Auser%3A+c&n=1",
        "<values>password: «a b»\nuser: c</values><n>1</n>",
        r#"{'values': 'password: «a"b\'c»\nuser: d', 'n': 1}"#,
    ] {
        assert_eq!(assert_hidden(marked), unmarked(marked)[1]);
        assert_hidden(&format!(r#"{{"a":"{}"}}"#, json(marked)));
    }
    assert_hidden_at_every_cut(r#"{"values":"password: «a b»\nuser: c\n","n":1}"#);
    assert_hidden(r#"curl -H "X-Api-Key: «a»" -H 'Auth-Token: «b»' example.com"#);
}

#[test]
fn rare_forms_of_yaml_and_toml_are_masked() {
    for marked in [
        "{\n  ? !!str \"password\"\n  : !!str \"«a»\",\n  ? !!str \"user\"\n  : !!str \"b\",\n}",
        "{\n  ? !!str \"api_key\"\n  : !!seq [\n    !!str \"«a»\",\n    !!str \"«b»\",\n  ],\n}",
        ": !!str \"DB_PASSWORD\",\n  ? !!str \"value\"\n  : !!str \"«a»\",\n",
        "password = \"\"\"«\na\"\nb»\"\"\"\nuser = \"c\"",
        "? password\n: «a b»\n? user\n: c",
    ] {
        assert_exact(marked);
    }
    for marked in [r#"{pwd: \"«a», user: b}"#, r"{pwd: \n «a», user: b}", r"{pwd: \u0«a», user: b}"]
    {
        assert_hidden(marked);
    }
}

#[test]
fn an_escaped_quote_ends_no_value_in_a_string_with_the_other_quote() {
    for marked in [
        r#"{"log":"{'password': '«a\\' b»', 'to': 'zoe'}"}"#,
        r#"{'log': '{"api_key": ["«a\\", b»", "«c»"], "to": "zoe"}'}"#,
        r#"{'log': '{\'password\': "«a\'b»", \'to\': \'zoe\'}'}"#,
    ] {
        assert!(assert_hidden(marked).contains("zoe"), "{marked}");
    }
}

#[test]
fn any_punctuation_of_a_name_or_a_url_may_be_escaped() {
    let jwt = format!("eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhZGEifQ.«{LONG}-a»");
    for text in ["api_key=«a»&secret-access-key=«b»&tls.key=«c»&n=1", &jwt] {
        // Rust's `NON_ALPHANUMERIC`, and ESAPI.
        for marked in [
            all_but(text, "=&", |it| format!("%{it:02X}")),
            all_but(text, "", |it| format!("%{it:02X}")),
            all_but(text, "", |it| format!("%25{it:02x}")),
            all_but(text, "", |it| format!("&#{it};")),
            all_but(text, "", |it| format!("&#x{it:x};")),
        ] {
            assert_eq!(assert_hidden(&marked), unmarked(&marked)[1]);
        }
    }
    for marked in [
        r#"api\_key: "«a»""#,
        "to=postgres://app:«a»%40db/shop&n=1",
        "to=postgres://app%3A«a»%40db/shop&n=1",
        "<a>postgres://o&#39;neil:«a»&#64;db</a>",
    ] {
        assert_eq!(assert_hidden(marked), unmarked(marked)[1]);
    }
}

#[test]
fn a_long_value_is_masked_under_a_longer_name_of_a_token() {
    for name in
        ["github_token", "jwtSecret", "X-Vault-Token", "webhook.secret", "db_pass", "AccountKey"]
    {
        assert_exact(&format!(r#"{{"{name}":"«{LONG}»","n":1}}"#));
        assert_exact(&format!("n=1&{name}=«{LONG}»&m=2"));
        assert_exact(&format!("n: 1\n{name}: «{LONG}»\nm: 2"));
        assert_exact(&format!(r#"{{"ParameterKey":"{name}","ParameterValue":"«{LONG}»"}}"#));
    }
    for name in [
        "nextPageToken",
        "csrfmiddlewaretoken",
        "_token",
        "progressToken",
        "existingSecret",
        "sort_key",
    ] {
        for text in [format!(r#"{{"{name}":"{LONG}"}}"#), format!("n=1&{name}={LONG}")] {
            assert_eq!(with_mask(&[text.as_bytes()]), text);
        }
    }
    let text = r#"{"sellToken":"0xA0b86991c6218b36c1d19D4a","bos_token":"<|begin_of_text|>","a_token":"b"}"#;
    assert_eq!(with_mask(&[text.as_bytes()]), text);
}

#[test]
fn a_private_key_is_masked_under_any_name() {
    for label in ["PRIVATE KEY", "RSA PRIVATE KEY", "OPENSSH PRIVATE KEY", "PGP PRIVATE KEY BLOCK"]
    {
        let pem = format!(
            "-----BEGIN {label}-----\n«Proc-Type: 4\n\n{LONG}\n+a/b==\n»-----END {label}-----\n{LONG}"
        );
        assert_exact(&pem);
        let json = format!(r#"{{"key":"{}","n":1}}"#, json(&pem));
        assert_exact(&json.replace(r"\n«", r"«\n"));
        assert_hidden(&format!("PRIVATE_KEY=\"{pem}\""));
    }
    for text in [
        format!("-----BEGIN PUBLIC KEY-----\n{LONG}\n-----END PUBLIC KEY-----"),
        format!(
            r#"{{"hint":"It begins with -----BEGIN PRIVATE KEY----- and a line.","id":"{LONG}"}}"#
        ),
    ] {
        assert_eq!(with_mask(&[text.as_bytes()]), text);
    }
}

/// Returns a body with stars, if it arrives in pieces of this length.
fn starred(body: &[u8], length: usize) -> Vec<u8> {
    let mut scanner = BodyScanner::default();
    let mut shown = body.to_vec();
    for piece in shown.chunks_mut(length) {
        scanner.push(piece, &[], true).into_iter().for_each(|it| piece[it].fill(b'*'));
    }
    shown
}

#[test]
fn json_is_masked_in_base64() {
    for (encoding, shift) in [BASE64, BASE64URL_NOPAD, BASE64_MIME]
        .iter()
        .flat_map(|it| [0, 1, 2, 600].map(|shift| (it, shift)))
    {
        let object = format!(
            r#"{{"a":"???>>>{}","password":"QQQQQQQQ","n":1,"to":"zoe"}}"#,
            "b".repeat(shift)
        );
        let word = encoding.encode(object.as_bytes());
        let body = format!(r#"{{"data":"{}"}}"#, json(&word).replace('/', r"\/"));
        for length in [1, 5, 64, body.len()] {
            let shown = String::from_utf8(starred(body.as_bytes(), length)).unwrap();
            assert_eq!(starred(shown.as_bytes(), shown.len()), shown.as_bytes());
            let word = shown.split('"').nth(3).unwrap().replace(r"\/", "/").replace(r"\r\n", "");
            let text = encoding.decode(word.replace('*', "A").as_bytes()).unwrap();
            let text = String::from_utf8_lossy(&text);
            assert!(!text.contains('Q') && text.contains(r#""to":"zoe""#), "{length} {text}");
        }
    }
    let claims = BASE64URL_NOPAD.encode(br#"{"sub":"ada","accessToken":"QQQQQQ"}"#);
    let shown = assert_hidden(&format!("id_token=eyJhbGciOiJIUzI1NiJ9.{claims}.«{LONG}»"));
    assert!(shown.contains(&claims[..36]) && !shown.contains("UVFR"), "{shown}");
}

#[test]
fn a_body_is_masked_in_utf16() {
    let [text, expected] = unmarked("<a><password>«b\"c»</password><to>zoë•</to></a>");
    for (start, bytes) in [
        ("", u16::to_le_bytes as fn(_) -> _),
        ("\u{feff}", u16::to_be_bytes),
        ("", u16::to_be_bytes),
    ] {
        let encoded =
            |text: &str| Vec::from_iter(format!("{start}{text}").encode_utf16().flat_map(bytes));
        for length in [4, 5, 1000] {
            assert_eq!(starred(&encoded(&text), length), encoded(&expected), "{length}");
        }
    }
}

#[test]
fn no_value_in_a_string_hides_the_other_members_of_an_order() {
    for start in ["", r"\n", "'", ">", "a=", "''"] {
        for value in [
            "password: a",
            "password: 'a",
            "password=''a",
            "password: {pwd: a",
            r#"pwd=\"\"\"a"#,
            "<pwd><![CDATA[a",
            r#"; name=pwd\r\n\r\na"#,
            "-----BEGIN PRIVATE KEY-----SplxlOBeZQQYbYS6WxSbIA",
            "eyJwd2QiOiJh",
        ] {
            let rest = r#"","sell":100,"to":"O'Neil"}"#;
            let shown = with_mask(&[format!(r#"{{"note":"{start}{value}{rest}"#).as_bytes()]);
            assert!(shown.ends_with(rest), "{shown}");
        }
    }
}

#[test]
fn empty_strings_and_messages_are_untouched() {
    for text in [
        "f({password: '', user: ''}); g({password:'',user:''}); SET password='',name='a'",
        "db:\n  password: ''\n  user: ''\n",
        r#"{"error":"password: must be longer","label":"Password: ","n":1}"#,
        "<label>Password: <input></label>",
        r#"{"a":"{\"url\":\"https://example.com:8440\"}","b":"http://shop:80%2Cann%40example.com"}"#,
    ] {
        assert_eq!(with_mask(&[text.as_bytes()]), text);
    }
}
