//! Reads a file of Java properties, as `spark-submit` writes it.

use std::collections::BTreeMap;

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// Returns the properties. Java takes any text for such a file.
pub fn parse(text: &str) -> BTreeMap<String, String> {
    let mut properties = BTreeMap::new();
    let mut lines = text.lines().map(|line| line.trim_start_matches(BLANKS));
    while let Some(first) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        let mut line = String::new();
        let mut part = first;
        // An odd number of backslashes continues the line.
        while (part.len() - part.trim_end_matches('\\').len()) % 2 == 1 {
            line += &part[..part.len() - 1];
            part = lines.next().unwrap_or_default();
        }
        line += part;
        let (key, value) = split(&line);
        properties.insert(unescape(key), unescape(value));
    }
    properties
}

fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|letter: char| {
        let ends_key = !is_escaped && (matches!(letter, '=' | ':') || BLANKS.contains(&letter));
        is_escaped = !is_escaped && letter == '\\';
        ends_key
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANKS))
}

fn unescape(text: &str) -> String {
    // Escapes are units of UTF-16, and two of them may be one character.
    let mut units: Vec<u16> = vec![];
    let mut letters = text.chars();
    while let Some(mut letter) = letters.next() {
        if letter == '\\' {
            letter = match letters.next() {
                Some('u') => {
                    let digits: String = letters.by_ref().take(4).collect();
                    units.push(u16::from_str_radix(&digits, 16).unwrap_or(0xfffd));
                    continue;
                }
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some(other) => other,
                None => break,
            };
        }
        units.extend_from_slice(letter.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_and_separators_are_read_as_in_java() {
        let text = "#Java properties\n! too\nurl=k8s\\://a\\:1\nk\\ \\=x = \\ two\\nlines\\\\\nlong: a,\\\n   b\nu \\u00fc\\uD83D\\uDE00ü\nempty\n";
        let expected = [("empty", ""), ("k =x", " two\nlines\\"), ("long", "a,b"), ("u", "ü😀ü"), ("url", "k8s://a:1")];
        assert_eq!(parse(text), expected.map(|(key, value)| (key.to_owned(), value.to_owned())).into());
    }
}
