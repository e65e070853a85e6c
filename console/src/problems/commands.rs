//! Completes the commands that a message has between backticks, so that they run as printed.
//!
//! The code that writes a message often knows neither its connector's name nor the files that this process was given.

use std::sync::OnceLock;

use pillion_cdc::shell_word;

/// The commands that read no configuration, or that messages recommend with another one.
const WITHOUT_FILES: [&str; 9] =
    ["init", "dev", "broker", "demo", "version", "generate", "profile", "security", "config keys"];

static FILE_FLAGS: OnceLock<String> = OnceLock::new();

/// Sets the files that this process's printed commands need. There are none if commands find the file by themselves.
pub fn set_files(files: &[String]) {
    if let Some(flags) = files.iter().map(|file| Some(format!(" --config {}", shell_word(file)?))).collect() {
        FILE_FLAGS.get_or_init(|| flags);
    }
}

/// Gives each command the files of [`set_files`], in place of those that another process has added.
pub fn with_files(text: &str) -> String {
    FILE_FLAGS.get().map_or_else(|| text.to_owned(), |flags| with_file_flags(text, flags))
}

fn with_file_flags(text: &str, flags: &str) -> String {
    rewrite(text, |arguments| {
        if arguments.ends_with("--help") || WITHOUT_FILES.iter().any(|name| arguments.starts_with(name)) {
            return arguments.to_owned();
        }
        // A quoted name may contain the same words.
        let is_flag = |start: &usize| arguments[..*start].replace(r"\'", "").matches('\'').count().is_multiple_of(2);
        let end = arguments.match_indices(" --config ").map(|(start, _)| start).find(is_flag);
        format!("{}{flags}", &arguments[..end.unwrap_or(arguments.len())])
    })
}

/// Replaces a placeholder in each command. It stays if `value` cannot be printed safely.
pub fn filled(text: &str, placeholder: &str, value: &str) -> String {
    let Some(value) = shell_word(value) else { return text.to_owned() };
    rewrite(text, |arguments| {
        Vec::from_iter(arguments.split(' ').map(|word| if word == placeholder { &value } else { word })).join(" ")
    })
}

/// Limits the commands that work on one connector to the section `name`.
pub fn for_connector(text: &str, name: &str) -> String {
    rewrite(text, |arguments| {
        let is_for_one = ["outbox ", "cdc ", "dead-letter "].iter().any(|start| arguments.starts_with(start));
        if is_for_one && name != "default" && !arguments.contains("--connector") && !arguments.ends_with("--help") {
            format!("{arguments} --connector {name}")
        } else {
            arguments.to_owned()
        }
    })
}

/// Replaces the arguments of each command.
fn rewrite(text: &str, change: impl Fn(&str) -> String) -> String {
    let mut parts = Vec::from_iter(text.split('`').map(str::to_owned));
    let last = parts.len() - 1;
    for part in parts.iter_mut().take(last).skip(1) {
        if let Some(arguments) = part.strip_prefix("pillion ") {
            *part = format!("pillion {}", change(arguments));
        }
    }
    parts.join("`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_argument_or_is_not_printed() {
        for (name, expected) in
            [("a.b", "a.b"), ("it's $x", r"'it'\''s $x'"), ("a`b", "NAME"), ("--all", "NAME"), ("a\nb", "NAME")]
        {
            let text = filled("NAME: `pillion group delete NAME`.", "NAME", name);
            assert_eq!(text, format!("NAME: `pillion group delete {expected}`."));
        }
    }

    #[test]
    fn commands_get_their_connector_and_the_files_of_the_last_process() {
        let text =
            for_connector("`pillion outbox audit`, `pillion init` or `pillion group delete 'a --config b'`", "orders");
        assert_eq!(
            with_file_flags(&with_file_flags(&text, " --config /etc/a.toml"), " --config b.toml"),
            "`pillion outbox audit --connector orders --config b.toml`, `pillion init` or \
             `pillion group delete 'a --config b' --config b.toml`"
        );
    }
}
