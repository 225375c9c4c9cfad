//! Parses the files of `--env-file`. Tools disagree on whether `$NAME` is expanded in them, so that is refused.
//!
//! Errors never quote a line, because it may hold a key.

use std::collections::BTreeMap;

use protocol::workload::is_variable_name;

use super::text_file::LineError;

pub fn parse(text: &str) -> Result<BTreeMap<String, String>, LineError> {
    let mut variables = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let assignment = line.strip_prefix("export ").unwrap_or(line).split_once('=');
        let Some((name, value)) = assignment.filter(|(name, _)| is_variable_name(name.trim())) else {
            return Err(LineError::new(number, "write NAME=VALUE, with letters, digits and underscores in the name"));
        };
        let value = parse_value(value).map_err(|problem| LineError::new(number, problem))?;
        variables.insert(name.trim().to_owned(), value);
    }
    Ok(variables)
}

fn parse_value(written: &str) -> Result<String, &'static str> {
    let quote = written.trim_start().chars().next();
    let value = match quote {
        Some('“' | '‘' | '„') => return Err("the value has typographic quotes: write straight ones"),
        Some(quote @ ('"' | '\'')) => unquote(&written.trim_start()[1..], quote)?,
        _ => {
            let is_comment = |position: &usize| written[..*position].ends_with(char::is_whitespace);
            let end = written.match_indices('#').map(|(position, _)| position).find(is_comment);
            written[..end.unwrap_or(written.len())].trim().to_owned()
        }
    };
    let is_reference = |text: &str| text.starts_with(|first: char| first == '{' || first.is_ascii_alphabetic());
    if quote != Some('\'') && value.split('$').skip(1).any(is_reference) {
        return Err("variables are not expanded: write the value out, or put it in single quotes to keep the $");
    }
    Ok(value)
}

/// Reads the text after an opening quote.
fn unquote(text: &str, quote: char) -> Result<String, &'static str> {
    const UNCLOSED: &str = r"the closing quote is missing: keep a value on one line, with \n for a line break";
    let mut value = String::new();
    let mut letters = text.chars();
    loop {
        match letters.next().ok_or(UNCLOSED)? {
            letter if letter == quote => break,
            '\\' if quote == '"' => match letters.next().ok_or(UNCLOSED)? {
                'n' => value.push('\n'),
                escaped @ ('"' | '\\') => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            letter => value.push(letter),
        }
    }
    let rest = letters.as_str().trim_start();
    if rest.is_empty() || rest.starts_with('#') {
        Ok(value)
    } else {
        Err("text follows the closing quote: move it inside")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_quotes_comments_and_exports() {
        let text = "# keys\n\nexport A = 1 # one\nB=\"x # \\\"y\\\"\\n\"\nC='$HOME\\n'\nD=a#b=c\nE= # none\n";
        let values = Vec::from_iter(parse(text).unwrap().into_values());
        assert_eq!(values, ["1", "x # \"y\"\n", "$HOME\\n", "a#b=c", ""]);
    }

    #[test]
    fn errors_name_the_line_but_not_its_text() {
        for line in ["hunter2", "A B=hunter2", "A=\"hunter2", "A='a'hunter2", "A=${hunter2}/x", "A=“hunter2”"] {
            let error = parse(&format!("OK=1\n{line}\n")).unwrap_err();
            assert!(error.line == 2 && !error.problem.contains("hunter2"), "{error:?}");
        }
    }
}
