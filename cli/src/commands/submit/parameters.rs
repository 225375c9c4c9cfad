//! Parses the files of `--parameters`: a table with a header, or JSON Lines. Values stay as they are written, so `1e-4`
//! and `007` reach the program unchanged.

use std::collections::{BTreeMap, BTreeSet};

use protocol::workload::{Parameters, is_variable_name};
use serde_json::value::RawValue;

use super::text_file::LineError;

/// Returns the parameters of at least one task.
pub fn parse(text: &str) -> Result<Vec<Parameters>, LineError> {
    let rows = if text.trim_start().starts_with(['{', '[']) { json_lines(text)? } else { table(text)? };
    if rows.is_empty() {
        return Err(LineError::new(1, "it has no tasks: write a line with the names, and then a line for each task"));
    }
    Ok(rows)
}

fn check_names<'a>(line: usize, names: impl Iterator<Item = &'a str>) -> Result<(), LineError> {
    let mut seen = BTreeSet::new();
    for name in names {
        let problem = if !is_variable_name(name) {
            "can't name a variable: use letters, digits and underscores, such as LEARNING_RATE"
        } else if !seen.insert(name) {
            "names two columns: rename one"
        } else {
            continue;
        };
        return Err(LineError::new(line, format!("{:?} {problem}", String::from_iter(name.chars().take(60)))));
    }
    Ok(())
}

fn json_lines(text: &str) -> Result<Vec<Parameters>, LineError> {
    let mut rows: Vec<Parameters> = vec![];
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let object: BTreeMap<String, &RawValue> = serde_json::from_str(line).map_err(|error| {
            let remedy = r#"write one JSON object on each line, such as {"LR": 0.1}"#;
            LineError::new(number, format!("column {} is invalid: {remedy}", error.column().max(1)))
        })?;
        check_names(number, object.keys().map(String::as_str))?;
        if rows.first().is_some_and(|first| !first.keys().eq(object.keys())) {
            return Err(LineError::new(number, "it has other names than the first line: give all tasks the same"));
        }
        let as_text = |value: &RawValue| match serde_json::from_str::<Option<String>>(value.get()) {
            Ok(text) => text.unwrap_or_default(),
            Err(_) => value.get().to_owned(),
        };
        rows.push(object.into_iter().map(|(name, value)| (name, as_text(value))).collect());
    }
    Ok(rows)
}

fn table(text: &str) -> Result<Vec<Parameters>, LineError> {
    // A name has none of these, so the first in the header is the delimiter.
    let header = text.trim_start().lines().next().unwrap_or_default().trim_end();
    let delimiter = header.bytes().find(|byte| b",;\t".contains(byte)).unwrap_or(b',');
    let mut reader = csv::ReaderBuilder::new();
    reader.delimiter(delimiter).has_headers(false).flexible(true).trim(csv::Trim::All);
    let mut names = None;
    let mut rows = vec![];
    for record in reader.from_reader(text.as_bytes()).records() {
        let record = record.map_err(|error| LineError::new(1, error.to_string()))?;
        // The reader's position is before the empty lines that it has skipped.
        let line = record.position().map_or(1, |start| {
            start.line() as usize + text.bytes().skip(start.byte() as usize).take_while(|byte| *byte == b'\n').count()
        });
        // Spreadsheets export empty rows and columns, and Excel may begin with the delimiter.
        if record.iter().all(str::is_empty) || (names.is_none() && &record[0] == "sep=") {
            continue;
        }
        if let Some(names) = &names {
            rows.push(row(names, &record, delimiter).map_err(|problem| LineError::new(line, problem))?);
        } else {
            check_names(line, record.iter().filter(|name| !name.is_empty()))?;
            names = Some(record);
        }
    }
    Ok(rows)
}

fn row(names: &csv::StringRecord, values: &csv::StringRecord, delimiter: u8) -> Result<Parameters, String> {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let mut parameters = Parameters::new();
    for column in 0..names.len().max(values.len()) {
        let (name, value) = match (names.get(column).unwrap_or_default(), values.get(column)) {
            ("", None | Some("")) => continue,
            ("", Some(_)) => {
                return Err(format!("column {} has no name: add one, or quote values that have commas", column + 1));
            }
            (name, None) => return Err(format!("it has no value for {name}: add one, which may be empty")),
            (name, Some(value)) => (name, value),
        };
        // After a stray quote, the reader takes all further rows for one value.
        if value.contains('\n') {
            return Err(format!("{name} has no closing quote: add one, or use JSON Lines for text with line breaks"));
        }
        let mantissa = value.trim_start_matches('-').split(['e', 'E']).next().unwrap_or_default();
        if delimiter == b';'
            && mantissa.split_once(',').is_some_and(|(whole, part)| is_digits(whole) && is_digits(part))
        {
            return Err(format!(
                "{name} is {value}, with a decimal comma: write a point, or use JSON Lines for a list"
            ));
        }
        parameters.insert(name.to_owned(), value.to_owned());
    }
    Ok(parameters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_formats_keep_the_written_values() {
        for text in [
            "LR,NAME\n1e-4,\"a, b\"\n0.10,\n",
            "sep=;\nLR; NAME;\n1e-4; a, b;\n;;\n0.10;;\n",
            "\nNAME\tLR\na, b\t1e-4\n\t0.10",
            "{\"LR\": 1e-4, \"NAME\": \"a, b\"}\n\n{\"NAME\": null, \"LR\": 0.10}\n",
        ] {
            let values = Vec::from_iter(parse(text).unwrap().into_iter().flat_map(Parameters::into_values));
            assert_eq!(values, ["1e-4", "a, b", "0.10", ""], "{text}");
        }
    }

    #[test]
    fn errors_name_their_line() {
        for (text, line, problem) in [
            ("LR\n", 1, "no tasks"),
            ("0.1,32\n0.2,64\n", 1, "can't name a variable"),
            ("A,A\n1,2\n", 1, "two columns"),
            ("A,B\n1,2\n\n3\n", 4, "no value for B"),
            ("A\n0,1\n", 2, "column 2 has no name"),
            ("A;B\n0,1;2\n", 2, "decimal comma"),
            ("A\n\"x\ny\nz\n", 2, "closing quote"),
            ("{\"A\": 1}\n{\"B\": 1}\n", 2, "other names"),
            ("[{\"A\": 1}]", 1, "one JSON object on each line"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.line == line && error.problem.contains(problem), "{text}: {error:?}");
        }
    }
}
