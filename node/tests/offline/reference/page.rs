//! Builds a Markdown page.

const WIDTH_MAX: usize = 120;

pub(super) struct Page {
    blocks: Vec<String>,
}

impl Page {
    /// Starts a page with a notice that it is generated from `source`.
    pub(super) fn new(title: &str, source: &str) -> Self {
        let notice =
            format!("<!-- Generated from {source} by scripts/generate-docs. Do not edit. -->");
        Self {
            blocks: vec![format!("# {title}"), notice],
        }
    }

    pub(super) fn heading(&mut self, level: usize, title: &str) {
        self.blocks.push(format!("{} {title}", "#".repeat(level)));
    }

    /// Adds any number of paragraphs.
    pub(super) fn text(&mut self, text: &str) {
        let paragraphs = text
            .split("\n\n")
            .map(|paragraph| wrap(&escape_html(paragraph)));
        self.blocks
            .extend(paragraphs.filter(|paragraph| !paragraph.is_empty()));
    }

    /// Adds Markdown without wrapping or escaping it.
    pub(super) fn markdown(&mut self, markdown: &str) {
        self.blocks.push(markdown.trim_end().to_owned());
    }

    pub(super) fn code(&mut self, language: &str, code: &str) {
        self.blocks.push(format!("```{language}\n{code}\n```"));
    }

    /// Adds a table, unless it has no rows.
    pub(super) fn table<const N: usize>(
        &mut self,
        header: [&str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) {
        let mut lines = vec![
            format!("| {} |", header.join(" | ")),
            format!("|{}", "---|".repeat(N)),
        ];
        for row in rows {
            let cells = row.map(|cell| {
                escape_html(cell.trim())
                    .replace("\n\n", "<br><br>")
                    .replace('\n', " ")
                    .replace('|', "\\|")
            });
            lines.push(format!("| {} |", cells.join(" | ")));
        }
        if lines.len() > 2 {
            self.blocks.push(lines.join("\n"));
        }
    }

    pub(super) fn finish(self) -> String {
        self.blocks.join("\n\n") + "\n"
    }
}

/// Formats names as a comma-separated list of code spans.
pub(super) fn code_list(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    let spans: Vec<_> = names.into_iter().map(|name| format!("`{name}`")).collect();
    spans.join(", ")
}

/// Adds the final period that summaries omit.
pub(super) fn sentence(text: &str) -> String {
    let period = if text.is_empty() || text.ends_with(['.', ']']) {
        ""
    } else {
        "."
    };
    format!("{text}{period}")
}

/// Prevents a placeholder such as `<name>` outside of a code span from being read as a tag.
fn escape_html(text: &str) -> String {
    let mut parts: Vec<_> = text.split('`').map(str::to_owned).collect();
    for prose in parts.iter_mut().step_by(2) {
        *prose = prose.replace('<', "&lt;");
    }
    parts.join("`")
}

/// Wraps a paragraph, keeping each code span on one line.
fn wrap(paragraph: &str) -> String {
    let mut in_code = false;
    let words = paragraph.split(|c: char| {
        in_code ^= c == '`';
        c.is_whitespace() && !in_code
    });
    let mut lines: Vec<String> = Vec::new();
    for word in words.filter(|word| !word.is_empty()) {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < WIDTH_MAX => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}
