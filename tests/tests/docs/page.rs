//! What stands in a page of the documentation: its blocks of commands, and what the comment before each says of it.
//!
//! Commands stand in fences: `sh` for commands alone, `console` for commands behind `$ ` with what they print. Whoever
//! reads the page sees no more of it; HTML comments say what the runner needs to know (see [`Way`] and [`Part`]). Invariant:
//! a line that looks like a command is in such a fence, or the page is complained of.

use std::collections::VecDeque;

/// Programs whose name at the start of a line makes it a command.
const PROGRAMS: [&str; 21] = [
    "pillion",
    "make",
    "kcat",
    "curl",
    "docker",
    "kubectl",
    "cargo",
    "systemctl",
    "apt",
    "apt-get",
    "git",
    "psql",
    "createdb",
    "tar",
    "cp",
    "bash",
    "python3",
    "java",
    "kill",
    "export",
    "mvn",
];

/// What is done with a block.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Way {
    /// `<!-- not run: REASON -->`.
    NotRun(String),
    /// Nothing said, or `<!-- run: exit N -->`: its last command ends with this code, those before with 0.
    ToTheEnd(i32),
    /// `<!-- run: goes on -->`: a pillion that serves until the page ends, or a `<!-- stop -->`.
    GoesOn,
    /// `<!-- run: until TEXT -->`: each of its commands prints the text, and is ended then.
    Until(String),
    /// `<!-- run: by PROGRAM -->`: the block is what that program reads, as SQL for psql.
    By(String),
}

/// What a page is to the one who runs it, in order.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Part {
    /// Of its first line, from 1.
    pub line: usize,
    pub content: Content,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Content {
    /// A fence `sh`, or one that a comment has run by another program.
    Script(String, Way),
    /// A fence `console`: commands, each with what it prints.
    Session(Vec<(String, Vec<String>)>, Way),
    /// `<!-- run: table, but A; B -->` and a table: its commands in backticks, without those that begin with A or B.
    Table(Vec<String>),
    /// A comment `first` with a script of its own, which readers do not see.
    Hidden(String),
    /// A comment `serve` or `serve HOST` with the command of a pillion that goes on, likewise; its broker is ready then, and
    /// is the one that the page calls HOST:9092.
    Serve(String, String),
    /// `<!-- stop -->`: the pillion that was started last is to end by SIGTERM, with exit code 0.
    Stop,
}

/// The parts of a page, or all that is wrong with it.
pub(crate) fn parts(text: &str) -> Result<Vec<Part>, Vec<String>> {
    let mut reader = Reader { lines: text.lines().enumerate().collect(), ..Reader::default() };
    while let Some((index, line)) = reader.lines.pop_front() {
        reader.line(index + 1, line);
    }
    reader.expect_no_comment();
    if reader.complaints.is_empty() { Ok(reader.parts) } else { Err(reader.complaints) }
}

#[derive(Default)]
struct Reader<'a> {
    lines: VecDeque<(usize, &'a str)>,
    /// The comment that waits for its block, and its line.
    comment: Option<(usize, String)>,
    after_blank: bool,
    parts: Vec<Part>,
    complaints: Vec<String>,
}

