//! Parses the header with which a target asks for a replay, such as `region=primary;state=write`.
//!
//! The syntax is a subset of Fly.io's `fly-replay`. Anything outside it is an error, because
//! ignoring a key could send a write to the wrong place. For the same reason, a name or an instance
//! must not contain anything that could have been meant as a further key.

use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};

/// The maximum length of the header's value.
pub const MAX_BYTES: usize = 1_024;
/// The content type with which Fly.io's applications put an instruction into the response body.
const JSON_FORM: &[u8] = b"application/vnd.fly.replay+json";

/// Where a target wants a request to be sent. Invariant: it has a name or an instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayInstruction<'h> {
    /// The names in `region` or `app`, in the order of preference.
    pub names: Vec<&'h str>,
    /// The `HOST` or `HOST:PORT` of one target.
    pub instance: Option<&'h str>,
    /// Whether the instance comes from `prefer_instance`, so that another target may replace it.
    pub allows_other_target: bool,
    /// The text for the next target, with any quotes.
    pub state: Option<&'h str>,
}

impl<'h> ReplayInstruction<'h> {
    /// Parses the value of the header.
    ///
    /// # Errors
    /// Returns the reason why the value is invalid. It never quotes the value.
    pub fn parse(value: &'h [u8]) -> Result<ReplayInstruction<'h>, &'static str> {
        if is_json_form(value) {
            return Err("the JSON form of a replay instruction is not supported");
        }
        if value.len() > MAX_BYTES {
            return Err("the replay header exceeds 1 KiB");
        }
        let is_text = |text: &&str| text.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t'));
        let text = str::from_utf8(value).ok().filter(is_text).ok_or(MALFORMED)?;

        let (mut names, mut instance, mut state) = (None, None, None);
        let mut allows_other_target = false;
        for pair in pairs(text).map(str::trim).filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').ok_or(MALFORMED)?;
            let slot = match key.trim_end() {
                "region" | "app" => &mut names,
                "instance" => &mut instance,
                "prefer_instance" => {
                    allows_other_target = true;
                    &mut instance
                }
                "state" => &mut state,
                _ => return Err("the replay header has an unknown key"),
            };

            let value = value.trim_start();
            if unquoted(value).contains('"') || slot.replace(value).is_some() {
                return Err(MALFORMED);
            }
        }

        let names = names.into_iter().flat_map(|list| unquoted(list).split(','));
        let names: Vec<&str> = names.map(str::trim).collect();
        let instance = instance.map(unquoted);
        if names.is_empty() && instance.is_none() || names.contains(&"") || instance == Some("") {
            return Err("the replay header does not name a destination");
        }
        if !names.iter().chain(&instance).all(|name| is_single_name(name)) {
            return Err(MALFORMED);
        }
        Ok(ReplayInstruction { names, instance, allows_other_target, state })
    }
}

/// The values with which a response asks for a replay, if `name` is the rule's replay header.
///
/// The content type of the JSON form counts as such a value, which `ReplayInstruction::parse`
/// refuses. Otherwise the client would get a success for a request that never ran.
pub fn instructions<'h>(
    response: &'h HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'h HeaderValue> + use<'h> {
    let content_types = response.get_all(CONTENT_TYPE).into_iter();
    content_types.filter(|it| is_json_form(it.as_bytes())).chain(response.get_all(name))
}

/// Whether a response has any `instructions`.
pub fn asks_for_replay(response: &HeaderMap, name: &HeaderName) -> bool {
    instructions(response, name).next().is_some()
}

const MALFORMED: &str = "the replay header is malformed";

fn is_json_form(content_type: &[u8]) -> bool {
    let mut parts = content_type.split(|byte| matches!(byte, b';' | b','));
    parts.any(|part| part.trim_ascii().eq_ignore_ascii_case(JSON_FORM))
}

/// Splits the text at each semicolon or comma outside quotes.
fn pairs(text: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    text.split(move |letter| {
        is_quoted ^= letter == '"';
        matches!(letter, ';' | ',') && !is_quoted
    })
}

fn is_single_name(name: &str) -> bool {
    !name.contains(['=', ';', ',', ' ', '\t'])
}

fn unquoted(value: &str) -> &str {
    value.strip_circumfix('"', '"').unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn headers_of_fly_libraries_are_understood() {
        for (value, names, instance, state) in [
            ("region=fra", &["fra"][..], None, None),
            ("region=iad;state=captured_write", &["iad"], None, Some("captured_write")),
            ("instance=148e21ea7d7389", &[], Some("148e21ea7d7389"), None),
            ("app=api; instance=10.0.0.7:80;", &["api"], Some("10.0.0.7:80"), None),
            ("app=api,instance=10.0.0.7:80", &["api"], Some("10.0.0.7:80"), None),
            (r#"region="iad, ord";state="a;b=c""#, &["iad", "ord"], None, Some(r#""a;b=c""#)),
        ] {
            let names = names.to_vec();
            let expected = ReplayInstruction { names, instance, allows_other_target: false, state };

            assert_eq!(ReplayInstruction::parse(value.as_bytes()), Ok(expected), "{value}");
        }
    }

    #[test]
    fn anything_outside_the_subset_is_refused() {
        let long = format!("region=a;state={}", "x".repeat(MAX_BYTES));
        for value in [
            "",
            "fra",
            "state=write",
            "region=",
            r#"region="a,""#,
            r#"region="a"#,
            "region=a;region=b",
            "region=a;app=b",
            "region=a;elsewhere=true",
            "region=a,elsewhere=true",
            "region=a, region=b",
            "region=a,b",
            r#"region="a,instance=b""#,
            "instance=a state=b",
            "instance=a;prefer_instance=a",
            r#"prefer_instance="a,b""#,
            "region=a;state=ü",
            &long,
        ] {
            assert!(ReplayInstruction::parse(value.as_bytes()).is_err(), "{value}");
        }
    }

    proptest! {
        #[test]
        fn every_key_is_followed_or_header_is_refused(
            keys in Just(vec!["app", "instance", "prefer_instance", "elsewhere"]).prop_shuffle(),
            count in 1..=3_usize,
            separator in "[;, ]{1,2}",
            quote in "\"?",
        ) {
            let keys = &keys[..count];
            let pairs = Vec::from_iter(keys.iter().map(|key| format!("{key}={quote}a{quote}")));
            let value = pairs.join(&separator);

            let parsed = ReplayInstruction::parse(value.as_bytes()).ok();

            let is_separated = count == 1 || separator.contains([';', ',']);
            let instances = keys.iter().filter(|key| key.ends_with("instance")).count();
            let is_valid = is_separated && instances < 2 && !keys.contains(&"elsewhere");
            let expected = ReplayInstruction {
                names: Vec::from_iter(keys.contains(&"app").then_some("a")),
                instance: (instances > 0).then_some("a"),
                allows_other_target: keys.contains(&"prefer_instance"),
                state: None,
            };
            prop_assert_eq!(parsed, is_valid.then_some(expected), "{}", value);
        }
    }
}
