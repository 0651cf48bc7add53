//! The differences between two YAML texts, line by line.
//!
//! Invariant: texts with different lines always yield a removed or an added line.

use similar::{Algorithm, ChangeTag, capture_diff_slices};

/// The number of unchanged lines that are shown before and after a change.
const CONTEXT_LINES: usize = 3;
/// Stands for the unchanged lines that are omitted between two shown lines.
const GAP: &str = "  ...";

/// Returns the changed lines, marked with `-` and `+`, and their context. The context includes the
/// keys above a change, such as `allow` and `deny`, however far away they are.
pub fn changed_lines(before: &str, after: &str) -> Vec<String> {
    let before: Vec<&str> = before.lines().collect();
    let after: Vec<&str> = after.lines().collect();
    let operations = capture_diff_slices(Algorithm::Myers, &before, &after);
    let changes = operations.iter().flat_map(|operation| operation.iter_changes(&before, &after));
    let lines: Vec<(ChangeTag, &str)> = changes.map(|it| (it.tag(), it.value())).collect();

    let mut shown = Vec::new();
    let mut previous = None;
    for position in shown_positions(&lines) {
        if previous.is_some_and(|previous| previous + 1 < position) {
            shown.push(GAP.to_owned());
        }
        previous = Some(position);

        let (tag, line) = lines[position];
        shown.push(format!("{tag} {line}"));
    }
    shown
}

fn shown_positions(lines: &[(ChangeTag, &str)]) -> impl Iterator<Item = usize> {
    let mut is_shown = vec![false; lines.len()];
    let mut enclosing: Vec<usize> = Vec::new();

    for (position, (tag, line)) in lines.iter().enumerate() {
        enclosing.retain(|outer| depth(lines[*outer].1) < depth(line));
        if *tag != ChangeTag::Equal {
            let first = position.saturating_sub(CONTEXT_LINES);
            let last = (position + CONTEXT_LINES).min(lines.len() - 1);
            is_shown[first..=last].fill(true);
            for outer in &enclosing {
                is_shown[*outer] = true;
            }
        }
        enclosing.push(position);
    }

    (0..lines.len()).filter(move |position| is_shown[*position])
}

/// Orders lines by their nesting. The item of a list is deeper than a key with the same indentation.
fn depth(line: &str) -> (usize, bool) {
    let content = line.trim_start();
    (line.len() - content.len(), content.starts_with("- "))
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;

    #[test]
    fn distant_change_is_shown_below_its_keys() {
        let text = |last: &str| {
            format!(
                "match: {{}}\naccess:\n  allow:\n  - z\n  deny:\n  - a\n  - b\n  - c\n  - d\n  - {last}\n"
            )
        };

        let lines = changed_lines(&text("old"), &text("new"));

        let expected = [
            "  access:",
            GAP,
            "    deny:",
            GAP,
            "    - b",
            "    - c",
            "    - d",
            "-   - old",
            "+   - new",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn moved_and_repeated_lines_are_changes() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut text = || -> String {
            let lines = ["allow:\n", "deny:\n", "- a\n"];
            (0..random.random_range(0..5)).map(|_| lines[random.random_range(0..3)]).collect()
        };

        for _ in 0..2_000 {
            let before = text();
            let after = text();

            let lines = changed_lines(&before, &after);

            let has_change = lines.iter().any(|line| line.starts_with(['-', '+']));
            assert_eq!(has_change, before != after, "{before:?} {after:?}");
        }
    }
}
