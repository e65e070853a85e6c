//! Recognizes what the consoles of hosted services print beside a connection string, and names the correction.
//!
//! No message repeats the text, which may have a password anywhere.

const URL: &str = "postgresql://USER:PASSWORD@HOST:5432/DATABASE?sslmode=require";

/// The cause and the fix for `text`, which could not be parsed, if it has a known form.
pub(super) fn correction(text: &str) -> Option<String> {
    let text = text.trim();
    let name = text.split_once('=').map_or("", |(name, _)| name);
    Some(if text.starts_with("psql ") {
        format!("it is a psql command; give only its connection string, without quotes, as in {URL}")
    } else if is_variable(name.strip_prefix("export ").unwrap_or(name)) {
        format!("it assigns a variable; give only a URL, without the name and the quotes, as in {URL}")
    } else if text.starts_with('{') && text.contains('"') {
        format!("it is a JSON document; write its values as {URL}")
    } else if text.contains(';') && ["Server", "Host", "Database", "User Id", "User ID", "Username"].contains(&name) {
        format!("it is a .NET connection string; write its values as {URL}")
    } else if is_instance_name(text) {
        "it looks like a Cloud SQL connection name; use the instance's address, or the socket of the Cloud SQL Auth Proxy, as in \
         postgresql://USER:PASSWORD@/DATABASE?host=/cloudsql/PROJECT:REGION:INSTANCE"
            .to_owned()
    } else {
        return None;
    })
}

/// A warning if `password` is a console's placeholder, such as `[YOUR-PASSWORD]` or `{your_password}`.
pub(super) fn placeholder_warning(password: &str) -> Option<String> {
    let inner = password.strip_prefix(['[', '{', '<'])?.strip_suffix([']', '}', '>'])?;
    let warning = "the password in the PostgreSQL URL looks like a placeholder; replace it, including its brackets";
    inner.to_ascii_lowercase().ends_with("password").then(|| warning.to_owned())
}

fn is_variable(name: &str) -> bool {
    (name.starts_with("PG") || name.contains("URL")) && name.chars().all(|c| c.is_ascii_uppercase() || c == '_')
}

/// Whether `text` is `project:region:instance`.
fn is_instance_name(text: &str) -> bool {
    let is_label = |part: &str| {
        part.starts_with(|c: char| c.is_ascii_lowercase())
            && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    text.split(':').count() == 3 && text.split(':').all(is_label)
}
