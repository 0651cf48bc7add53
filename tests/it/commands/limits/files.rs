//! The limits on the size of files, and on the structure of rule documents.

use tradewind_model::limits::{
    DOCUMENT_ALIASED, DOCUMENT_DEPTH, DOCUMENT_NODES, FILE_SET_BYTES, RESPOND_BODY_BYTES,
    RULE_TEXT_BYTES, SMALL_FILE_BYTES,
};

use super::capped::{Outcome, Sandbox};
use super::case::{Case, list};

const RULE_VALUES: usize = 500_000;

pub(super) fn cases() -> Vec<Case> {
    let mut cases = sizes();
    cases.extend(documents());
    cases.into_iter().map(Case::only_beyond).collect()
}

fn sizes() -> Vec<Case> {
    let read_by = |line: &'static str| {
        move |sandbox: &Sandbox, bytes| {
            sandbox.sparse("large.yaml", bytes);
            sandbox.run(line)
        }
    };
    let large = |line| Case::new("A rule file", RULE_TEXT_BYTES, "exceed 64 MiB", read_by(line));
    let small = |line| Case::new("Any other", SMALL_FILE_BYTES, "exceed 16 MiB", read_by(line));

    vec![
        large("validate large.yaml"),
        large("import large.yaml"),
        small("node --check --id a --config large.yaml"),
        small("node --check --id a --token-file large.yaml"),
        small("node --check --id a --target-ca large.yaml"),
        Case::new("Files that", FILE_SET_BYTES, "together must not exceed 256 MiB", several_files),
        Case::new("A fixed response", RESPOND_BODY_BYTES, "exceed 64 KiB", |sandbox, bytes| {
            sandbox.sparse("page.html", bytes);
            sandbox.validate(
                "id: a\ndata: { targets: ['http://a.test'], \
                 filters: [errors: { pages: [{ statuses: [5xx], file: page.html }] }] }",
            )
        }),
    ]
}

fn several_files(sandbox: &Sandbox, bytes: usize) -> Outcome {
    for (index, start) in (0..bytes).step_by(RULE_TEXT_BYTES).enumerate() {
        sandbox.sparse(&format!("{index}.yaml"), RULE_TEXT_BYTES.min(bytes - start));
    }
    sandbox.run("validate .")
}

fn documents() -> Vec<Case> {
    let document = |row, limit, refusal, text: fn(usize) -> String| {
        Case::new(row, limit, refusal, move |sandbox, size| sandbox.validate(&text(size)))
    };

    vec![
        document("Values in one file", DOCUMENT_NODES, "more than {} values", |values| {
            let (full, rest) = ((values - 1) / RULE_VALUES, (values - 1) % RULE_VALUES);
            let mut rules = vec![json_of(RULE_VALUES); full];
            rules.extend((rest > 0).then(|| json_of(rest)));
            format!("[{}]", rules.join(","))
        }),
        document("Values in one rule", RULE_VALUES, "more than {} values", |values| {
            format!("[{}]", json_of(values))
        }),
        document("Levels of nesting", DOCUMENT_DEPTH, "more than {} levels", |levels| {
            "[".repeat(levels) + &"]".repeat(levels)
        }),
        document("Levels of nesting", DOCUMENT_DEPTH, "more than {} levels", |levels| {
            "- ".repeat(levels)
        }),
        document("Values that YAML", DOCUMENT_ALIASED, "more than {} values", |values| {
            let (lists, scalars) = (list(values / 1_000, "*list"), list(values % 1_000, "*one"));
            format!("- &list [{}]\n- &one a\n- [{lists},{scalars}]", list(998, "a"))
        }),
        document("Text in a YAML", RULE_TEXT_BYTES, "more than 64 MiB", |bytes| {
            let part = 1 << 20;
            let aliases = "- *a\n".repeat(bytes / part - 1);
            format!("- &a {}\n{aliases}- {}", "a".repeat(part), "a".repeat(bytes % part))
        }),
    ]
}

/// A JSON list with this many values, including the list itself.
fn json_of(values: usize) -> String {
    format!("[{}]", "0,".repeat(values - 1).trim_end_matches(','))
}
