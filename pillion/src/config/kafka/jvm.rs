//! The system properties that a Kafka broker's JVM would get from the environment, and Java's `${name}` for them.

use std::collections::BTreeMap;

use super::Property;

/// The variable that Kafka documents for these options.
pub(super) const KAFKA_OPTS: &str = "KAFKA_OPTS";

/// The variables with JVM options, in rising order of precedence. Kafka's scripts split theirs at spaces and keep any
/// quotes, while the JVM removes the quotes from its own.
const VARIABLES: [&str; 10] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    KAFKA_OPTS,
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

/// The values of the `-DNAME=VALUE` options by name, each with its variable.
pub(super) struct SystemProperties(BTreeMap<String, Property>);

impl SystemProperties {
    pub(super) fn of(variables: &BTreeMap<String, String>) -> Self {
        let mut properties = BTreeMap::new();
        for (variable, options) in VARIABLES.iter().filter_map(|name| variables.get_key_value(*name)) {
            for option in words(options, variable.contains("JAVA_")) {
                // The list form of a compose file leaves the quotes around a whole value.
                let option = if option.starts_with(QUOTES) { option.trim_matches(QUOTES) } else { &option };
                let Some(definition) = option.strip_prefix("-D") else { continue };
                let (name, value) = definition.split_once('=').unwrap_or((definition, ""));
                properties.insert(name.to_owned(), Property { name: variable.clone(), value: value.to_owned() });
            }
        }
        Self(properties)
    }

    /// The path of the JAAS file.
    pub(super) fn jaas_file(&self) -> Option<Property> {
        let Property { name, value } = self.0.get("java.security.auth.login.config")?;
        // A second `=` tells Java to read no other file.
        let path = value.trim_start_matches('=').trim_matches(QUOTES);
        let path = path.strip_prefix("file://").or_else(|| path.strip_prefix("file:")).unwrap_or(path);
        Some(Property { name: name.clone(), value: self.expand(path).unwrap_or_else(|| path.to_owned()) })
    }

    /// Replaces each `${name}` once, as Java does; `${{…}}` and an unclosed `${` stay. Returns `None` if a property is
    /// not defined, or the result is empty or too long for a password or a path.
    pub(super) fn expand(&self, text: &str) -> Option<String> {
        const BYTES_MAX: usize = 8 << 10;
        let (mut expanded, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once("${") {
            let is_literal = after.starts_with('{');
            let Some((name, after)) = after.split_once(if is_literal { "}}" } else { "}" }) else { break };
            match name {
                _ if is_literal => expanded.extend([before, "${", name, "}}"]),
                "/" => expanded.extend([before, "/"]),
                _ => expanded.extend([before, &self.0.get(name)?.value]),
            }
            rest = after;
            if expanded.len() > BYTES_MAX {
                return None;
            }
        }
        Some(expanded + rest).filter(|expanded| !expanded.is_empty() || text.is_empty())
    }
}

const QUOTES: [char; 2] = ['"', '\''];

fn words(options: &str, removes_quotes: bool) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    for character in options.chars().chain([' ']) {
        match quote {
            Some(open) if character == open => quote = None,
            None if removes_quotes && QUOTES.contains(&character) => quote = Some(character),
            None if character.is_ascii_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(character),
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(variables: &[(&str, &str)]) -> SystemProperties {
        SystemProperties::of(&variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn the_path_is_found_among_other_options() {
        let path = |options| properties(&[(KAFKA_OPTS, options)]).jaas_file().map(|file| file.value);
        assert_eq!(path("-Xmx1G -Djava.security.auth.login.config=/a -Da=b").as_deref(), Some("/a"));
        assert_eq!(path("\"-Djava.security.auth.login.config==file:/a\"").as_deref(), Some("/a"));
        assert_eq!(path("-Da=b"), None);
    }

    #[test]
    fn placeholders_are_expanded_once_from_the_last_definition() {
        let properties =
            properties(&[("JAVA_TOOL_OPTIONS", "-Da=early -Db='x y'"), (KAFKA_OPTS, "-Da=1 -Dc='${a}' -Dempty")]);
        for (text, expected) in [
            ("${a}${/}${b}", Some("1/x y")),
            ("${c}", Some("'${a}'")),
            ("${{a}}${a}${a", Some("${{a}}1${a")),
            ("x${unset}", None),
            ("${empty}", None),
        ] {
            assert_eq!(properties.expand(text).as_deref(), expected, "{text}");
        }
    }
}
