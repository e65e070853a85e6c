//! The spellings of rpk, kcat and Kafka's scripts.
//!
//! A command line is translated only after it failed to parse, so a translation never changes a valid one. A spelling
//! that would mean something else in pillion gets a pointer instead.

use clap::Command;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue};

/// Flags that may stand before the command: those with a value, and those without.
const LEADING_OPTIONS: [&str; 10] = [
    "-b",
    "--bootstrap",
    "--bootstrap-server",
    "--brokers",
    "--profile",
    "--config",
    "--command-config",
    "-X",
    "-t",
    "--timeout",
];
const LEADING_SWITCHES: [&str; 2] = ["-J", "--json"];

/// A command, a word after it, and the command that both stand for.
const COMMANDS: &[(&str, &str, &str)] = &[
    ("", "kafka-topics", "topic"),
    ("", "kafka-consumer-groups", "group"),
    ("", "kafka-console-consumer", "consume"),
    ("", "kafka-console-producer", "produce"),
    ("", "-C", "consume"),
    ("", "-P", "produce"),
    ("", "-L", "topic list"),
    ("topic", "consume", "consume"),
    ("topic", "produce", "produce"),
    ("topic", "--list", "topic list"),
    ("topic", "--create", "topic create"),
    ("topic", "--describe", "topic describe"),
    ("topic", "--alter", "topic alter"),
    ("topic", "--delete", "topic delete"),
    ("group", "--list", "group list"),
    ("group", "--describe", "group describe"),
    ("group", "--reset-offsets", "group reset-offsets"),
    ("group", "--delete-offsets", "group delete-offsets"),
    ("group", "--delete", "group delete"),
];

/// The start of a command, some words, and their replacement. An empty one leaves a flag's value as an argument.
const FLAGS: &[(&str, &str, &str)] = &[
    ("topic", "--topic", ""),
    ("topic", "-t", ""),
    ("topic list", "--exclude-internal", ""),
    ("topic create", "--replicas", "--replication-factor"),
    ("topic create", "--topic-config", "--config"),
    ("topic alter", "--add-config", "--set"),
    ("topic alter", "--config", "--set"),
    ("topic alter", "--delete-config", "--unset"),
    ("topic alter", "--delete", "--unset"),
    ("produce", "--topic", ""),
    ("produce", "-t", ""),
    ("produce", "-P", ""),
    ("produce", "--compression-codec", "--compression"),
    ("produce", "--request-required-acks", "--acks"),
    ("consume", "--topic", ""),
    ("consume", "-t", ""),
    ("consume", "-C", ""),
    ("consume", "-q", ""),
    ("consume", "-u", ""),
    ("consume", "--from-beginning", "--from start"),
    ("consume", "--offset", "--from"),
    ("consume", "--max-messages", "--count"),
    ("consume", "--num", "--count"),
    ("consume", "-c", "--count"),
    ("consume", "-g", "--group"),
    ("consume", "--isolation-level read_committed", "--read-committed"),
    ("consume", "--isolation-level read_uncommitted", ""),
    ("group", "--group", ""),
    ("group describe", "--members", ""),
    ("group describe", "--offsets", ""),
    ("group describe", "--verbose", ""),
    ("group reset-offsets", "--to-earliest", "--to start"),
    ("group reset-offsets", "--to-latest", "--to end"),
    ("group reset-offsets", "--to-current", "--to current"),
    ("group reset-offsets", "--to-offset", "--to"),
    ("group reset-offsets", "--to-datetime", "--to"),
    ("group reset-offsets", "--by-duration", "--ago"),
];

/// Spellings of `--json`, for commands in which these flags have no other meaning.
const JSON_FLAGS: [&str; 3] = ["--format", "--output", "-o"];

/// The start of a command, words that it does not know, and what to use instead.
const POINTERS: &[(&str, &[&str], &str)] = &[
    ("topic", &["add-partitions"], "`pillion topic alter TOPIC --partitions TOTAL`"),
    ("topic", &["trim-prefix", "trim"], "`pillion topic records delete TOPIC --before OFFSET`"),
    ("group", &["seek", "reset"], "`pillion group reset-offsets GROUP --topic TOPIC --to start --execute`"),
    ("group", &["offset-delete"], "`pillion group delete-offsets GROUP --topic TOPIC`"),
    ("group", &["--all-groups"], "`pillion group list`, which shows the lag of every group"),
    (
        "consume",
        &["--property", "--formatter-property", "--formatter", "-K"],
        r"--format '%k %s\n', --json or --pretty",
    ),
    ("consume", &["--timeout-ms"], "--exit-at-end to stop at the end of the topic"),
    ("consume", &["--include", "--whitelist", "--regex", "-r"], "several topic names; patterns are not supported"),
    ("consume", &["--follow", "--tail"], "--from end; `pillion consume` waits for new records by default"),
    ("produce", &["--property", "--reader-property"], "--key-separator : for keys, and --header NAME=VALUE"),
    ("produce", &["-f", "--format"], "--key-separator : for keys, or --json"),
    ("", &["--zookeeper"], "-b HOST:PORT with the address of a broker"),
    (
        "",
        &["--user", "--password", "--sasl-mechanism"],
        "-X sasl.username=NAME and the other keys, or `pillion profile`",
    ),
    ("", &["info", "metadata", "kafka-cluster", "kafka-log-dirs"], "`pillion status`"),
    (
        "",
        &["kafka-configs"],
        "`pillion topic describe` and `pillion topic alter TOPIC --set KEY=VALUE`, `pillion user` or `pillion quota`",
    ),
    ("", &["kafka-acls"], "`pillion acl list`, `pillion acl grant` and `pillion acl revoke`"),
    ("", &["kafka-get-offsets", "-Q"], "`pillion topic describe TOPIC`"),
    ("", &["kafka-delete-records"], "`pillion topic records delete TOPIC --before OFFSET`"),
    ("", &["kafka-dump-log"], "`pillion log dump PATH --records`"),
    ("", &["kafka-producer-perf-test", "kafka-consumer-perf-test", "kafka-e2e-latency"], "`pillion bench`"),
    ("", &["kafka-server-start", "start", "serve", "server"], "`pillion broker`, or `pillion run` with the connector"),
    ("", &["-G"], "`pillion consume TOPIC --group GROUP`"),
    ("", &["lag"], "`pillion group describe GROUP`"),
];

