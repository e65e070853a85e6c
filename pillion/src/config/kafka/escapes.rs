//! The value that Kafka reads when an image copies a variable into `server.properties`, where Java's escapes apply.

use pillion_broker::parse_jaas;
use pillion_trace_context::java_properties;

use super::{Property, Translation};

const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
/// The keys whose later lines would grant access that Kafka does not grant.
const SINGLE_LINE: [&str; 3] = ["super.users", MAPPING_RULES, "sasl.oauthbearer.expected.audience"];

impl Translation {
    /// Replaces the escapes in a variable's value. A value that Kafka could not use stays as it is, with a warning.
    pub(super) fn unescape(&mut self, key: &str, Property { name, value }: &mut Property) {
        let Line { text, escaped, has_line_break } = Line::of(value);
        let is_dropped = |next: &char| !"\\tnrfu:=#! \"\r\n".contains(*next);
        if has_line_break {
            let message = format!("{name} has several lines, of which Kafka reads the first; end the others with \\");
            let is_refused = SINGLE_LINE.iter().any(|single| key.ends_with(single));
            if is_refused { self.problems.push(message) } else { self.warnings.push(message) }
        }
        if key.ends_with(MAPPING_RULES) {
            // A rule that stops matching changes the names of users, and with them the ACLs that deny them.
            if escaped.iter().any(|next| is_dropped(next) && next.is_alphanumeric()) {
                return self.problems.push(format!(r"{name}: Kafka drops the backslash of \w, \s or \d; write \\"));
            }
            if name.starts_with("KAFKA_CFG_") && value.contains(r"\\\") {
                let fix = r"write each backslash of the rule as \\";
                return self.problems.push(format!("{name}: Bitnami's versions differ in how they unescape it; {fix}"));
            }
        }
        let unescaped = java_properties(&format!("key={text}")).flatten().next().map(|(_, value)| value);
        let is_usable = |unescaped: &String| match key.rsplit('.').next() {
            // A wrong one prevents the start, and admits nobody.
            Some("password" | "location" | "dir" | "dirs") => escaped.iter().all(|next| *next == '\\'),
            _ => !key.ends_with("sasl.jaas.config") || parse_jaas(unescaped).is_ok() || parse_jaas(value).is_err(),
        };
        let Some(unescaped) = unescaped.filter(is_usable) else {
            return self.warnings.push(format!(r"{name} keeps a backslash that Kafka reads as an escape; write \\"));
        };
        if escaped.iter().any(is_dropped) {
            self.warnings.push(format!(r"{name} has a backslash that is dropped, as in Kafka; write \\ to keep it"));
        }
        unescaped.trim().clone_into(value);
    }
}

/// A value as one logical line of a properties file.
struct Line {
    text: String,
    /// The characters that follow an escaping backslash; NUL for the end of the value.
    escaped: Vec<char>,
    /// Whether a line ends without a backslash. `text` has an escape for that line break.
    has_line_break: bool,
}

impl Line {
    fn of(value: &str) -> Self {
        let mut line = Self { text: String::new(), escaped: Vec::new(), has_line_break: false };
        let value = value.replace("\r\n", "\n");
        let mut characters = value.chars();
        while let Some(character) = characters.next() {
            match character {
                '\\' => {
                    let next = characters.next();
                    line.text.extend(next.into_iter().flat_map(|next| ['\\', next]));
                    line.escaped.push(next.unwrap_or('\0'));
                }
                '\n' | '\r' => {
                    line.text.push_str("\\n");
                    line.has_line_break = true;
                }
                _ => line.text.push(character),
            }
        }
        line
    }
}
