//! Groups the commands in `pillion --help`, which clap would print as one list.

use clap::Command;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Start a project", &["init", "generate", "dev", "test", "add", "setup", "run", "demo"]),
    ("Work with events", &["produce", "consume", "topic", "group", "timeline", "outbox", "subscription"]),
    ("Check and repair", &["status", "console", "doctor", "health", "dead-letter", "recover", "dismiss", "log"]),
    ("Deploy", &["config", "backup", "restore", "remove", "cluster", "broker", "cdc"]),
    ("Secure", &["security", "user", "acl", "quota", "profile"]),
    ("Other", &["bench", "version", "help"]),
];

/// `root` must be built, so that its commands have their descriptions.
pub(super) fn grouped(root: Command) -> Command {
    let (style, mut lists) = (root.get_styles().get_header(), String::new());
    for (heading, names) in GROUPS {
        let commands = names
            .iter()
            .filter_map(|name| Some(Command::new(name).about(root.find_subcommand(name)?.get_about()?.clone())));
        let mut group =
            Command::new("").disable_help_subcommand(true).subcommands(commands).help_template("{subcommands}");
        lists += &format!("{style}{heading}:{style:#}\n{}\n", group.render_help().ansi());
    }
    let options = format!("{style}Options:{style:#}\n{{options}}");
    root.help_template(format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{lists}{options}{{after-help}}"))
}
