//! [WHD-6] Finds passwords and tokens under their usual names, and JWTs anywhere.

mod names;
mod notation;

use std::cell::LazyCell;
use std::ops::Range;

use bytes::Bytes;
use memchr::memmem;

use crate::secret_fields::names::{Hint, Rule, next_hint};
use crate::secret_fields::notation::{Member, Notation, Value, has_parameter};

/// A search through the pieces of one body, in time that is linear in their size.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scanner {
    /// The end of the earlier pieces, which may have the start of a name or of an echo.
    tail: Bytes,
    /// The value that continues in the next piece.
    open: Option<Value>,
    /// Whether the text is a form. `None` until its start shows that.
    is_form: Option<bool>,
    /// Whether the text is a query or a header.
    is_field: bool,
}

impl Scanner {
    /// Returns the places of the values and of the `echoes` in a complete text.
    pub(crate) fn whole(bytes: &[u8], echoes: &[Vec<u8>]) -> Vec<Range<usize>> {
        Self::default().find(bytes, echoes, false)
    }

    /// Like [`Self::whole`], for a query, or a header that may have one.
    pub(crate) fn field(bytes: &[u8], echoes: &[Vec<u8>]) -> Vec<Range<usize>> {
        Self { is_form: Some(true), is_field: true, ..Self::default() }.find(bytes, echoes, false)
    }

    /// Like [`Self::whole`], for a body that pieces may follow. It allocates nothing unless it finds a secret.
    pub(crate) fn begin(&mut self, body: &Bytes, echoes: &[Vec<u8>]) -> Vec<Range<usize>> {
        *self = Self::default();
        let found = self.find(body, echoes, false);
        self.tail = body.slice(tail_start(body, echoes)..);
        found
    }

    /// Like [`Self::whole`], for the next piece. If it `may_be_cut`, a value that is too short to tell counts as a secret.
    pub(crate) fn push(
        &mut self,
        piece: &[u8],
        echoes: &[Vec<u8>],
        may_be_cut: bool,
    ) -> Vec<Range<usize>> {
        let joined = (!self.tail.is_empty()).then(|| [&self.tail[..], piece].concat());
        let bytes = joined.as_deref().unwrap_or(piece);
        let found = self.find(bytes, echoes, may_be_cut);
        // A copy, so that an idle stream does not keep its last piece.
        self.tail = Bytes::copy_from_slice(&bytes[tail_start(bytes, echoes)..]);
        found
    }

    /// `bytes` begin with the tail, and the places count from its end.
    fn find(&mut self, bytes: &[u8], echoes: &[Vec<u8>], may_be_cut: bool) -> Vec<Range<usize>> {
        let start = self.tail.len();
        let mut found = Vec::new();
        let mut note = |mut place: Range<usize>| {
            place.start += jwt_claims_end(&bytes[place.clone()]);
            let place = place.start.saturating_sub(start)..place.end.saturating_sub(start);
            // The tail may have the name of the open value.
            if !place.is_empty() && found.last() != Some(&place) {
                found.push(place);
            }
        };
        if let Some(value) = self.open.take() {
            note(start..self.end(bytes, value, start));
        }
        self.find_named(bytes, may_be_cut, &mut note);
        for echo in echoes.iter().filter(|it| it.len() <= bytes.len()) {
            // Preparing the search for a long echo costs more than reading a small body.
            let Some(mut from) = memmem::find(bytes, &echo[..echo.len().min(ECHO_START)]) else {
                continue;
            };
            while let Some(at) = memmem::find(&bytes[from..], echo) {
                from += at + echo.len();
                note(from - echo.len()..from);
            }
        }
        found
    }

    /// Notes the places of the values of names, and of JWTs.
    fn find_named(&mut self, bytes: &[u8], may_be_cut: bool, note: &mut impl FnMut(Range<usize>)) {
        self.is_form = self.is_form.or_else(|| starts_form(bytes));
        let parameter = if self.is_form == Some(true) { Value::Parameter } else { Value::Word };
        let is_grant = LazyCell::new(|| GRANT.iter().all(|it| memmem::find(bytes, it).is_some()));
        let has_state = LazyCell::new(|| has_parameter(bytes, "state"));
        let mut read = 0;
        while let Some(hint) = next_hint(bytes, &mut read) {
            let name = match hint {
                Hint::Name(name) => name,
                Hint::Claims(start) => {
                    if first_bytes(bytes, Value::Word, start).len() == RANDOM_MIN {
                        read = start + self.end(&bytes[start..], Value::Word, 0);
                        note(start..read);
                    }
                    continue;
                }
            };
            let mut next = Member::read(bytes, name, parameter);
            while let Some(member) = next {
                let begun = first_bytes(bytes, member.value, member.start);
                let is_undecided = may_be_cut && member.start + begun.len() == bytes.len();
                let is_long = is_undecided || begun.len() == RANDOM_MIN;
                let is_form = member.notation == Notation::Form;
                let is_secret = match name.rule {
                    // Django, Rails and Laravel list their complaints about a field under its name.
                    _ if member.notation == Notation::List && begun.contains(&b' ') => false,
                    Rule::Ending => !member.has_prefix || is_undecided || !is_flag(begun),
                    Rule::Random => is_undecided || is_random(bytes, &member, may_be_cut),
                    // An address or an order has a code and a state too, and HTML has an element.
                    Rule::Code if member.notation == Notation::Other => false,
                    Rule::Code => *is_grant || is_form && is_long && *has_state,
                    Rule::Key => self.is_field && is_form && is_long,
                    Rule::Form => is_form,
                };
                if !is_secret {
                    break;
                }
                let end = member.start + self.end(&bytes[member.start..], member.value, 0);
                note(member.start..end);
                next = member.next(bytes, end);
                // An element's attributes may have secrets too.
                if !matches!(member.value, Value::Text | Value::CutText) {
                    read = end;
                }
            }
        }
    }

