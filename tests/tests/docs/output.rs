//! Holds what a command prints against what its page shows, in what is stable.
//!
//! `…` stands for any text in its line, alone in a line for any lines. Times, hexadecimal ids and checksums, and numbers of
//! four digits and more count as a time, an id, a number, whatever they are; blanks as one blank, however many.

/// `shown` in the page, `printed` by the command.
pub(crate) fn is_as_shown(shown: &[String], printed: &str) -> bool {
    let shown: Vec<String> = shown.iter().map(|line| stable(line)).filter(|line| !line.is_empty()).collect();
    let printed: Vec<String> =
        printed.lines().filter(|line| !is_wait_notice(line)).map(stable).filter(|line| !line.is_empty()).collect();
    lines_match(&shown, &printed)
}

/// `--wait` prints these only if it has to wait, which depends on timing.
fn is_wait_notice(line: &str) -> bool {
    line.starts_with("Waiting for ") && line.ends_with("...")
}

fn lines_match(shown: &[String], printed: &[String]) -> bool {
    match shown.split_first() {
        None => printed.is_empty(),
        Some((first, rest)) if first == "…" => {
            (0..=printed.len()).any(|skipped| lines_match(rest, &printed[skipped..]))
        }
        Some((first, rest)) => {
            printed.split_first().is_some_and(|(line, more)| line_matches(first, line) && lines_match(rest, more))
        }
    }
}

fn line_matches(shown: &str, printed: &str) -> bool {
    let mut pieces = shown.split('…').map(str::trim);
    let first = pieces.next().unwrap_or_default();
    let Some(mut rest) = printed.strip_prefix(first) else { return false };
    let mut last = None;
    for piece in pieces {
        let Some(at) = rest.find(piece) else { return false };
        rest = &rest[at + piece.len()..];
        last = Some(piece);
    }
    last.map_or(rest.is_empty(), |piece| piece.is_empty() || rest.is_empty() || printed.ends_with(piece))
}

/// The line with what differs from run to run replaced.
fn stable(line: &str) -> String {
    let line = line.split_whitespace().collect::<Vec<_>>().join(" ");
    let (mut text, mut rest) = (String::new(), line.as_str());
    while let Some(first) = rest.chars().next() {
        let time = length_of(rest, |one| one.is_ascii_digit() || "-T:.Z+".contains(one));
        let word = length_of(rest, |one| one.is_ascii_alphanumeric());
        if is_time(&rest[..time]) {
            text.push_str("TIME");
            rest = &rest[time..];
        } else if word > 0 {
            text.push_str(stable_word(&rest[..word]));
            rest = &rest[word..];
        } else {
            text.push(first);
            rest = &rest[first.len_utf8()..];
        }
    }
    text
}

fn length_of(text: &str, belongs: impl Fn(char) -> bool) -> usize {
    text.find(|one| !belongs(one)).unwrap_or(text.len())
}

fn is_time(text: &str) -> bool {
    text.len() >= 19
        && text.is_char_boundary(11)
        && text[..11].ends_with('T')
        && text[..4].bytes().all(|one| one.is_ascii_digit())
}

fn stable_word(word: &str) -> &str {
    // One word for both: one checksum in forty happens to be all digits.
    let is_decimal = word.len() >= 4 && word.bytes().all(|one| one.is_ascii_digit());
    let is_hexadecimal = word.len() >= 8 && word.bytes().all(|one| one.is_ascii_hexdigit());
    if is_decimal || is_hexadecimal { "NUMBER" } else { word }
}

#[test]
fn what_is_stable_is_held_and_what_is_not_is_let_pass() {
    for (shown, printed, is_same) in [
        ("ready", "ready\n", true),
        ("ready", "not ready\n", false),
        ("ready", "Waiting for topic orders to be created...\nready\n", true),
        ("ready", "ready\nmore\n", false),
        ("ready\n…", "ready\nmore\nand more\n", true),
        ("…\nlast", "first\nsecond\nlast\n", true),
        ("…\nlast", "first\n", false),
        ("a  b   12", "a b 12", true),
        ("a b 12", "a b 13", false),
        ("34737 bytes at 2026-11-30T08:15:11.951Z", "1234 bytes at 2027-01-01T00:00:00Z", true),
        ("checksum 0f73eb4a right", "checksum 12345678 right", true),
        ("checksum 0f73eb4a right", "checksum missing right", false),
        ("checksum 0f73eb4a right", "checksum 123abc78 right", true),
        ("error: …", "error: whatever", true),
        ("a … c", "a b c", true),
        ("a … c", "a b d", false),
    ] {
        let shown_lines: Vec<String> = shown.lines().map(str::to_owned).collect();
        assert_eq!(is_as_shown(&shown_lines, printed), is_same, "{shown:?} and {printed:?}");
    }
}
