//! The annotation `tradewind.dev/regions` of a route or an Ingress.
//!
//! A misspelt name or value closes the route, because the annotation may be what keeps requests
//! within a jurisdiction.

use super::api::object::Object;
use crate::draft::Draft;
use crate::missing::Note;
use crate::placement::AllowedRegions;

const ANNOTATION: &str = "tradewind.dev/regions";

pub(super) fn read(object: &Object, draft: &mut Draft) {
    let is_meant = |key: &str| key.to_ascii_lowercase().starts_with("tradewind.dev/region");
    for (key, value) in object.annotations().filter(|(key, _)| is_meant(key)) {
        match (key.as_str(), value.as_str().map(str::trim)) {
            (ANNOTATION, Some("own")) => draft.regions = AllowedRegions::Own,
            (ANNOTATION, Some("own-first")) => draft.regions = AllowedRegions::OwnFirst,
            _ => draft.note(Note::closing(
                format!("annotation {key}: unknown name or invalid value {value}"),
                format!("set {ANNOTATION} to `own-first` or `own`"),
            )),
        }
    }
}
