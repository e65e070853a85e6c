//! Kafka's `sasl.jaas.config`, for the login modules of PLAIN, SCRAM and OAUTHBEARER. Pure.
//!
//! `org.apache.kafka.common.security.scram.ScramLoginModule required username="alice" password="secret";`

use super::error::SecurityError;

/// Modules that come down to a name and a password.
const PASSWORD_MODULES: [&str; 2] = ["plain.PlainLoginModule", "scram.ScramLoginModule"];
const OAUTH_MODULE: &str = "oauthbearer.OAuthBearerLoginModule";

/// The content of a JAAS line.
pub(super) enum Login {
    Password {
        username: String,
        password: String,
    },
    /// The module's options, in order.
    OAuth(Vec<(String, String)>),
}

/// Parses a JAAS line.
///
/// # Errors
/// [`SecurityError::Jaas`], which repeats nothing of the text.
pub(super) fn parse(text: &str) -> Result<Login, SecurityError> {
    let text = text.trim();
    let text = text.strip_suffix(';').ok_or(SecurityError::Jaas("expected a semicolon at the end"))?;
    let (module, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    let is_oauth = module.ends_with(OAUTH_MODULE);
    if !is_oauth && !PASSWORD_MODULES.iter().any(|known| module.ends_with(known)) {
        return Err(SecurityError::Jaas("expected PlainLoginModule, ScramLoginModule or OAuthBearerLoginModule"));
    }
    let rest = rest.trim_start().strip_prefix("required");
    let options = options(rest.ok_or(SecurityError::Jaas("expected `required` after the login module"))?)?;
    if is_oauth {
        return Ok(Login::OAuth(options));
    }
    let (mut username, mut password) = (None, None);
    for (name, value) in options {
        match name.as_str() {
            "username" => username = Some(value),
            "password" => password = Some(value),
            _ => return Err(SecurityError::Jaas("only the username and password options are supported")),
        }
    }
    let (username, password) = username.zip(password).ok_or(SecurityError::Jaas("expected username and password"))?;
    Ok(Login::Password { username, password })
}

fn options(text: &str) -> Result<Vec<(String, String)>, SecurityError> {
    let (mut options, mut rest) = (Vec::new(), text.trim_start());
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=').ok_or(SecurityError::Jaas("expected name=\"value\""))?;
        let (value, after) = word(after.trim_start()).ok_or(SecurityError::Jaas("a quote is not closed"))?;
        options.push((name.trim().to_owned(), value));
        rest = after.trim_start();
    }
    Ok(options)
}

/// A quoted value with backslash escapes, or a bare word, and the text after it. `None` if a quote is not closed.
pub(super) fn word(text: &str) -> Option<(String, &str)> {
    let mut characters = text.char_indices();
    let Some((_, quote @ ('"' | '\''))) = characters.next() else {
        let end = text.find(char::is_whitespace).unwrap_or(text.len());
        return Some((text[..end].to_owned(), &text[end..]));
    };
    let mut value = String::new();
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' => value.extend(characters.next().map(|(_, escaped)| escaped)),
            end if end == quote => return Some((value, &text[at + end.len_utf8()..])),
            other => value.push(other),
        }
    }
    None
}

#[cfg(test)]
mod tests;