impl Reader<'_> {
    fn line(&mut self, number: usize, line: &str) {
        // Blocks and their comments may be indented, as part of a numbered list.
        let indentation = &line[..line.len() - line.trim_start().len()];
        if line.trim_start().starts_with("<!--") {
            self.comment_at(number, line.trim_start());
        } else if let Some(language) = line.trim_start().strip_prefix("```") {
            let code = self.take_while(|line| !line.trim_start().starts_with("```"));
            let code =
                Vec::from_iter(code.iter().map(|line| line.strip_prefix(indentation).unwrap_or(line).to_owned()));
            self.lines.pop_front();
            self.fence(number, language.trim(), &code);
        } else if line.starts_with('|') && self.comment.as_ref().is_some_and(|(_, text)| text.starts_with("run: table"))
        {
            let mut rows = vec![line.to_owned()];
            rows.extend(self.take_while(|line| line.starts_with('|')));
            let (_, comment) = self.comment.take().unwrap_or_default();
            let but: Vec<&str> =
                comment.split_once("but ").map(|(_, but)| but.split("; ").collect()).unwrap_or_default();
            let commands = rows.iter().flat_map(|row| row.split('`').skip(1).step_by(2));
            let is_run =
                |command: &&str| command.starts_with("pillion ") && !but.iter().any(|but| command.starts_with(but));
            self.push(number, Content::Table(commands.filter(is_run).map(str::to_owned).collect()));
        } else if line.starts_with("    ") && self.after_blank {
            let mut code = vec![line.to_owned()];
            code.extend(self.take_while(|line| line.starts_with("    ")));
            self.no_commands(number, &code);
        } else if !line.trim().is_empty() {
            self.expect_no_comment();
        }
        self.after_blank = line.trim().is_empty();
    }

    fn take_while(&mut self, belongs: impl Fn(&str) -> bool) -> Vec<String> {
        let mut taken = Vec::new();
        while let Some((_, line)) = self.lines.pop_front_if(|(_, line)| belongs(line)) {
            taken.push(line.to_owned());
        }
        taken
    }

    fn push(&mut self, line: usize, content: Content) {
        self.parts.push(Part { line, content });
    }

    fn comment_at(&mut self, number: usize, first: &str) {
        self.expect_no_comment();
        let mut text = first.to_owned();
        while !text.contains("-->") {
            let Some((_, line)) = self.lines.pop_front() else { break };
            text = format!("{text}\n{line}");
        }
        let inner = text.trim_start_matches("<!--").split("-->").next().unwrap_or_default().trim();
        if let Some(script) = inner.strip_prefix("first\n") {
            self.push(number, Content::Hidden(script.to_owned()));
        } else if let Some((name, script)) = inner.strip_prefix("serve").and_then(|rest| rest.split_once('\n')) {
            self.push(number, Content::Serve(name.trim().to_owned(), script.to_owned()));
        } else if inner == "project" {
            self.push(number, Content::Hidden(include_str!("project.sh").to_owned()));
        } else if inner == "stop" {
            self.push(number, Content::Stop);
        } else if inner.starts_with("run: ") || inner.starts_with("not run: ") {
            self.comment = Some((number, inner.to_owned()));
        }
    }

    fn expect_no_comment(&mut self) {
        if let Some((number, text)) = self.comment.take() {
            self.complaints.push(format!("line {number}: no block follows `{text}`"));
        }
    }

    fn fence(&mut self, number: usize, language: &str, code: &[String]) {
        let comment = self.comment.take();
        let way = match comment.as_ref().map(|(_, text)| way(text)) {
            None => Way::ToTheEnd(0),
            Some(Ok(way)) => way,
            Some(Err(complaint)) => return self.complaints.push(format!("line {number}: {complaint}")),
        };
        match language {
            "sh" => self.push(number, Content::Script(code.join("\n"), way)),
            "console" => match session(code) {
                Some(session) => self.push(number, Content::Session(session, way)),
                None => self.complaints.push(format!("line {number}: a `console` begins with `$ ` and a command")),
            },
            _ if comment.is_some() => self.push(number, Content::Script(code.join("\n"), way)),
            _ => self.no_commands(number, code),
        }
    }

    /// A block that is not run holds no commands.
    fn no_commands(&mut self, number: usize, code: &[String]) {
        if let Some(command) = code.iter().find(|line| is_command(line)) {
            let complaint = "stands in no fence `sh` or `console`, so it is neither run nor said not to be";
            self.complaints.push(format!("line {number}: `{}` {complaint}", command.trim()));
        }
    }
}

fn way(comment: &str) -> Result<Way, String> {
    if let Some(reason) = comment.strip_prefix("not run: ") {
        return Ok(Way::NotRun(reason.to_owned()));
    }
    let said = comment.strip_prefix("run: ").unwrap_or(comment);
    match said.split_once(' ') {
        Some(("goes", "on")) => Ok(Way::GoesOn),
        Some(("until", text)) => Ok(Way::Until(text.to_owned())),
        Some(("by", program)) => Ok(Way::By(program.to_owned())),
        Some(("exit", code)) => code.parse().map(Way::ToTheEnd).map_err(|_| format!("{code} is no exit code")),
        _ => Err(format!("`{comment}` is not known: `goes on`, `until TEXT`, `by PROGRAM`, `exit N`, `table`")),
    }
}

/// Whether the line's first word, behind a prompt and variables, is a program's name.
pub(crate) fn is_command(line: &str) -> bool {
    let mut words = line.trim().trim_start_matches("$ ").split_whitespace();
    let is_variable = |word: &&str| {
        word.split_once('=').is_some_and(|(name, _)| name.chars().all(|one| one.is_ascii_uppercase() || one == '_'))
    };
    let first = words.find(|word| !is_variable(word)).unwrap_or_default();
    PROGRAMS.contains(&first) || first.ends_with(".sh")
}

/// Commands, those of several lines put together, each with the lines that follow it.
fn session(code: &[String]) -> Option<Vec<(String, Vec<String>)>> {
    let mut session: Vec<(String, Vec<String>)> = Vec::new();
    for line in code {
        match (line.strip_prefix("$ "), session.last_mut()) {
            (Some(command), _) => session.push((command.to_owned(), Vec::new())),
            (None, Some((command, output))) if command.ends_with('\\') && output.is_empty() => {
                *command = format!("{command}\n{line}");
            }
            (None, Some((_, output))) => output.push(line.clone()),
            (None, None) => return None,
        }
    }
    Some(session)
}
