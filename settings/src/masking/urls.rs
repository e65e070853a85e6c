//! Removes credentials from URLs.

use super::{MASK, is_secret_name};

/// Endings of the names under which services take a key or a signature in a URL, besides those of all secrets.
const SECRET_PARAMETERS: [&str; 8] = ["key", "sig", "signature", "credential", "auth", "authorization", "jwt", "code"];

/// The position of the first `http://` or `https://`, in any letter case.
pub(super) fn web_address_start(text: &str) -> Option<usize> {
    let lower = text.to_ascii_lowercase();
    ["http://", "https://"].into_iter().filter_map(|scheme| lower.find(scheme)).min()
}

/// A setting's value, with the user, the password and the query of a web address in it masked.
pub fn in_value(value: &str) -> String {
    let (before, address) = value.split_at(web_address_start(value).unwrap_or(value.len()));
    format!("{before}{}", url(address))
}

fn is_secret_parameter(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    is_secret_name(name) || SECRET_PARAMETERS.iter().any(|ending| lower.ends_with(ending))
}

/// Masks the user, the password and the query of a value that was meant to be a URL. The value may be malformed, as one
/// with an unescaped `/` or `@` in its password is, so this masks too much rather than too little.
pub fn url(value: &str) -> String {
    let is_scheme = |scheme: &str| scheme.chars().all(|character| character.is_ascii_alphanumeric());
    let start = value.find("://").filter(|end| is_scheme(&value[..*end])).map_or(0, |end| end + "://".len());
    let (scheme, rest) = value.split_at(start);
    let (user, rest) = match rest.rsplit_once('@') {
        // Either the password or the query contains the other's delimiter.
        Some((before, _)) if before.contains(['?', '#']) => return format!("{scheme}{MASK}"),
        Some((_, after)) => (format!("{MASK}@"), after),
        None => (String::new(), rest),
    };
    match rest.find(['?', '#']) {
        Some(query) => format!("{scheme}{user}{}{MASK}", &rest[..=query]),
        None => format!("{scheme}{user}{rest}"),
    }
}

/// Removes the user, the password and secret query parameters from a well-formed URL. The result is still a link.
pub fn link(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (_, rest) = split_user(rest);
    format!("{scheme}://{}", replace_secret_parameters(rest, |_| None))
}

/// Masks the credentials of every well-formed URL in a text, such as an error message.
pub fn text(text: &str) -> String {
    let mut masked = String::with_capacity(text.len());
    let mut parts = text.split("://");
    masked.push_str(parts.next().unwrap_or_default());
    for part in parts {
        let is_web = masked.ends_with("http") || masked.ends_with("https");
        let end = part.find(|character: char| character.is_whitespace() || character == '"').unwrap_or(part.len());
        let (user, rest) = split_user(&part[..end]);
        masked.push_str("://");
        match user.map(|user| (user, user.split_once(':'))) {
            None => {}
            // The user of a web address is often a token.
            Some(_) if is_web => masked.extend([MASK, "@"]),
            Some((_, Some((name, _)))) => masked.extend([name, ":", MASK, "@"]),
            Some((name, None)) => masked.extend([name, "@"]),
        }
        masked.push_str(&replace_secret_parameters(rest, |name| Some(format!("{name}={MASK}"))));
        masked.push_str(&part[end..]);
    }
    masked
}

/// Splits the part of a URL after `://` into its user information and the rest.
fn split_user(url: &str) -> (Option<&str>, &str) {
    let authority = &url[..url.find(['/', '?', '#']).unwrap_or(url.len())];
    authority.rfind('@').map_or((None, url), |at| (Some(&url[..at]), &url[at + 1..]))
}

fn replace_secret_parameters(url: &str, replace: impl Fn(&str) -> Option<String>) -> String {
    let Some((path, query)) = url.split_once('?') else { return url.to_owned() };
    let (query, fragment) = query.split_at(query.find('#').unwrap_or(query.len()));
    let parameters = query.split('&').filter_map(|parameter| match parameter.split_once('=') {
        Some((name, _)) if is_secret_parameter(name) => replace(name),
        _ => Some(parameter.to_owned()),
    });
    format!("{path}?{}{fragment}", parameters.collect::<Vec<_>>().join("&"))
}