    /// Returns the end of the value that continues at `from`, and remembers whether the next piece has more of it.
    fn end(&mut self, bytes: &[u8], value: Value, from: usize) -> usize {
        if let Some(end) = value.end(bytes, from) {
            return end;
        }
        self.open = self.open.or(Some(value));
        // A backslash may escape the closing quote.
        bytes.len() - usize::from(value == Value::Nested && bytes[from..].ends_with(b"\\"))
    }
}

/// Returns the first bytes of the value at `start`, at most [`RANDOM_MIN`].
fn first_bytes(bytes: &[u8], value: Value, start: usize) -> &[u8] {
    let bytes = &bytes[start..bytes.len().min(start + RANDOM_MIN)];
    &bytes[..value.end(bytes, 0).unwrap_or(bytes.len())]
}

/// Returns whether a value may be an opaque token.
fn is_random(bytes: &[u8], member: &Member, may_be_cut: bool) -> bool {
    let begun = first_bytes(bytes, member.value, member.start);
    if begun.len() < RANDOM_MIN || !begun.iter().all(u8::is_ascii_graphic) {
        return false;
    }
    // A cursor for pagination is often JSON in base64, like a JWT, but has no dots.
    let rest = &bytes[member.start..];
    let end = rest.iter().position(|it| !it.is_ascii_alphanumeric() && !b"-_+/".contains(it));
    !begun.starts_with(b"eyJ") || end.map_or(may_be_cut, |end| rest[end] == b'.')
}

/// Returns whether a text begins like a form, unless it is too short to tell. Its content type would not tell,
/// because curl labels JSON as a form too.
fn starts_form(bytes: &[u8]) -> Option<bool> {
    let mut start = bytes.iter().copied().take(TAIL_MIN);
    match start.find(|it| !it.is_ascii_alphanumeric() && !b"-._%+[]".contains(it)) {
        Some(end) => Some(matches!(end, b'=' | b'&')),
        None => (bytes.len() >= TAIL_MIN).then_some(false),
    }
}

fn tail_start(bytes: &[u8], echoes: &[Vec<u8>]) -> usize {
    bytes.len().saturating_sub(echoes.iter().map(Vec::len).fold(TAIL_MIN, usize::max))
}

/// Returns the length of the header and the claims that a secret begins with, if a JWT's signature follows.
///
/// They admit nobody without the signature, and an erasure must find the person whom they name.
fn jwt_claims_end(secret: &[u8]) -> usize {
    let mut rest = secret;
    for _ in 0..2 {
        let end = rest.iter().position(|it| !it.is_ascii_alphanumeric() && !b"-_".contains(it));
        match end.map(|end| &rest[end..]) {
            Some([b'.', after @ ..]) if rest.starts_with(b"eyJ") && !after.is_empty() => {
                rest = after
            }
            _ => break,
        }
    }
    secret.len() - rest.len()
}

fn is_flag(value: &[u8]) -> bool {
    // The value of a quoted string ends with the escape of its quote.
    let value = value.strip_suffix(b"\\").unwrap_or(value);
    FLAGS.iter().any(|it| value.eq_ignore_ascii_case(it.as_bytes()))
}

/// The values of a name such as `has_password`.
const FLAGS: [&str; 8] = ["0", "1", "false", "true", "no", "yes", "off", "on"];
/// The words of OAuth's request for a token.
const GRANT: [&[u8]; 2] = [b"grant_type", b"authorization_code"];
/// Bytes. A shorter value under a common name is more likely a postal code or a word.
const RANDOM_MIN: usize = 16;
/// Bytes of an echo. Few texts have so many by chance.
const ECHO_START: usize = 6;
/// Bytes, enough for the longest name with its punctuation, attributes and some white space.
const TAIL_MIN: usize = 512;

#[cfg(test)]
mod tests {
    use super::names::NAMES;
    use super::*;

    const LONG: &str = "SplxlOBeZQQYbYS6WxSbIA";

