//! Models of how HTTP servers and proxies read a path. They share no code with the codec.

/// The decoded segments that a server routes by.
pub(crate) type Route = Vec<Vec<u8>>;

/// Returns the route of `path` at every server, directly and behind every proxy, with their names.
pub(crate) fn routes(path: &[u8]) -> Vec<(String, Route)> {
    let mut routes = Vec::new();
    for (proxy, forward) in PROXIES {
        let forwarded = forward(path);
        // A server takes whatever follows for the query or the fragment.
        let path = before(&forwarded, b"?#");
        for (server, route) in SERVERS {
            let mut route = route(path);
            // Routers ignore a final slash, or redirect to the path without it.
            route.pop_if(|last| last.is_empty());
            routes.push((format!("{server} behind {proxy}"), route));
        }
    }
    routes
}

/// Splits first, and decodes each parameter.
fn express(path: &[u8]) -> Route {
    segments(path).iter().map(|segment| decode(segment)).collect()
}

/// Routes by the decoded path, as ASGI and WSGI provide it.
fn starlette(path: &[u8]) -> Route {
    segments(&decode(path))
}

/// Removes path parameters, decodes, and merges slashes.
fn tomcat(path: &[u8]) -> Route {
    segments(&merge_slashes(&decode(&without_parameters(path))))
}

/// Tomcat with `allowBackslash`.
fn lenient_tomcat(path: &[u8]) -> Route {
    segments(&merge_slashes(&forward_slashes(&decode(&without_parameters(path)))))
}

/// Decodes and merges slashes, then encodes what would change its meaning. nginx does so if
/// `proxy_pass` has a path.
fn normalize(path: &[u8]) -> Vec<u8> {
    let encode = |byte: u8| match byte {
        b'%' | b'?' | b'#' => format!("%{byte:02X}").into_bytes(),
        _ => vec![byte],
    };
    merge_slashes(&decode(path)).into_iter().flat_map(encode).collect()
}

fn segments(path: &[u8]) -> Route {
    path.split(|byte| *byte == b'/').skip(1).map(<[u8]>::to_vec).collect()
}

fn without_parameters(path: &[u8]) -> Vec<u8> {
    let parts = path.split(|byte| *byte == b'/').map(|part| before(part, b";"));
    parts.collect::<Vec<_>>().join(&b'/')
}

fn merge_slashes(path: &[u8]) -> Vec<u8> {
    let mut path = path.to_vec();
    path.dedup_by(|a, b| *a == b'/' && *b == b'/');
    path
}

fn forward_slashes(path: &[u8]) -> Vec<u8> {
    path.iter().map(|&byte| if byte == b'\\' { b'/' } else { byte }).collect()
}

fn before<'a>(text: &'a [u8], ends: &[u8]) -> &'a [u8] {
    text.split(|byte| ends.contains(byte)).next().unwrap_or_default()
}

fn decode(text: &[u8]) -> Vec<u8> {
    let mut pieces = text.split(|byte| *byte == b'%');
    let mut decoded = pieces.next().unwrap_or_default().to_vec();
    for piece in pieces {
        match piece.split_at_checked(2) {
            Some((digits, rest)) if digits.iter().all(u8::is_ascii_hexdigit) => {
                let digits = String::from_utf8_lossy(digits);
                decoded.push(u8::from_str_radix(&digits, 16).expect("two digits"));
                decoded.extend(rest);
            }
            _ => decoded.extend([b"%", piece].concat()),
        }
    }
    decoded
}

type Model<T> = (&'static str, fn(&[u8]) -> T);

const SERVERS: [Model<Route>; 5] = [
    ("Express", express),
    ("a router that reads \\ as /", |path| express(&forward_slashes(path))),
    ("Starlette", starlette),
    ("Tomcat", tomcat),
    ("Tomcat with allowBackslash", lenient_tomcat),
];

const PROXIES: [Model<Vec<u8>>; 4] = [
    ("no proxy", <[u8]>::to_vec),
    ("a normalizing proxy", normalize),
    ("a decoding proxy", decode),
    ("a decoding proxy that merges slashes", |path| merge_slashes(&decode(path))),
];
