//! Settings that select, by id prefix, the rules that are rolled out in stages by default.

use std::fmt;
use std::str::FromStr;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::rollout::Stage;

/// The default rollout for rules whose ids start with a prefix. Written as `shop-`,
/// `shop-=node,10%,fra,iad` or `shop-test-=now`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutSetting {
    /// The prefix of the rule ids, which may be empty.
    pub prefix: String,
    /// The stages of the rollout. `None` activates the rules at all nodes at once.
    pub stages: Option<Vec<Stage>>,
}

/// Returns the stages of the setting with the longest matching prefix, or `None` if the rule is
/// activated at all nodes at once.
pub(crate) fn stages_for<'a>(settings: &'a [RolloutSetting], id: &RuleId) -> Option<&'a [Stage]> {
    let fitting = settings.iter().filter(|one| id.as_str().starts_with(&one.prefix));
    fitting.max_by_key(|one| one.prefix.len())?.stages.as_deref()
}

/// Parses a comma-separated list of stages.
pub(crate) fn read_stages(text: &str) -> Result<Vec<Stage>, String> {
    let read = |text: &str| {
        Stage::parse(text.trim()).ok_or_else(|| {
            format!(
                "invalid stage {text:?}: expected `node`, a percentage such as 10%, a region name \
                 or `regions`"
            )
        })
    };
    text.split(',').map(read).collect()
}

impl FromStr for RolloutSetting {
    type Err = String;

    fn from_str(text: &str) -> Result<RolloutSetting, String> {
        let (prefix, stages) = text.trim().split_once('=').unwrap_or((text.trim(), ""));
        let is_known = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-._".contains(&b);
        if !prefix.bytes().all(is_known) {
            return Err(format!("invalid prefix {prefix:?}: not a valid rule id prefix"));
        }

        let stages = match stages {
            "" => Some(Stage::usual()),
            "now" => None,
            stages => Some(read_stages(stages)?),
        };
        Ok(RolloutSetting { prefix: prefix.to_owned(), stages })
    }
}

impl fmt::Display for RolloutSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stages = self.stages.as_ref().map_or_else(
            || "now".to_owned(),
            |stages| stages.iter().map(Stage::to_string).collect::<Vec<_>>().join(","),
        );
        write!(f, "{}={stages}", self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_matching_prefix_selects_rollout_stages() {
        let settings = ["shop-", "shop-eu-=node,fra,regions", "shop-test-=now"];
        let settings: Vec<RolloutSetting> =
            settings.iter().map(|text| text.parse().unwrap()).collect();
        let stages = |id: &str| stages_for(&settings, &RuleId::parse(id).unwrap());
        assert_eq!(stages("shop-a"), Some(&Stage::usual()[..]));
        assert_eq!(stages("shop-eu-a").unwrap()[1], Stage::Region("fra".to_owned()));
        assert_eq!(stages("shop-test-a"), None);
        assert_eq!(stages("blog"), None);
        for text in ["shop-=0%", "Shop", "a=node,,10%"] {
            assert!(text.parse::<RolloutSetting>().is_err(), "{text}");
        }
        for one in &settings {
            assert_eq!(one.to_string().parse(), Ok(one.clone()));
        }
    }
}
