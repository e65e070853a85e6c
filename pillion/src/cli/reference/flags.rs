//! Writes the commands and their flags as Markdown.

use std::collections::BTreeSet;

use clap::{Arg, Command};

use super::cell;

const HEADER: &str = "| Flag or argument | Description |\n|-|-|\n";
/// A flag is described only once if at least this many commands have it with the same description.
const COMMON_MIN: usize = 10;
/// The same minimum for the subcommands of one command, whose section then describes the flag.
const SHARED_MIN: usize = 2;

/// Flags that one section describes for several commands.
struct Described {
    /// A link to that section.
    link: String,
    rows: Vec<String>,
}

/// `root` must be built, so that each command knows its full name.
pub(super) fn document(root: &Command) -> String {
    let rows = frequent_rows(&descendants(root), &[], COMMON_MIN);
    let mut text = format!("## Common flags\n\n{HEADER}{}", rows.concat());
    let common = Described { link: "[Common flags](#common-flags)".to_owned(), rows };
    for command in subcommands(root) {
        let children = descendants(command);
        let name = command.get_name();
        let shared = Described {
            link: format!("[Flags of `{name}`](#pillion-{name})"),
            rows: frequent_rows(&children, &common.rows, SHARED_MIN),
        };
        text += &section(command, &[&common]);
        if !shared.rows.is_empty() {
            text += &format!("\nSeveral of its subcommands have these flags:\n\n{HEADER}{}", shared.rows.concat());
        }
        text.extend(children.into_iter().map(|child| section(child, &[&shared, &common])));
    }
    text
}

/// A command's section, which only names the flags that are described elsewhere.
fn section(command: &Command, elsewhere: &[&Described]) -> String {
    let name = command.get_bin_name().unwrap();
    let level = "#".repeat(name.split(' ').count());
    let mut text = format!("\n{level} {name}\n\n{}\n", sentence(command.get_about().unwrap()));
    let is_own = |row: &String| !elsewhere.iter().any(|described| described.rows.contains(row));
    let own: String = arguments(command).map(row).filter(is_own).collect();
    if !own.is_empty() {
        text += &format!("\n{HEADER}{own}");
    }
    for described in elsewhere {
        let flags = arguments(command).filter(|flag| described.rows.contains(&row(flag)));
        let names = Vec::from_iter(flags.map(|flag| format!("`--{}`", flag.get_long().unwrap())));
        if !names.is_empty() {
            text += &format!("\n{}: {}.\n", described.link, names.join(", "));
        }
    }
    text
}

fn subcommands(parent: &Command) -> impl Iterator<Item = &Command> {
    parent.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

fn descendants(parent: &Command) -> Vec<&Command> {
    subcommands(parent).flat_map(|command| [vec![command], descendants(command)].concat()).collect()
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|it| !it.is_hide_set() && !["help", "version"].contains(&it.get_id().as_str()))
}

/// The rows that at least `minimum` commands have, apart from those that are `described` already.
///
/// If a flag has several frequent descriptions, only the most frequent one counts, so that its name is unambiguous.
fn frequent_rows(commands: &[&Command], described: &[String], minimum: usize) -> Vec<String> {
    let flags = commands.iter().flat_map(|command| arguments(command));
    let mut rows = Vec::from_iter(flags.filter_map(|flag| Some((flag.get_long()?, row(flag)))));
    rows.retain(|(_, row)| !described.contains(row));
    let count = |row: &String| rows.iter().filter(|(_, other)| other == row).count();
    let names = BTreeSet::from_iter(rows.iter().map(|(name, _)| name));
    let most_frequent = names.into_iter().filter_map(|name| {
        rows.iter().filter(|(other, _)| other == name).map(|(_, row)| row).max_by_key(|row| count(row))
    });
    most_frequent.filter(|row| count(row) >= minimum).cloned().collect()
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
