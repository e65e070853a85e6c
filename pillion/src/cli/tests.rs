use clap::error::ErrorKind;

use super::*;

fn parsed(arguments: &str) -> Result<CommandLine, clap::Error> {
    CommandLine::try_parse_from(std::iter::once("pillion").chain(arguments.split_whitespace()))
}

#[test]
fn the_command_line_is_consistent() {
    CommandLine::whole().debug_assert();
}

/// Every command that does something, as `topic create`, without those that only hold others.
fn commands(above: &str, command: &clap::Command) -> Vec<(String, clap::Command)> {
    let mut found = Vec::new();
    for one in command.get_subcommands().filter(|one| one.get_name() != "help") {
        let name = format!("{above} {}", one.get_name()).trim().to_owned();
        found.extend(commands(&name, one));
        found.push((name, one.clone()));
    }
    found
}

#[test]
fn every_command_shows_examples() {
    for (name, command) in commands("", &CommandLine::whole()) {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(help.contains("Examples:") && help.contains(&format!("pillion {name}")), "pillion {name}: {help}");
    }
}

#[test]
fn flags_that_scripts_rely_on_are_taken() {
    for arguments in [
        "broker --data-dir d --listen 127.0.0.1:0",
        "broker --data-dir d --listen 127.0.0.1:0 --listener A://0.0.0.0:1=a:2 --listener B://[::1]:0 --set a=b --set c=d",
        "cdc --postgres postgresql://u@h/d --bootstrap 127.0.0.1:9092",
        "cdc --adopt-slot",
        "run --accept-timeline --postgres URL",
        "cdc --postgres URL --bootstrap H:1 --slot s --publication p --table a.o --table b.o --set k=v",
        "run --data-dir d --listen 127.0.0.1:0 --postgres URL --slot s --config f.toml",
        "run --postgres URL --cluster URL",
        "cluster switchover --to 2 --cluster URL --json",
        "cluster elect 2 --unclean --config f.toml",
        "dev --table orders.outbox",
        "demo --once --services-dir target/debug",
        "outbox init --table a.o --role r",
        "outbox init --postgres URL --apply",
        "outbox init --partitioned --role r",
        "outbox init --partitioned=week",
        "outbox init --inbox --postgres URL --apply",
        "outbox init --inbox=stock.inbox",
        "outbox status --postgres URL --bootstrap h:1 --json",
        "outbox status --config f.toml --connector orders",
        "outbox prune --older-than 7d --every 1h --batch 100 --wait 30s --postgres URL",
        "outbox prune --older-than 12h --dry-run --config f.toml",
        "outbox republish --from 16/B374D848 --postgres URL --bootstrap h:1 --dry-run",
        "outbox audit --postgres URL --bootstrap h:1 --since 2026-01-31T12:00:00Z --wait 5s --repair --json",
        "outbox audit --config f.toml --since 2h",
        "health --part outbox --allow-paused",
        "doctor --postgres URL --bootstrap h:1 --json",
        "topic create t -p 3 --config cleanup.policy=compact",
        "topic list --json",
        "topic describe t",
        "topic delete t -b h:1",
        "produce t -K : -H a=b -z zstd --acks 1",
        "consume t --from -10 -n 3 --exit-at-end -f %s",
        "consume t -o end -J",
        "log dump d/orders-0 --records --offsets 3..7",
        "log dump a.log b.index --json --offsets ..7",
        "log verify d --json",
        "log verify d --notes",
        "config --set num.partitions=3",
        "config --config f --changed --json",
        "config check --config server.properties --json",
        "config keys --markdown",
        "consume a b --from 2026-01-31T12:00:00Z --to @5 --key k --header h=v --header h --pretty",
        "consume t --group g -n 1",
        "produce t f.json -k 1",
        "produce t --json --rate 10",
        "group list --state stable --json",
        "group describe g h --json",
        "group reset-offsets g --topic t:0,1 --to start --dry-run",
        "group reset-offsets g --all-topics --shift-by -3 --execute",
        "group delete-offsets g --topic t",
        "group delete g --if-exists",
        "dead-letter list --topic d --table a.b --reason r --json",
        "dead-letter show 0:1 0:2 --json",
        "dead-letter replay 0:1 --postgres URL --bootstrap h:1 --column a=b --column c --dry-run",
        "dead-letter replay --all --config f.toml",
        "status --watch --every 1s --json --postgres URL",
        "bench produce -n 5 --size 10 --acks 1 -z lz4 --partitions 3 --json",
        "bench outbox --config f.toml",
        "version --json",
        "generate completions zsh",
        "generate man d",
    ] {
        if let Err(error) = parsed(arguments) {
            panic!("{arguments}\n{error}");
        }
    }
}

