//! The interpretations of a request path: the different ways in which targets may normalise it.
//!
//! Each interpretation is the result of a set of normalisation steps. Targets differ in their
//! steps, so every combination of the steps that can change the path is computed. An ordinary path
//! has one interpretation, and needs no allocation. Case and a trailing slash are not steps,
//! because `path_condition` ignores them when it compares.

use std::borrow::Cow;
use std::ops::BitOr;

use tradewind_model::rule::PathMatch;

use crate::matcher::escaped_octet;

/// The most bytes in all interpretations of one path. It bounds the work for a path that needs
/// every step.
const MAX_BYTES: usize = 256 << 10;

static NO_INTERPRETATIONS: PathInterpretations<'static> =
    PathInterpretations { path: "", others: Vec::new() };

/// All ways in which targets may interpret a path.
#[derive(Debug)]
pub(crate) struct PathInterpretations<'p> {
    path: &'p str,
    /// The path after each non-empty combination of normalisation steps.
    others: Vec<Resolved>,
}

/// One way in which a target may interpret a path.
#[derive(Debug)]
pub(crate) struct Interpretation<'r> {
    pub(crate) path: &'r str,
    /// The path decoded, in lower case and without trailing slashes (`fold`).
    pub(crate) folded: Cow<'r, str>,
    resolved: Option<&'r Resolved>,
    all: &'r PathInterpretations<'r>,
}

/// A bit set of the normalisation steps that a target may apply to a path. They are applied from
/// the lowest bit to the highest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Steps(u8);

#[derive(Debug)]
struct Resolved {
    steps: Steps,
    path: String,
    /// Whether the steps have uncovered a `..` segment.
    climbs: bool,
    /// Whether no earlier interpretation has the same path.
    is_new: bool,
}

impl<'p> PathInterpretations<'p> {
    /// The interpretations of a path in its normal form; `None` if there are too many for its
    /// length.
    pub(crate) fn of(path: &'p str) -> Option<PathInterpretations<'p>> {
        let mut interpretations = PathInterpretations { path, others: Vec::new() };
        let possible = Steps::possible_for(path);
        if possible == Steps::NONE {
            return Some(interpretations);
        }
        if path.len() << possible.0.count_ones() > MAX_BYTES {
            return None;
        }

        for steps in (1..=possible.0).map(Steps).filter(|steps| possible.contains(*steps)) {
            let (other, climbs) = resolve(path, steps);
            let is_new =
                other != path && interpretations.others.iter().all(|known| known.path != other);
            interpretations.others.push(Resolved { steps, path: other, climbs, is_new });
        }
        Some(interpretations)
    }

    /// The distinct interpretations. The first one is the path itself.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Interpretation<'_>> {
        let others = self.others.iter().filter(|other| other.is_new).map(Some);
        std::iter::once(None).chain(others).map(move |resolved| {
            let path = resolved.map_or(self.path, |resolved| &resolved.path);
            Interpretation { path, folded: fold(path), resolved, all: self }
        })
    }
}

impl Interpretation<'_> {
    /// An interpretation for conditions that do not look at the path.
    pub(crate) const UNUSED: Interpretation<'static> = Interpretation {
        path: "",
        folded: Cow::Borrowed(""),
        resolved: None,
        all: &NO_INTERPRETATIONS,
    };

    /// Returns this interpretation's path as it would be without the normalisation steps in
    /// `spelled`. Those are the steps that would change the text of the condition itself.
    ///
    /// A rule for `/caf%C3%A9` refers to the same page whether or not the target decodes it, so
    /// decoding is skipped. An interpretation with `..` leads to another page, and is returned
    /// unchanged.
    pub(crate) fn path_without(&self, spelled: Steps) -> &str {
        let Some(resolved) = self.resolved.filter(|resolved| !resolved.climbs) else {
            return self.path;
        };

        let steps = Steps(resolved.steps.0 & !spelled.0);
        let sibling = self.all.others.iter().find(|other| other.steps == steps);
        sibling.map_or(self.all.path, |sibling| &sibling.path)
    }
}

impl Steps {
    const NONE: Steps = Steps(0);
    /// Drops `;…` from each segment, as servlet containers do.
    const PARAMETERS: Steps = Steps(1);
    /// Treats `%2F` as a slash.
    const SLASHES: Steps = Steps(2);
    /// Treats `%5C` as a slash, as servers on Windows do.
    const BACKSLASHES: Steps = Steps(4);
    /// Drops parameters after decoding, as a servlet container behind nginx does.
    const DECODED_PARAMETERS: Steps = Steps(8);
    /// Merges consecutive slashes.
    const MERGE: Steps = Steps(16);
    /// Decodes the remaining percent-escapes.
    const DECODE: Steps = Steps(32);

    /// The normalisation steps that would change a condition's own path, such as decoding for
    /// `/caf%C3%A9`.
    pub(crate) fn spelled_by(condition: Option<&PathMatch>) -> Steps {
        let Some(PathMatch::Exact(text) | PathMatch::Prefix(text) | PathMatch::Regex(text)) =
            condition
        else {
            return Steps::NONE;
        };
        Steps::found_in(&text.to_ascii_uppercase())
    }

