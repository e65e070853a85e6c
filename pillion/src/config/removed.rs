//! The settings that no longer exist, and the step that each needs.

use super::keys;

const DEFAULTS: &str = "defaults";

const REMOVED: [(&str, &str); 8] = [
    (
        DEFAULTS,
        "pillion has one set of defaults, which differs from those of 0.3 and 0.4. Take the upgrade steps for earlier releases \
         in CHANGELOG.md, and then remove this setting",
    ),
    (
        "backup.slot.copies",
        "this setting no longer exists, so remove it. If a service sends logical messages or deletes its outbox rows, set \
         on.gap=stop instead, so that every backup keeps a copy of its slot",
    ),
    (
        "cluster.security.protocol",
        "this setting no longer exists, so remove it, together with any certificates that only the members used. Members \
         always encrypt their connections. If it was SSL, stop all members for this upgrade",
    ),
    (
        "group.added.partitions.reset",
        "this setting no longer exists, so remove it. A group always starts at the first record of an added partition",
    ),
    (
        "on.partitions.changed",
        "this setting no longer exists, so remove it. Keys stay in their partitions when a topic gains some. To move them once \
         the readers have caught up, set topic.key.partitions=current",
    ),
    (
        "outbox.retention.basis",
        "this setting no longer exists, so remove it. outbox.retention.ms always counts from a row's publication",
    ),
    (
        "resync.max.bytes",
        "this setting no longer exists, so remove it. A table is resynchronized whenever the brokers' disks have room for it. \
         To decide each time yourself, set resync.mode=report",
    ),
    (
        "ui.unlisted.hosts",
        "this setting no longer exists, so remove it. Add the names under which the console is reached to ui.allowed.hosts",
    ),
];

/// The warning for the line that `pillion init` of release 0.5.0 wrote. That line shows that the file has not been upgraded.
pub(super) fn warning(key: &str, value: &str) -> Option<&'static str> {
    (key == DEFAULTS && matches!(value.trim(), "0.5" | "0.5.0")).then_some(
        "this line of release 0.5.0 has no effect, so remove it. Also remove that release's line on.error = \"dead-letter\", \
         which lets later events overtake one that cannot be published. CHANGELOG.md has all upgrade steps",
    )
}

/// The name and the error of a removed key, which may be in a connector's section.
pub(super) fn find(key: &str) -> Option<(&'static str, &'static str)> {
    let key = super::named::split(key).map_or(key, |(_, own)| own);
    REMOVED.iter().find(|(removed, _)| *removed == key).copied()
}

/// The removed key that an environment variable stands for, also as a connector's own setting.
pub(super) fn key_of_variable(name: &str) -> Option<&'static str> {
    REMOVED.iter().map(|(key, _)| *key).find(|key| {
        let variable = keys::environment_name(key);
        name == variable
            || name.starts_with("PILLION_CONNECTOR_") && name.ends_with(variable.trim_start_matches("PILLION"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Layers, Part};

    /// The problems of one assignment in a file, a variable and a flag.
    fn problems(key: &str, value: &str) -> [String; 3] {
        let file = tempfile::NamedTempFile::with_suffix(".toml").unwrap();
        std::fs::write(&file, format!("{key} = '{value}'")).unwrap();
        let mut layers: [Layers; 3] = Default::default();
        layers[0].add_file(file.path());
        layers[1].add_environment([(keys::environment_name(key), value.to_owned())].into_iter());
        layers[2].add_set(&format!("{key}={value}"), &[Part::Process]);
        layers.map(|layers| layers.finish().err().map(|error| error.to_string()).unwrap_or_default())
    }

    #[test]
    fn a_removed_setting_is_refused_with_its_step_wherever_it_is_given() {
        for (key, step) in REMOVED {
            assert!(keys::find(key).is_none(), "{key}");
            for problem in problems(key, "0.4") {
                assert!(problem.starts_with(key) || problem.contains(&format!(" {key} (")), "{problem}");
                assert!(problem.contains(step), "{problem}");
            }
        }
        let [in_file, in_variable, _] = problems("connector.orders.outbox.retention.basis", "timestamp");
        assert!(in_file.contains("so remove it") && in_variable.contains("so remove it"), "{in_file} {in_variable}");
    }

    #[test]
    fn the_line_of_release_0_5_0_is_accepted_with_its_upgrade_step() {
        assert_eq!(problems("defaults", "0.5"), ["", "", ""]);
        let mut layers = Layers::default();
        layers.add_set("defaults=0.5", &[Part::Process]);
        let warnings = layers.warnings();
        assert!(matches!(&warnings[..], [only] if only.contains("on.error = \"dead-letter\"")), "{warnings:?}");
    }
}