#[test]
fn flags_for_consumer_and_share_groups_are_taken() {
    for arguments in [
        "consume t --group g --group-protocol consumer",
        "consume t --share-group g --ack reject --exit-at-end",
        "group list --type share --type Consumer",
        "group config g --set a=b --unset c",
        "group reset-offsets g --share --topic t --to start",
    ] {
        if let Err(error) = parsed(arguments) {
            panic!("{arguments}\n{error}");
        }
    }
}

#[test]
fn a_mistake_on_the_command_line_is_a_usage_error() {
    for arguments in [
        "",
        "brooker",
        "topic create",
        "topic create t -p 0",
        "consume",
        "produce t --acks 2",
        "consume t -o x",
        "log dump",
        "log dump d --offsets 7..3",
        "consume t --group g --partition 1",
        "consume t --group-protocol consumer",
        "consume t --share-group g --group-protocol consumer",
        "consume t --share-group g --key 7",
        "consume t --share-group g --from start",
        "consume t --group g --ack reject",
        "consume t --from end --ack reject",
        "consume t --to -1",
        "group reset-offsets g --topic t",
        "group reset-offsets g --to start",
        "group reset-offsets g --topic t --to start --shift-by 1",
        "group reset-offsets g --topic t --to start --execute --dry-run",
        "outbox audit --since yesterday",
        "cluster elect 2",
        "dead-letter show 5",
        "acl grant alice",
        "acl revoke alice --all --consume t",
        "acl revoke alice --all --host 10.0.0.7",
        "quota set --produce-rate 1MiB",
        "user create alice --generate --password-stdin",
        "dead-letter replay --config f",
    ] {
        let error = parsed(arguments).unwrap_err();
        assert_eq!(error.exit_code(), 2, "{arguments}");
    }
}

#[test]
fn every_command_explains_itself_with_examples() {
    fn check(command: &mut clap::Command, path: &str) {
        assert!(command.get_about().is_some(), "{path} says nothing about itself");
        for argument in
            command.get_arguments().filter(|argument| !["help", "version"].contains(&argument.get_id().as_str()))
        {
            assert!(argument.get_help().is_some(), "{path}: {} is not explained", argument.get_id());
        }
        for subcommand in command.get_subcommands_mut().filter(|one| one.get_name() != "help") {
            let path = format!("{path} {}", subcommand.get_name());
            check(subcommand, &path);
        }
    }
    let mut command = CommandLine::whole();
    check(&mut command, "pillion");
    for subcommand in command.get_subcommands_mut().filter(|subcommand| subcommand.get_name() != "help") {
        let help = subcommand.render_long_help().to_string();
        assert!(help.contains("Examples:"), "{} has no examples", subcommand.get_name());
    }
}

/// The words of a line as a shell takes them: single and double quotes, no escapes.
pub(super) fn words(line: &str) -> Vec<String> {
    let (mut words, mut quote, mut is_open) = (Vec::new(), None, false);
    for character in line.chars() {
        match (quote, character) {
            (Some(open), other) if open == other => quote = None,
            (None, '"' | '\'') => {
                quote = Some(character);
                if !is_open {
                    words.push(String::new());
                }
                is_open = true;
            }
            (None, ' ') => is_open = false,
            (_, other) => {
                if !is_open {
                    words.push(String::new());
                }
                is_open = true;
                words.last_mut().unwrap().push(other);
            }
        }
    }
    words
}

