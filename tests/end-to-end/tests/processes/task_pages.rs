//! Reads the code blocks of the pages in `docs/tasks`, so that tests run what the manual shows.

use anyhow::{Context, ensure};

use super::deploy::folder;

/// Returns all code blocks of a page in one language.
pub fn examples(page: &str, language: &str) -> anyhow::Result<Vec<String>> {
    Ok(code_blocks(&read(page)?, language))
}

/// Returns the first code block of a page that contains this text.
pub fn example_with(page: &str, language: &str, text: &str) -> anyhow::Result<String> {
    let example = examples(page, language)?.into_iter().find(|example| example.contains(text));
    example.with_context(|| format!("{page} has no {language} block with {text:?}"))
}

/// Returns the shell blocks between a heading and the next one, as one script.
pub fn commands(page: &str, heading: &str) -> anyhow::Result<String> {
    blocks(page, heading, "sh")
}

/// Returns the blocks in one language between a heading and the next one, as one text.
pub fn blocks(page: &str, heading: &str, language: &str) -> anyhow::Result<String> {
    let text = read(page)?;
    let (_, rest) = text.split_once(&format!("{heading}\n")).with_context(|| format!("{page} lacks {heading:?}"))?;
    let section = rest.split("\n##").next().unwrap_or(rest);
    let found = code_blocks(section, language);
    ensure!(!found.is_empty(), "{page} has no {language} block after {heading:?}");
    Ok(found.join("\n"))
}

fn read(page: &str) -> std::io::Result<String> {
    std::fs::read_to_string(folder().join("../docs/tasks").join(page))
}

/// Returns the blocks in one language, without the indentation that they have in numbered steps.
fn code_blocks(text: &str, language: &str) -> Vec<String> {
    let all_blocks = text.split("```").skip(1).step_by(2);
    all_blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).map(unindent).collect()
}

/// Removes the indentation of the closing fence from each line.
fn unindent(block: &str) -> String {
    let (body, indentation) = block.rsplit_once('\n').unwrap_or((block, ""));
    let lines: Vec<&str> = body.lines().map(|line| line.strip_prefix(indentation).unwrap_or(line)).collect();
    lines.join("\n")
}
