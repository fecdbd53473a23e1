//! Extracts code blocks from Markdown and compares them with command output.

use std::path::Path;

/// A heading and the code blocks under it.
pub(super) struct Section {
    pub(super) heading: String,
    pub(super) blocks: Vec<CodeBlock>,
}

pub(super) struct CodeBlock {
    pub(super) language: String,
    pub(super) text: String,
}

impl CodeBlock {
    /// Returns whether the block contains the expected output of the preceding commands.
    pub(super) fn is_output(&self) -> bool {
        matches!(&*self.language, "json" | "text")
    }

    pub(super) fn is_error(&self) -> bool {
        self.text.starts_with("error: ") || self.text.contains("\"code\":")
    }

    /// Checks that `output` contains the block's text, ignoring IDs, numbers, and timestamps.
    pub(super) fn compare(&self, output: &str) -> Result<(), String> {
        let mut output = stable_words(output);
        // Documented JSON is abbreviated, so allow other fields in between.
        let parts: Vec<Vec<&str>> = match &*self.language {
            "json" => stable_words(&self.text)
                .into_iter()
                .map(|word| vec![word])
                .collect(),
            _ => self
                .text
                .lines()
                .map(stable_words)
                .filter(|line| !line.is_empty())
                .collect(),
        };
        for part in parts {
            let start = output.windows(part.len()).position(|words| words == part);
            let start = start.ok_or_else(|| format!("The page shows {:?}.", part.join(" ")))?;
            // Consume each match. Lines may appear in any order, because any node can be the
            // leader.
            output.splice(start..start + part.len(), [""]);
        }
        Ok(())
    }
}

pub(super) fn parse_sections(page: &Path) -> Vec<Section> {
    let mut sections = vec![Section {
        heading: String::new(),
        blocks: Vec::new(),
    }];
    let mut open_fence_indent = None;
    for line in std::fs::read_to_string(page).expect("page exists").lines() {
        let text = line.trim_start();
        let blocks = &mut sections.last_mut().expect("the list is never empty").blocks;
        match (text.strip_prefix("```"), open_fence_indent) {
            (Some(language), None) => {
                blocks.push(CodeBlock {
                    language: language.to_owned(),
                    text: String::new(),
                });
                open_fence_indent = Some(line.len() - text.len());
            }
            (Some(_), Some(_)) => open_fence_indent = None,
            (None, Some(indent)) => {
                blocks.last_mut().expect("a block is open").text +=
                    &format!("{}\n", line.get(indent..).unwrap_or_default())
            }
            (None, None) if text.starts_with('#') => {
                sections.push(Section {
                    heading: text.trim_start_matches(['#', ' ']).to_owned(),
                    blocks: Vec::new(),
                });
            }
            (None, None) => {}
        }
    }
    sections
}

/// Splits a block into newline-terminated commands, honoring backslash continuations.
pub(super) fn split_commands(text: &str) -> Vec<String> {
    let mut commands: Vec<String> = Vec::new();
    for line in text.lines() {
        match commands
            .last_mut()
            .filter(|command| command.ends_with("\\\n"))
        {
            Some(command) => *command += &format!("{line}\n"),
            None => commands.push(format!("{}\n", line.trim_start())),
        }
    }
    commands.retain(|command| !command.trim().is_empty());
    commands
}

/// Returns the words that are the same in every run. Words that could be hex IDs are excluded.
fn stable_words(text: &str) -> Vec<&str> {
    let is_word = |word: &&str| {
        word.len() > 2
            && word
                .bytes()
                .all(|byte| matches!(byte, b'a'..=b'z' | b'_' | b'-'))
            && word.bytes().any(|byte| matches!(byte, b'g'..=b'z'))
    };
    text.split(|c: char| c.is_whitespace() || "{}[]():;,\"`'=".contains(c))
        .map(|word| word.trim_matches('.'))
        .filter(is_word)
        .collect()
}
