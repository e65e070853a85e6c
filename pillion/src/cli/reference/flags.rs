//! Writes the commands and their flags as Markdown.

use std::collections::BTreeSet;

use clap::{Arg, Command};

use super::cell;

const HEADER: &str = "| Flag or argument | Description |\n|-|-|\n";
/// A flag is described only once if at least this many commands have it with the same description.
const COMMON_MIN: usize = 10;

/// `root` must be built, so that each command knows its full name.
pub(super) fn document(root: &Command) -> String {
    let commands = descendants(root);
    let common = common_rows(&commands);
    let mut text = format!("## Common flags\n\n{HEADER}");
    text.extend(common.iter().map(String::as_str));
    for command in commands {
        let name = command.get_bin_name().unwrap();
        let level = "#".repeat(name.split(' ').count());
        text += &format!("\n{level} {name}\n\n{}\n", sentence(command.get_about().unwrap()));
        let (shared, own): (Vec<_>, Vec<_>) = arguments(command).partition(|flag| common.contains(&row(flag)));
        if !own.is_empty() {
            text += &format!("\n{HEADER}");
            text.extend(own.into_iter().map(row));
        }
        if !shared.is_empty() {
            let names = Vec::from_iter(shared.iter().map(|flag| format!("`--{}`", flag.get_long().unwrap())));
            text += &format!("\n[Common flags](#common-flags): {}.\n", names.join(", "));
        }
    }
    text
}

fn descendants(parent: &Command) -> Vec<&Command> {
    let visible = parent.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help");
    visible.flat_map(|command| [vec![command], descendants(command)].concat()).collect()
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|it| !it.is_hide_set() && !["help", "version"].contains(&it.get_id().as_str()))
}

/// If a flag has several frequent descriptions, only the most frequent one is common, so that its name is unambiguous.
fn common_rows(commands: &[&Command]) -> Vec<String> {
    let flags = commands.iter().flat_map(|command| arguments(command));
    let rows = Vec::from_iter(flags.filter_map(|flag| Some((flag.get_long()?, row(flag)))));
    let count = |row: &String| rows.iter().filter(|(_, other)| other == row).count();
    let names = BTreeSet::from_iter(rows.iter().map(|(name, _)| name));
    let most_frequent = names.into_iter().filter_map(|name| {
        rows.iter().filter(|(other, _)| other == name).map(|(_, row)| row).max_by_key(|row| count(row))
    });
    most_frequent.filter(|row| count(row) >= COMMON_MIN).cloned().collect()
}

fn row(argument: &Arg) -> String {
    let short = argument.get_short().map(|letter| format!("`-{letter}`, ")).unwrap_or_default();
    let mut description = sentence(argument.get_long_help().or(argument.get_help()).unwrap());
    if argument.get_action().takes_values() {
        description += &values(argument);
    }
    if let Some(variable) = argument.get_env() {
        description += &format!(" The variable `{}` also sets it.", variable.display());
    }
    if argument.is_required_set() {
        description += " It is required.";
    }
    format!("| {short}{} | {description} |\n", cell(&format!("`{argument}`")))
}

fn values(argument: &Arg) -> String {
    let mut text = String::new();
    let possible = Vec::from_iter(argument.get_possible_values().into_iter().filter(|value| !value.is_hide_set()));
    if !possible.is_empty() {
        let names = Vec::from_iter(possible.iter().map(|value| format!("`{}`", value.get_name())));
        text += &format!(" The values are {}.", names.join(", "));
    }
    if let [default] = argument.get_default_values() {
        text += &format!(" The default is {}.", cell(&format!("`{}`", default.display())));
    }
    for value in possible {
        if let Some(help) = value.get_help() {
            text += &format!("<br>`{}`: {}", value.get_name(), sentence(help));
        }
    }
    text
}

fn sentence(help: &impl ToString) -> String {
    format!("{}.", cell(help.to_string().trim_end_matches('.')))
}