    fn with_mask(pieces: &[&[u8]]) -> String {
        let mut scanner = Scanner::default();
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

    /// Only a long text gets the vectorized search.
    fn paddings() -> [String; 2] {
        [String::new(), "\n".repeat(64)]
    }

    #[test]
    fn a_value_is_masked_in_every_usual_notation_and_at_every_cut() {
        // [WHD-6]
        let long = format!(r#"{{"pwd":"{}","n":1}}"#, "a".repeat(300));
        for (text, expected) in [
            (
                r#"{"user":"a","password" : "b&\"é\\","n":1}"#,
                r#"{"user":"a","password" : "********","n":1}"#,
            ),
            (r#"{"data":{"accessToken":"abc"}}"#, r#"{"data":{"accessToken":"***"}}"#),
            (r#"{"text":"{\"pwd\":\"a.b\",\"n\":1}"}"#, r#"{"text":"{\"pwd\":\"***\",\"n\":1}"}"#),
            (r#"{"pwd": 4711,"n":1}"#, r#"{"pwd": ****,"n":1}"#),
            (r#"{"Password":"cu"#, r#"{"Password":"**"#),
            ("password=a%26b&user=c&client-secret=d", "password=*****&user=c&client-secret=*"),
            ("user=a b&password=c d#é,\"&n=1", "user=a b&password=********&n=1"),
            ("pwd=a b\nuser=c", "pwd=***\nuser=c"),
            (r#"{"url":"/a?pwd=b","n":1}"#, r#"{"url":"/a?pwd=*","n":1}"#),
            ("/a?access_token=x=y", "/a?access_token=***"),
            ("user[password]=a&user%5Bpassword%5D=b", "user[password]=*&user%5Bpassword%5D=*"),
            (r#"{"a":"{\"pwd\":\"b, c\",\"n\":1}"}"#, r#"{"a":"{\"pwd\":\"****\",\"n\":1}"}"#),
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
        // [WHD-6] The secrets are between `«` and `»`.
        for marked in [
            "next=%2Fin%3Fuser%3Da%26password%3D«b%2521»%26n%3D1&m=2",
            "https://app.example/?back=https%3a%2f%2fa%3faccess_token%3d«b»&n=1",
            "data=%7B%22user%22%3A+%22a%22%2C+%22password%22%3A+%22«b%5C%22c%5C%5C»%22%7D",
            "data={%22adminPwd%22:%22«b»%22,%22n%22:1}",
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
            "[database]\nuser = \"a\"\npassword = \"«b»\"\n",
        ] {
            let parts = || marked.split(['«', '»']).zip([false, true].into_iter().cycle());
            let text = String::from_iter(parts().map(|it| it.0));
            let expected = String::from_iter(parts().map(|(part, is_secret)| match is_secret {
                true => "*".repeat(part.len()),
                false => part.to_owned(),
            }));
            assert_eq!(with_mask(&[text.as_bytes()]), expected);
            for cut in 0..text.len() {
                // The start of a closing sequence counts as a part of the value.
                let (start, end) = text.as_bytes().split_at(cut);
                let shown = with_mask(&[start, end]);
                let wrong = shown.bytes().zip(expected.bytes()).filter(|it| it.0 != it.1);
                let wrong = Vec::from_iter(wrong.map(|it| it.0));
                assert!(b"***".starts_with(&wrong), "{cut}: {shown}");
            }
        }
    }

    #[test]
    fn every_name_is_found_in_each_usual_case() {
        // [WHD-6]
        let names = NAMES.iter().filter(|it| it.1 != Rule::Key);
        for (name, padding) in names.flat_map(|(name, _)| paddings().map(|it| (name, it))) {
            let capitalize = |word: &str| word[..1].to_uppercase() + &word[1..];
            let mixed = name.split('_').map(capitalize).collect();
            for name in [name.to_lowercase(), name.to_uppercase(), mixed] {
                let text = format!("grant_type=authorization_code&monkey=1&{name}={LONG}{padding}");
                assert_eq!(
                    with_mask(&[text.as_bytes()]),
                    text.replace(LONG, &"*".repeat(LONG.len()))
                );
            }
        }
    }

    #[test]
    fn the_signature_of_a_jwt_is_masked_under_any_name_and_at_every_cut() {
        // [WHD-6]
        for text in [
            r#"{"access":"JWT","n":1}"#,
            "id_token=JWT",
            "<a href=\"/in/JWT\">",
            "Bearer JWT\n",
            "JWT",
        ] {
            let text =
                text.replace("JWT", &format!("eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhZGEifQ.{LONG}"));
            let stars = "*".repeat(LONG.len());
            assert_eq!(with_mask(&[text.as_bytes()]), text.replace(LONG, &stars));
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
            let places = Scanner::field(text.as_bytes(), &[]);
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
            "Your password: see the letter. <input name=\"password\"> let password=1",
            r#"{"label":"Your password: ","hint":"Password:","n":"a"}"#,
            r#"{"subject":"Where do I put <api_key> in the URL?","email":"zoe@example.com"}"#,
            r#"{"a":"Bearer <access_token>","b":"<b>c</b>","d":"login <password>"}"#,
            r#"{"password":["This field is required."],"pwd":[]}"#,
            "<password/>a<password>\n</password>b<has_password>no</has_password><key>a</key>",
            "<p>Send the grant_type <code>authorization_code</code> and your password > 8</p>",
            r#"mutation In($password: String!) { login(password: $password, n: "a") }"#,
        ] {
            assert_eq!(with_mask(&[text.as_bytes()]), text);
        }
    }
}