    /// The steps that can change a path, alone or after others.
    fn possible_for(path: &str) -> Steps {
        let steps = Steps::found_in(path);
        let splits = steps.contains(Steps::SLASHES) || steps.contains(Steps::BACKSLASHES);
        let drops = steps.contains(Steps::PARAMETERS) || steps.contains(Steps::DECODED_PARAMETERS);

        let mut possible = if splits || drops { steps | Steps::MERGE } else { steps };
        if drops && !splits && !path.contains("%3B") {
            // Skip `DECODED_PARAMETERS`, which would give the same result as `PARAMETERS` here.
            possible.0 &= !Steps::DECODED_PARAMETERS.0;
        }
        possible
    }

    fn found_in(text: &str) -> Steps {
        let mut steps = Steps::NONE;
        let mut rest = text.as_bytes();
        while let [_, after @ ..] = rest {
            steps = match rest {
                [b';', ..] => steps | Steps::PARAMETERS | Steps::DECODED_PARAMETERS,
                [b'/', b'/', ..] => steps | Steps::MERGE,
                [b'%', b'2', b'F', ..] => steps | Steps::SLASHES,
                [b'%', b'5', b'C', ..] => steps | Steps::BACKSLASHES | Steps::DECODE,
                [b'%', b'3', b'B', ..] => steps | Steps::DECODED_PARAMETERS | Steps::DECODE,
                [b'%', ..] => steps | Steps::DECODE,
                _ => steps,
            };
            rest = after;
        }
        steps
    }

    fn contains(self, other: Steps) -> bool {
        self.0 & other.0 == other.0
    }
}

impl BitOr for Steps {
    type Output = Steps;

    fn bitor(self, other: Steps) -> Steps {
        Steps(self.0 | other.0)
    }
}

/// Whether any target might find a `..` segment in this normalised path.
pub fn climbs(path: &str) -> bool {
    let steps = Steps::SLASHES | Steps::BACKSLASHES | Steps::DECODED_PARAMETERS;
    path.contains("..") && resolve(path, steps).1
}

/// Whether any target might resolve a normalised path to a location outside its prefix. `prefix` is
/// a length in bytes that ends at a segment boundary.
pub fn leaves_prefix(path: &str, prefix: usize) -> bool {
    /// A placeholder for the prefix. No request can imitate it, because its path never resolves to
    /// a control character.
    const PREFIX: &str = "/\0";
    if !climbs(path) {
        return false;
    }

    let marked = format!("{PREFIX}{}", &path[prefix..]);
    PathInterpretations::of(&marked)
        .is_none_or(|all| all.others.iter().any(|it| !it.path.starts_with(PREFIX)))
}

/// A path as the most tolerant target compares it: decoded, in lower case, without trailing slashes.
pub(crate) fn fold(path: &str) -> Cow<'_, str> {
    let path = path.trim_end_matches('/');
    if path.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase() && byte != b'%') {
        return Cow::Borrowed(path);
    }
    Cow::Owned(decode(path).to_lowercase())
}

/// Decodes the printable characters of a text, except `%` and `/`, which would change its structure.
///
/// Control characters and invalid UTF-8 stay encoded, because the `.` of an expression would not match
/// them: `/admin/%0A` has to match `/admin/.*`.
pub(super) fn decode(text: &str) -> String {
    let mut decoded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('%') {
        decoded.push_str(&rest[..at]);
        rest = &rest[at..];

        let printable = |found: &char| !found.is_control() && !matches!(found, '%' | '/');
        let found = encoded_character(rest.as_bytes()).filter(printable);
        decoded.push(found.unwrap_or('%'));
        rest = &rest[found.map_or(1, |found| 3 * found.len_utf8())..];
    }
    decoded + rest
}

/// Decodes the percent-encoded UTF-8 character at the start of `text`.
fn encoded_character(text: &[u8]) -> Option<char> {
    let mut bytes = [0; 4];
    for (index, escape) in text.as_chunks::<3>().0.iter().take(bytes.len()).enumerate() {
        let [b'%', high, low] = *escape else { return None };
        bytes[index] = escaped_octet([high, low])?;
        if let Ok(complete) = str::from_utf8(&bytes[..=index]) {
            return complete.chars().next();
        }
    }
    None
}

/// Applies `steps` to a path and removes its dot segments. Also returns whether it had a `..`.
fn resolve(path: &str, steps: Steps) -> (String, bool) {
    let mut path = Cow::Borrowed(path);
    if steps.contains(Steps::PARAMETERS) {
        path = without_parameters(&path).into();
    }
    if steps.contains(Steps::SLASHES) {
        path = path.replace("%2F", "/").into();
    }
    if steps.contains(Steps::BACKSLASHES) {
        path = path.replace("%5C", "/").into();
    }
    if steps.contains(Steps::DECODED_PARAMETERS) {
        path = without_parameters(&path.replace("%3B", ";")).into();
    }

    // Remove the dot segments and, with `MERGE`, the empty segments. The steps above may have
    // uncovered new ones.
    let mut kept = Vec::new();
    let mut climbs = false;
    let mut segments = path.split('/').skip(1).peekable();
    while let Some(segment) = segments.next() {
        let is_dropped = match segment {
            ".." => {
                climbs = true;
                kept.pop();
                true
            }
            "." => true,
            "" => steps.contains(Steps::MERGE),
            _ => false,
        };
        if !is_dropped {
            kept.push(segment);
        } else if segments.peek().is_none() {
            // Keep the trailing slash.
            kept.push("");
        }
    }

    let path = format!("/{}", kept.join("/"));
    (if steps.contains(Steps::DECODE) { decode(&path) } else { path }, climbs)
}

fn without_parameters(path: &str) -> String {
    let names = path.split('/').map(|segment| segment.split(';').next().unwrap_or_default());
    names.collect::<Vec<_>>().join("/")
}
