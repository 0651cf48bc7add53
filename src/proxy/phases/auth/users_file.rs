//! The content of a `usersFile`: one user in each line. A bad line affects no other.

use crate::filters::kinds::passwords::read_line;
use crate::model::login::User;

/// Reads a file of `htpasswd`. Returns its users, and what is wrong with each line that has none.
pub(crate) fn read(content: &[u8]) -> (Vec<User>, Vec<String>) {
    let content = content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(content);
    let (mut users, mut faults) = (Vec::new(), Vec::new());
    for (index, line) in content.split(|byte| *byte == b'\n').enumerate() {
        let line = line.trim_ascii();
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        let number = index + 1;
        match std::str::from_utf8(line).map(read_line) {
            Ok(Ok(user)) => users.push(user),
            Ok(Err(flaw)) => faults.push(format!("line {number}: {}", flaw.detail)),
            Err(_) => faults.push(format!("line {number}: it is not UTF-8")),
        }
    }
    (users, faults)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_line_of_a_file_affects_no_other() {
        let content =
            b"\xef\xbb\xbfanna:$apr1$a$b\r\n\n# caf\xe9\nsecret\nren\xe9:$apr1$a$b\nben:$5$a$b";
        let (users, faults) = read(content);
        let names: Vec<&str> = users.iter().map(|user| user.name.as_str()).collect();
        assert_eq!(names, ["anna", "ben"]);
        assert_eq!(faults, ["line 4: a user is NAME:HASH", "line 5: it is not UTF-8"]);
    }
}
