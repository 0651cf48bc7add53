//! Parses a `usersFile`, which has one user per line. An invalid line does not affect the others.

use tradewind_model::login::User;
use tradewind_model::text::file_text;
use tradewind_rules::filters::kinds::passwords::hash_cost::{HashCost, HashKind};
use tradewind_rules::filters::kinds::passwords::read_line;

/// Parses an `htpasswd` file. Returns its users, and an error message for each invalid line.
pub fn read(content: &[u8]) -> (Vec<User>, Vec<String>) {
    let file = file_text::decode_lossy(content);

    let mut users = Vec::new();
    let mut faults = Vec::new();
    for (index, line) in file.text.lines().enumerate() {
        let line = line.trim_ascii();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let number = index + 1;
        match read_line(line) {
            _ if file.is_corrupt(line) => {
                faults.push(format!("line {number}: invalid {}", file.encoding));
            }
            Ok(user) if is_complete(&user.hash) => users.push(user),
            Ok(_) => faults.push(format!("line {number}: the hash is truncated or too long")),
            Err(invalid) => faults.push(format!("line {number}: {}", invalid.detail)),
        }
    }

    (users, faults)
}

/// Whether the last field of a hash has the length that its kind requires. Without this check, a
/// truncated hash would make the correct password appear as wrong in the log.
fn is_complete(hash: &str) -> bool {
    let length = match HashCost::of(hash).map(|cost| cost.kind) {
        Some(HashKind::Bcrypt) => 53,
        Some(HashKind::Apr1 { .. }) => 22,
        Some(HashKind::Sha256 { .. }) => 43,
        Some(HashKind::Sha512 { .. }) => 86,
        None => return false,
    };
    hash.rsplit('$').next().is_some_and(|last| last.len() == length)
}

#[cfg(test)]
mod tests {
    use tradewind_test_support::saved_forms;

    use super::*;

    #[test]
    fn users_file_skips_only_invalid_lines() {
        let lines: [&[u8]; 6] = [
            b"\xef\xbb\xbfanna:$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi.\r",
            b"",
            b"# caf\xe9",
            b"secret",
            b"ren\xe9:$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi.",
            b"ben:$2b$10$kZ9kUjOq0S8yIUKBVwcwXuTjdvxbj2JqUMJlQmzA2yC8fWTDGAgLe",
        ];
        let (users, faults) = read(&lines.join(&b'\n'));
        let names: Vec<&str> = users.iter().map(|user| user.name.as_str()).collect();
        assert_eq!(names, ["anna", "ben"]);
        assert_eq!(
            faults,
            ["line 4: a user entry must have the form NAME:HASH", "line 5: invalid UTF-8"]
        );
    }

    #[test]
    fn users_file_is_independent_of_encoding_and_line_endings() {
        for bytes in saved_forms("# staff\nren\u{e9}:$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi.\n") {
            let (users, faults) = read(&bytes);

            assert!(faults.is_empty(), "{faults:?}");
            assert_eq!(users[0].name.as_str(), "ren\u{e9}");
        }
    }

    #[test]
    fn users_file_reports_hash_of_wrong_length() {
        for (start, length) in
            [("$2y$05$", 53), ("$apr1$s$", 22), ("$5$s$", 43), ("$6$rounds=5000$s$", 86)]
        {
            let hash = format!("{start}{}", "a".repeat(length));
            let short = &hash[..hash.len() - 1];
            let content = format!("a:{hash}:Anna\nb:{short}\nc:{hash} # Carl\nd:{hash}e:{hash}");
            let (users, faults) = read(content.as_bytes());
            assert_eq!((users.len(), faults.len()), (1, 3), "{start}: {faults:?}");
            assert_eq!(faults[0], "line 2: the hash is truncated or too long");
        }
    }
}
