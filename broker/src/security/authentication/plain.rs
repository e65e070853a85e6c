//! The PLAIN mechanism (RFC 4616), with the users of a JAAS line.

use std::collections::HashMap;

use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

use super::jaas::LoginModule;

/// The start and the end of each form of placeholder.
const FORMS: [(&str, &str); 3] = [("${", "}"), ("$(", ")"), ("{{", "}}")];

/// The user name and the password of a PLAIN message.
pub(crate) fn parse(message: &[u8]) -> Result<(&str, &str), &'static str> {
    let mut fields = str::from_utf8(message).map_err(|_| "the message is not UTF-8")?.split('\0');
    let (Some(authorization_id), Some(user), Some(password), None) =
        (fields.next(), fields.next(), fields.next(), fields.next())
    else {
        return Err("the message does not have three fields");
    };
    if user.is_empty() || password.is_empty() {
        return Err("the user name or the password is empty");
    }
    if !authorization_id.is_empty() && authorization_id != user {
        return Err("the authorization id differs from the user name");
    }
    Ok((user, password))
}

/// The problem with a password for which [`is_placeholder`] holds.
pub(super) const PLACEHOLDER: &str = "has an unresolved placeholder as its password, so anyone who has seen the \
    template could log in; write the password itself, or define the variable, the config provider or, for a JAAS \
    file, -DNAME=VALUE in KAFKA_OPTS";

/// Whether a password is what a shell, Kubernetes, a template or one of Kafka's config providers should have replaced.
pub(super) fn is_placeholder(password: &str) -> bool {
    let mut forms = FORMS.into_iter();
    let mut inner = password.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    forms.any(|(start, end)| password.starts_with(start) && password.ends_with(end))
        || inner.any(|name| name.contains(':'))
}

/// The warning about a password for which [`has_variable`] holds.
pub(super) const VARIABLE: &str = "the password looks like a variable that was not replaced, and is used as it is \
    written; write the password itself, or choose one without that form";

/// Whether a password looks like `$NAME`, or contains a placeholder. A generated password may do so by chance.
pub(super) fn has_variable(password: &str) -> bool {
    let is_name = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
            && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
    };
    let is_upper_case_name =
        |rest: &str| rest.bytes().take_while(|it| it.is_ascii_uppercase() || *it == b'_').count() > 3;
    let encloses = |(start, end): (&str, &str)| password.split_once(start).is_some_and(|(_, rest)| rest.contains(end));
    password.strip_prefix('$').is_some_and(is_name)
        || password.split('$').skip(1).any(is_upper_case_name)
        || FORMS.into_iter().any(encloses)
}

/// A secret that is compared by its digest, so that the time reveals neither its content nor its length.
#[derive(Default)]
pub(super) struct Secret([u8; 32]);

impl Secret {
    pub(super) fn new(text: &str) -> Self {
        let mut secret = Self::default();
        secret.0.copy_from_slice(digest(&SHA256, text.as_bytes()).as_ref());
        secret
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        self.0.ct_eq(&Self::new(text).0).into()
    }
}

/// The users of one listener.
pub(super) struct PlainUsers(HashMap<String, Secret>);

impl PlainUsers {
    /// Collects the `user_NAME` options. The first module that has a user counts.
    pub(super) fn of<'a>(modules: impl DoubleEndedIterator<Item = &'a LoginModule>) -> Self {
        let options = modules.rev().flat_map(|module| &module.options);
        let users =
            options.filter_map(|(key, password)| Some((key.strip_prefix("user_")?.to_owned(), Secret::new(password))));
        Self(users.collect())
    }

    pub(super) fn contains(&self, user: &str) -> bool {
        self.0.contains_key(user)
    }

    pub(super) fn verify(&self, user: &str, password: &str) -> bool {
        // No password has the default digest.
        self.0.get(user).unwrap_or(&Secret::default()).matches(password)
    }
}