/// What stands in a document as a command: in backticks, or on an indented line, up to a pipe or a redirection.
fn commands_of(document: &str) -> Vec<String> {
    let inline = document.split('`').skip(1).step_by(2);
    let blocks = document.lines().filter_map(|line| line.strip_prefix("    "));
    let whole = inline.chain(blocks).map(str::trim).filter(|text| text.starts_with("pillion "));
    // Brackets stand around what may be left out.
    let whole =
        whole.map(|text| text.replace(" [", " ").replace(']', "").replace('\n', " ").replace(" POSITION", " 0:1"));
    whole.map(|text| text.split([';', '|', '>', '<']).next().unwrap().trim().to_owned()).collect()
}

/// tests/docs runs what stands in blocks and in the tables of docs/commands.md; what stands in the text is parsed here.
#[test]
fn every_command_in_the_documents_is_one() {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    let listed = std::fs::read_dir(format!("{root}/docs")).unwrap();
    let pages =
        listed.map(|entry| entry.unwrap().path()).filter(|path| path.extension().is_some_and(|end| end == "md"));
    let mut found = 0;
    for page in pages.chain([format!("{root}/README.md").into()]) {
        let commands = commands_of(&std::fs::read_to_string(&page).unwrap());
        let is_whole =
            |command: &&String| !["COMMAND", "OFFSET", "…", "--help"].iter().any(|part| command.contains(part));
        for command in commands.iter().filter(is_whole) {
            found += 1;
            if let Err(error) = CommandLine::try_parse_from(words(command)) {
                // A command's or a flag's name stands for it, without what it needs.
                let last = words(command).pop().unwrap();
                let is_name = words(command).len() <= 3 || last.starts_with('-');
                let lacks = [
                    ErrorKind::MissingRequiredArgument,
                    ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
                    ErrorKind::InvalidValue,
                ];
                assert!(is_name && lacks.contains(&error.kind()), "{}: {command}\n{error}", page.display());
            }
        }
    }
    assert!(found >= 100, "the pages have {found} commands");
}

#[test]
fn every_json_and_bootstrap_flag_has_its_short_form() {
    for (name, command) in commands("", &CommandLine::whole()) {
        for (id, short) in [("json", 'J'), ("bootstrap", 'b')] {
            let flag = command.get_arguments().find(|argument| argument.get_id() == id);
            assert!(flag.is_none_or(|flag| flag.get_short() == Some(short)), "pillion {name} lacks -{short}");
        }
    }
}

#[test]
fn an_error_has_its_cause_before_its_fix() {
    let cause = std::io::Error::other("Address already in use");
    let error = anyhow::Error::new(cause).context("cannot listen on h:1; choose another address");
    assert_eq!(
        failure_message(&error),
        "pillion: cannot listen on h:1: Address already in use; choose another address"
    );
}

#[test]
fn what_prints_something_prints_json_too() {
    fn check(command: &clap::Command, path: &str, without: &mut Vec<String>) {
        let subcommands: Vec<_> = command.get_subcommands().filter(|one| one.get_name() != "help").collect();
        let has_json = command.get_arguments().any(|argument| argument.get_id() == "json");
        if subcommands.is_empty() && !has_json {
            without.push(path.to_owned());
        }
        subcommands.iter().for_each(|one| check(one, format!("{path} {}", one.get_name()).trim(), without));
    }
    let mut without = Vec::new();
    check(&CommandLine::whole(), "", &mut without);
    // Those that run on, and those that write a file's content.
    let known = [
        "init",
        "add service",
        "add client",
        "run",
        "broker",
        "dev",
        "test wait",
        "test make-due",
        "demo",
        "console",
        "generate worker",
        "generate test-tables",
        "generate completions",
        "generate man",
    ];
    assert_eq!(without, known);
}

#[test]
fn the_help_lists_every_command_once() {
    let help = CommandLine::whole().render_help().to_string();
    for command in CommandLine::whole().get_subcommands().filter(|command| !command.is_hide_set()) {
        assert_eq!(help.matches(&format!("\n  {}  ", command.get_name())).count(), 1, "{command}\n{help}");
    }
}

#[test]
fn every_command_that_uses_a_deployment_takes_its_file() {
    let independent = ["demo", "version", "generate", "test", "profile", "security init", "config keys"];
    for (name, command) in commands("", &CommandLine::whole()) {
        let has_flag = command.get_arguments().any(|flag| flag.get_long() == Some("config"));
        assert!(has_flag || command.has_subcommands() || independent.iter().any(|it| name.starts_with(it)), "{name}");
    }
}