/// A command line in pillion's spelling.
pub(super) struct Translation {
    /// The command, such as `topic list`.
    command: String,
    rest: Vec<String>,
}

impl Translation {
    /// Translates the words after the program's name. `root` is the whole command line, built.
    pub(super) fn of(root: &Command, words: &[String]) -> Self {
        let mut translation = Self { command: String::new(), rest: Vec::new() };
        let mut words = words.iter();
        while translation.find(root).has_subcommands() {
            let Some(word) = words.next() else { break };
            let flag = word.split_once('=').map_or(word.as_str(), |(flag, _)| flag);
            if LEADING_OPTIONS.contains(&flag) || LEADING_SWITCHES.contains(&flag) {
                translation.rest.push(word.clone());
                translation
                    .rest
                    .extend(LEADING_OPTIONS.contains(&word.as_str()).then(|| words.next().cloned()).flatten());
            } else if !translation.descend(root, word) {
                translation.rest.push(word.clone());
                break;
            }
        }
        translation.rest.extend(words.cloned());
        // Kafka's scripts and kcat take the action as a flag in any position.
        let flags = translation.rest.clone();
        if let Some(index) = flags.iter().position(|word| word.starts_with('-') && translation.descend(root, word)) {
            translation.rest.remove(index);
        }
        translation.replace_flags(root);
        translation
    }

    /// The arguments for the parser, with the program's name.
    pub(super) fn arguments(&self) -> impl Iterator<Item = &str> {
        ["pillion"].into_iter().chain(self.command.split_whitespace()).chain(self.rest.iter().map(String::as_str))
    }

    /// Adds pillion's equivalent to an error about an unknown command or flag.
    pub(super) fn add_pointer(&self, mut error: clap::Error) -> clap::Error {
        let unknown = error.get(ContextKind::InvalidSubcommand).or(error.get(ContextKind::InvalidArg));
        let Some(ContextValue::String(unknown)) = unknown else { return error };
        // Flags that were moved after the command stand before an unknown command.
        let is_used = |word: &&str| {
            *word == unknown.trim_end_matches(".sh")
                || (LEADING_OPTIONS.contains(&unknown.as_str()) && self.rest.iter().any(|used| used == word))
        };
        let applies = |(command, words, _): &&(&str, &[&str], &str)| self.is(command) && words.iter().any(is_used);
        if let Some((_, _, pointer)) = POINTERS.iter().find(applies) {
            error.remove(ContextKind::SuggestedSubcommand);
            error.remove(ContextKind::SuggestedArg);
            error.insert(
                ContextKind::Suggested,
                ContextValue::StyledStrs(vec![StyledStr::from(format!("use {pointer}"))]),
            );
        }
        error
    }

    fn is(&self, command: &str) -> bool {
        self.command.starts_with(command)
    }

    fn find<'a>(&self, root: &'a Command) -> &'a Command {
        self.command.split_whitespace().fold(root, |command, name| command.find_subcommand(name).unwrap_or(command))
    }

    /// Moves to the subcommand that `word` names, if it names one.
    fn descend(&mut self, root: &Command, word: &str) -> bool {
        let word = word.trim_end_matches(".sh");
        let foreign = COMMANDS.iter().find(|(command, from, _)| *command == self.command && *from == word);
        self.command = match (self.find(root).find_subcommand(word), foreign) {
            (Some(own), _) => format!("{} {}", self.command, own.get_name()).trim().to_owned(),
            (None, Some((_, _, command))) => (*command).to_owned(),
            (None, None) => return false,
        };
        true
    }

    fn replace_flags(&mut self, root: &Command) {
        let has_json = self.find(root).get_arguments().any(|argument| argument.get_id() == "json");
        let prints_json = has_json && !self.is("consume") && !self.is("produce");
        let replacement = |words: &str| {
            let is_json = words.strip_suffix(" json").is_some_and(|flag| JSON_FLAGS.contains(&flag));
            let found = FLAGS.iter().find(|(command, from, _)| self.is(command) && *from == words);
            if prints_json && is_json { Some("--json") } else { found.map(|(_, _, to)| *to) }
        };
        let mut replaced = Vec::new();
        let mut words = self.rest.iter().peekable();
        while let Some(word) = words.next() {
            let (flag, value) = word.split_once('=').map_or((word.as_str(), None), |(flag, value)| (flag, Some(value)));
            let with_value = value.or(words.peek().map(|next| next.as_str())).map(|value| format!("{flag} {value}"));
            if word == "--" {
                replaced.extend([word].into_iter().chain(words.by_ref()).cloned());
            } else if let Some(to) = with_value.and_then(|both| replacement(&both)) {
                replaced.extend(to.split_whitespace().map(str::to_owned));
                words.next_if(|_| value.is_none());
            } else if let Some(to) = replacement(flag) {
                replaced.extend(to.split_whitespace().chain(value).map(str::to_owned));
            } else {
                replaced.push(word.clone());
            }
        }
        self.rest = replaced;
    }
}

#[cfg(test)]
mod tests;
