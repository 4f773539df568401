//! Resolves URI references (RFC 3986) as text. The base may be relative, as a reference's name often is.

/// Splits a URI into the part that names a document and the fragment.
pub(super) fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves a reference against a base. Neither has a fragment.
pub(super) fn join(base: &str, reference: &str) -> String {
    let (scheme, authority, base_path) = split(base);
    let (scheme, authority, path) = match split(reference) {
        ("", "", path) if !path.starts_with('/') => {
            let base_path = base_path.split_once('?').map_or(base_path, |(path, _)| path);
            let root = if authority.is_empty() { "" } else { "/" };
            let directory = base_path.rfind('/').map_or(root, |slash| &base_path[..=slash]);
            (scheme, authority, format!("{directory}{path}"))
        }
        ("", "", path) => (scheme, authority, path.to_owned()),
        ("", authority, path) => (scheme, authority, path.to_owned()),
        (scheme, authority, path) => (scheme, authority, path.to_owned()),
    };
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match (segment, segments.last()) {
            (".", _) | ("..", Some(&"")) => {}
            ("..", Some(&parent)) if parent != ".." => segments.truncate(segments.len() - 1),
            _ => segments.push(segment),
        }
    }
    format!("{scheme}{authority}{}", segments.join("/"))
}

/// The scheme, the authority and the rest, each with its punctuation.
fn split(uri: &str) -> (&str, &str, &str) {
    let colon = uri.find([':', '/', '?']).filter(|at| uri[*at..].starts_with(':'));
    let (scheme, rest) = uri.split_at(colon.map_or(0, |at| at + 1));
    let end = rest.strip_prefix("//").map_or(0, |host| 2 + host.find('/').unwrap_or(host.len()));
    (scheme, &rest[..end], &rest[end..])
}

pub(super) fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let byte = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend(part.bytes().skip(if byte.is_some() { 2 } else { 0 }));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
