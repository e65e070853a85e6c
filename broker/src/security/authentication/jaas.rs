//! Parses the value of `sasl.jaas.config`: `CLASS FLAG NAME=VALUE …;`, once for each login module.

use std::iter::Peekable;
use std::str::Chars;

/// A login module with its options.
pub struct LoginModule {
    /// The name of the Java class.
    pub class: String,
    /// The names and values, in order.
    pub options: Vec<(String, String)>,
}

impl LoginModule {
    pub(super) fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

#[derive(PartialEq)]
enum Token {
    Text(String),
    Equals,
    Semicolon,
}

/// Parses the login modules. An error never quotes the text, which holds passwords.
///
/// # Errors
/// The reason why the text is malformed.
pub fn parse(text: &str) -> Result<Vec<LoginModule>, &'static str> {
    // Java refuses `name=a//b;`, because the comment hides the semicolon. Then the slashes belong to the value.
    modules(text, false).or_else(|problem| modules(text, true).map_err(|_| problem))
}

fn modules(text: &str, has_slashes_in_values: bool) -> Result<Vec<LoginModule>, &'static str> {
    let tokens = tokens(text, has_slashes_in_values)?;
    let Some((Token::Semicolon, tokens)) = tokens.split_last() else {
        return Err("a login module must end with a semicolon");
    };
    tokens.split(|token| *token == Token::Semicolon).map(module).collect()
}

fn module(tokens: &[Token]) -> Result<LoginModule, &'static str> {
    let [Token::Text(class), Token::Text(flag), options @ ..] = tokens else {
        return Err("expected a login module's class, followed by `required`");
    };
    if !["required", "requisite", "sufficient", "optional"].iter().any(|known| known.eq_ignore_ascii_case(flag)) {
        return Err("expected required, requisite, sufficient or optional after the login module's class");
    }
    let option = |tokens: &[Token]| match tokens {
        [Token::Text(name), Token::Equals, Token::Text(value)] => Ok((name.clone(), value.clone())),
        _ => Err("expected options of the form NAME=\"VALUE\""),
    };
    Ok(LoginModule { class: class.clone(), options: options.chunks(3).map(option).collect::<Result<_, _>>()? })
}

fn tokens(text: &str, has_slashes_in_values: bool) -> Result<Vec<Token>, &'static str> {
    let (mut tokens, mut characters) = (Vec::new(), text.chars().peekable());
    // Java refuses a `#` comment. Here it disables the options on the rest of its line.
    let mut is_disabled = false;
    while let Some(character) = characters.next() {
        let length = tokens.len();
        match character {
            '#' if tokens.last() != Some(&Token::Equals) => is_disabled = true,
            '\n' | '\r' => is_disabled = false,
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::Semicolon),
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut characters, character)?)),
            '/' if characters.next_if_eq(&'*').is_some() => {
                while characters.next().ok_or("a comment is not closed")? != '*'
                    || characters.next_if_eq(&'/').is_none()
                {}
            }
            // In Java a single slash starts a comment too. An unquoted path, which Java refuses, stays a value.
            '/' if characters.peek() == Some(&'/') || tokens.last() != Some(&Token::Equals) => {
                while characters.next_if(|next| !matches!(next, '\n' | '\r')).is_some() {}
            }
            _ if character.is_whitespace() => {}
            _ => {
                let mut word = String::from(character);
                let is_word = |next: &char| !next.is_whitespace() && !"=;\"'".contains(*next);
                let keeps_slashes = has_slashes_in_values && tokens.last() == Some(&Token::Equals);
                let continues =
                    |mut rest: Peekable<Chars<'_>>| keeps_slashes && rest.nth(2).is_some_and(|it| is_word(&it));
                while (!starts_comment(characters.clone()) || continues(characters.clone()))
                    && let Some(next) = characters.next_if(is_word)
                {
                    word.push(next);
                }
                tokens.push(Token::Text(word));
            }
        }
        if is_disabled && character != ';' {
            tokens.truncate(length);
        }
    }
    Ok(tokens)
}

fn starts_comment(mut characters: impl Iterator<Item = char>) -> bool {
    characters.next() == Some('/') && matches!(characters.next(), Some('/' | '*'))
}

/// Reads up to the closing quote, with the escapes of Java's `StreamTokenizer`.
fn quoted(characters: &mut Peekable<Chars<'_>>, quote: char) -> Result<String, &'static str> {
    const UNCLOSED: &str = "a quoted value is not closed";
    let mut text = String::new();
    loop {
        text.push(match characters.next().ok_or(UNCLOSED)? {
            '\\' => match characters.next().ok_or(UNCLOSED)? {
                'a' => '\x07',
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\x0b',
                first @ '0'..='7' => {
                    let rest = std::iter::from_fn(|| characters.next_if(|next| next.is_digit(8)));
                    let digits = std::iter::once(first).chain(rest.take(if first <= '3' { 2 } else { 1 }));
                    char::from(digits.fold(0, |code, digit| code * 8 + (digit as u8 - b'0')))
                }
                other => other,
            },
            character if character == quote => return Ok(text),
            character => character,
        });
    }
}
