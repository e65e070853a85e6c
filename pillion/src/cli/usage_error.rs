//! Prints clap's errors, which quote arguments, without secrets and control characters.

use std::io::Write;

use clap::error::{ContextKind, ContextValue};

use crate::config::redaction::{self, HIDDEN};

/// Prints the error or the help text, and ends the process with clap's exit code.
pub(super) fn exit(mut error: clap::Error) -> ! {
    let lossy = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let mut arguments: Vec<String> = std::env::args_os().skip(1).map(lossy).collect();
    let original = error.render().to_string();
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidSubcommand, ContextKind::InvalidValue] {
        let Some(ContextValue::String(quoted)) = error.get(kind) else { continue };
        let shown = match follows_secret_name(quoted, &arguments) {
            true => HIDDEN.to_owned(),
            false => redaction::escaped(&redaction::masked(quoted)),
        };
        if shown != *quoted {
            error.insert(kind, ContextValue::String(shown));
            // The tips quote the argument too.
            error.remove(ContextKind::Suggested);
        }
    }
    // The help text shows the values of these variables.
    arguments.extend(["PILLION_COMMAND_CONFIG", "PILLION_CONFIG"].into_iter().filter_map(std::env::var_os).map(lossy));
    let text = redaction::secrets(arguments.iter().map(String::as_str)).mask(&error.render().to_string());
    if text == original {
        error.exit();
    }
    let text: String = text.lines().map(|line| redaction::escaped(line) + "\n").collect();
    // Nothing more can be reported if the stream is closed.
    let _ = match error.use_stderr() {
        true => std::io::stderr().write_all(text.as_bytes()),
        false => std::io::stdout().write_all(text.as_bytes()),
    };
    std::process::exit(error.exit_code())
}

/// Whether an argument is probably a password or the rest of one, as in `--set database.password hunter2`.
fn follows_secret_name(quoted: &str, arguments: &[String]) -> bool {
    let is_quoted = |argument: &String| match quoted.strip_prefix('-') {
        // An unknown long flag is more likely a typing error.
        Some(rest) => !rest.starts_with('-') && argument.starts_with(quoted),
        None => argument == quoted,
    };
    let is_secret =
        |argument: &String| redaction::mentions_secret(argument) || redaction::masked(argument) != *argument;
    let follows = |index: usize| {
        let before = &arguments[..index];
        let flag = before.iter().rposition(|argument| argument.starts_with('-')).unwrap_or(0);
        before[flag..].iter().any(is_secret)
    };
    arguments.iter().enumerate().any(|(index, argument)| is_quoted(argument) && follows(index))
}
