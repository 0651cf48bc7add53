//! Rewrites the loose forms of YAML's type tags, which the parser would ignore or refuse.
//!
//! In a rules file, `!str` means `!!str`, and `!!null` makes any scalar null.

use std::borrow::Cow;
use std::ops::Range;

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle, Span};

const TYPE_TAGS: [&str; 6] = ["!str", "!int", "!float", "!bool", "!null", "!binary"];

/// Returns the text with all type tags in their standard form. Syntax errors are left to the caller.
pub(crate) fn with_standard_tags(text: &str) -> Cow<'_, str> {
    if !TYPE_TAGS.iter().any(|tag| text.contains(tag)) {
        return Cow::Borrowed(text);
    }

    let events = Parser::new_from_str(text).map_while(Result::ok);
    let mut rewritten = String::with_capacity(text.len());
    let mut copied = 0;
    for (place, new) in events.flat_map(|(event, span)| edits(text, &event, span)).flatten() {
        rewritten.extend([&text[copied..place.start], new]);
        copied = place.end;
    }
    Cow::Owned(rewritten + &text[copied..])
}

/// The replacements for the tag of a scalar and for its value.
fn edits(text: &str, event: &Event<'_>, span: Span) -> [Option<(Range<usize>, &'static str)>; 2] {
    let (Some(tag), Some((value, style))) = (event.tag(), event.scalar()) else {
        return [None, None];
    };

    let written = tag.original();
    let lacks_mark = tag.handle() == "!" && TYPE_TAGS.contains(&written.as_str());
    let is_null = tag.is_yaml_core_schema_tag("null") || lacks_mark && written == "!null";
    let is_block = matches!(style, ScalarStyle::Literal { .. } | ScalarStyle::Folded { .. });
    let drops_value = is_null && !value.is_empty();

    let tag_start = span.tag_start.and_then(|start| start.byte_offset());
    [
        lacks_mark.then_some(tag_start).flatten().map(|start| (start..start, "!")),
        drops_value.then(|| span.byte_range()).flatten().map(|place| {
            // A block scalar keeps its header and its last line break, and becomes empty.
            let end = place.start + text[place.clone()].trim_end().len();
            (place.start..end, if is_block { "" } else { "~" })
        }),
    ]
}
