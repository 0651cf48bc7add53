//! Identifies the machine that a node runs on.

/// The machine id of systemd and D-Bus (machine-id(5)). In most containers it is missing or empty.
const MACHINE_ID_FILE: &str = "/etc/machine-id";

/// Returns an id that differs even between machines started from the same image, or `None` if the
/// system has no id.
pub(super) fn id() -> Option<String> {
    derive_id(&std::fs::read_to_string(MACHINE_ID_FILE).ok()?)
}

/// Returns the host name of the machine or pod, if it is set.
pub fn host_name() -> Option<String> {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if name.is_empty() || name == "(none)" { None } else { Some(name) }
}

/// Derives a keyed hash of the machine id, because machine-id(5) asks programs not to store the id
/// itself. Returns `None` if the file is empty or says "uninitialized", as in an image that was
/// prepared for copying.
fn derive_id(content: &str) -> Option<String> {
    let id = content.trim();
    if id.len() != 32 || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }

    let hash = blake3::derive_key("tradewind/machine-id/v1", id.as_bytes());
    Some(blake3::Hash::from(hash).to_hex()[..32].to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_initialised_machine_id_is_used() {
        let [one, other] = ["0f", "1f"].map(|digits| digits.repeat(16));
        assert_eq!(derive_id(&format!("{one}\n")), derive_id(&one));
        assert_ne!(derive_id(&one).unwrap(), derive_id(&other).unwrap());
        assert_ne!(derive_id(&one).unwrap(), one, "the id itself is not stored");
        for content in ["", "\n", "uninitialized\n", &one[1..]] {
            assert_eq!(derive_id(content), None, "{content:?}");
        }
    }
}
