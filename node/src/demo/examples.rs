//! The programs that the page offers for the visitor's own application. They come from
//! `docs/clients.md`, whose programs `scripts/check-clients` runs.

use serde::Serialize;

const DOCUMENT: &str = include_str!("../../../docs/clients.md");
/// The headings of the sections to show.
const FRAMEWORKS: [&str; 4] = ["Express", "Fastify", "FastAPI", "Flask"];

#[derive(Serialize)]
pub(super) struct Example {
    framework: &'static str,
    code: &'static str,
}

pub(super) fn all() -> Vec<Example> {
    FRAMEWORKS.into_iter().filter_map(first_program).collect()
}

fn first_program(framework: &'static str) -> Option<Example> {
    let (_, section) = DOCUMENT.split_once(&format!("\n## {framework}\n"))?;
    let (_, block) = section.split_once("\n```")?;
    let (_language, block) = block.split_once('\n')?;
    let (code, _) = block.split_once("\n```")?;
    Some(Example { framework, code })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn document_has_a_program_for_each_framework() {
        let examples = all();
        assert_eq!(examples.len(), FRAMEWORKS.len());
        for Example { framework, code } in examples {
            assert!(
                code.contains(&framework.to_lowercase()) && code.contains("/logout"),
                "{code}"
            );
        }
    }
}
