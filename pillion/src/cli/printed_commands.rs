//! Parses the commands that pillion prints, as they would be parsed in a project's folder.

use std::path::Path;

use clap::error::ErrorKind;
use pillion_console::problems::{Subject, codes};

use super::CommandLine;
use super::project::{self, Candidate};
use super::tests::words;

fn commands_in(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).filter(|part| part.starts_with("pillion "))
}

fn parse(root: &mut clap::Command, command: &str) -> Result<(), clap::Error> {
    let candidate = Candidate::Here(project::FILE.into());
    match project::parse(root, words(command).into_iter().map(Into::into).collect(), Some(&candidate)) {
        Err(error) if error.kind() != ErrorKind::DisplayHelp => Err(error),
        _ => Ok(()),
    }
}

#[test]
fn the_fix_of_every_problem_has_only_complete_commands() {
    let mut root = CommandLine::whole();
    let mut count = 0;
    for code in codes::ALL {
        for kind in ["connector", "group"] {
            let mut fix = code.of(&Subject::named(kind, "orders"), "").fix;
            // The rules fill these in.
            for (placeholder, value) in [
                ("POSITION", "0:1"),
                ("TOPIC", "t"),
                ("PARTITION", "0"),
                ("OFFSET", "0"),
                ("TYPE", "e"),
                ("SUBSCRIPTION", "s"),
                ("CONNECTOR", "c"),
                ("CLIENT", "c"),
            ] {
                fix = fix.replace(placeholder, value);
            }
            for command in commands_in(&fix) {
                assert_eq!(command, command.to_lowercase(), "{} has a placeholder", code.name);
                parse(&mut root, command).unwrap_or_else(|error| panic!("{}: {command}\n{error}", code.name));
                count += 1;
            }
        }
    }
    assert!(count > 40, "{count}");
}

/// The code of all files below `path`, without tests, comments and help texts, which mention commands by their names.
fn messages(path: &Path) -> String {
    let name = path.file_stem().unwrap().to_str().unwrap();
    if ["tests", "printed_commands", "reference", "spellings"].contains(&name) {
        return String::new();
    }
    if path.is_dir() {
        return path.read_dir().unwrap().map(|entry| messages(&entry.unwrap().path())).collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return String::new();
    }
    let mut text = String::new();
    let mut is_help = false;
    for line in std::fs::read_to_string(path).unwrap().lines().map(str::trim).take_while(|line| *line != "mod tests {")
    {
        is_help |= line.contains("after_help =");
        if !is_help && !line.starts_with("//") && !line.starts_with("# ") && !line.contains("\"# ") {
            text += line.trim_end_matches('\\');
        }
        is_help &= !line.ends_with(")]");
    }
    text
}

#[test]
fn no_command_in_a_message_has_an_unknown_flag_or_lacks_an_argument() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let text = ["backup", "broker", "cdc", "console", "pillion"]
        .map(|name| messages(&workspace.join(name).join("src")))
        .concat();
    let text = text
        .replace("pillion {command} ", "pillion outbox ")
        .replace("demo{fault}", "demo")
        .replace("PART ", "service ");
    let mut root = CommandLine::whole();
    let is_wrong = |command: &&str| {
        let has_placeholder = command.contains(|it: char| it == '{' || it.is_uppercase());
        parse(&mut root, command).is_err_and(|error| !(has_placeholder && error.kind() == ErrorKind::ValueValidation))
    };
    assert_eq!(Vec::from_iter(commands_in(&text).filter(is_wrong)), [""; 0]);
    assert!(commands_in(&text).count() > 200);
}
