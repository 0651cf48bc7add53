//! Compares the table of limits in the manual with the cases, and runs the cases.

use super::case::Case;
use super::{expressions, files, imports, requests, rules};

const PAGE: &str = include_str!("../../../../docs/reference/limits.md");

#[test]
fn documented_limits_match_cases() {
    let rows = rows();
    let cases = cases();

    for case in &cases {
        let values = rows.iter().filter(|row| row.input.starts_with(case.row)).map(|row| row.value);
        assert_eq!(Vec::from_iter(values), [case.limit], "rows that begin with {:?}", case.row);
    }
    for row in &rows {
        let has_case = cases.iter().any(|case| row.input.starts_with(case.row));
        assert!(has_case, "the row {:?} has no case", row.input);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[cfg_attr(target_os = "linux", ignore = "slow")]
fn input_beyond_each_limit_is_refused() {
    let failures: Vec<String> = cases().iter().filter_map(|case| case.check().err()).collect();

    assert!(failures.is_empty(), "\n{}\n", failures.join("\n\n"));
}

fn cases() -> Vec<Case> {
    let groups = [files::cases, rules::cases, expressions::cases, imports::cases, requests::cases];
    groups.iter().flat_map(|cases| cases()).collect()
}

struct Row {
    input: &'static str,
    /// The maximum: a count, bytes or days.
    value: usize,
}

/// The rows of the table, without its head and the headings of its groups.
fn rows() -> Vec<Row> {
    let lines = PAGE.lines().filter_map(|line| line.strip_prefix("| ")).skip(1);
    let lines = lines.filter(|line| !line.starts_with("**"));
    let row = |line: &'static str| {
        let (input, maximum) = line.trim_end_matches(" |").split_once(" | ").expect(line);
        Row { input, value: value(maximum) }
    };
    lines.map(row).collect()
}

fn value(cell: &str) -> usize {
    let (number, unit) = cell.split_once(' ').unwrap_or((cell, ""));
    let factor = match unit {
        "" | "bytes" | "day" | "days" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        _ => panic!("unknown unit in {cell:?}"),
    };
    number.replace(',', "").parse::<usize>().expect(cell) * factor
}
